//! `why` in simulated clusters of five nodes: after a kill, in a partition, and after a one-way cut.

use devts::Node;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::why::{Cause, Rule, Sight, Standing, What, Why};
use std::time::Duration;

struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {}

/// The answer of node `by` about node `of`, this long after the fault.
fn why(fault: Fault, by: usize, of: usize, after: Duration) -> Why {
    after_faults(&[(fault, after)], by, of)
}

/// The answer of node `by` about node `of` after faults, each followed by a pause.
fn after_faults(faults: &[(Fault, Duration)], by: usize, of: usize) -> Why {
    let world = World::new(3);
    let cluster = SimCluster::new(&world, 5, |place| devts::join(place.seeds(), Quiet));
    let asked = world.block_on(async {
        cluster.form(Duration::from_secs(10)).await.expect("five nodes find each other");
        let id = cluster.node(of).expect("it runs").id();
        world.sleep(Duration::from_secs(5)).await;
        for (fault, pause) in faults {
            cluster.apply(fault).expect("there are five machines");
            world.sleep(*pause).await;
        }
        cluster.node(by).expect("it runs").why(id).await.expect("it goes on")
    });
    asked.expect("time goes on")
}

fn n(number: usize) -> MachineId {
    MachineId(number - 1)
}

fn ids(why: &[devts::NodeId]) -> Vec<u64> {
    why.iter().map(|id| id.get()).collect()
}

#[test]
fn a_killed_node_was_lost_by_most_of_its_observers() {
    let why = why(Fault::kill(n(4)), 0, 3, Duration::from_secs(5));
    let Some(What::Down(Rule::MostLost, votes)) = why.facts.last().map(|fact| &fact.what) else {
        panic!("{why}")
    };
    assert!(votes.observers == 4 && votes.lost.len() >= 3 && votes.heard.is_empty(), "{why}");
    let text = why.to_string();
    assert!(text.contains("n4 at ") && text.contains(" has been down for "), "{text}");
    assert!(text.contains("n1 has lost it") && text.contains(" of 4 observers), heard by nobody"), "{text}");
}

/// Any member can tell an ended process from a silent one, whether it is frozen or its machine is off.
#[test]
fn each_member_knows_whether_a_node_closed_its_connection() {
    let minute = Duration::from_secs(60);
    let faults = [
        (Fault::kill(n(4)), true),
        (Fault::Pause { node: n(4), time: minute }, false),
        (Fault::PowerOff { node: n(4) }, false),
    ];
    for (fault, closed) in &faults {
        for (by, after) in [(0, 6), (1, 6), (4, 30)] {
            let why = why(fault.clone(), by, 3, Duration::from_secs(after));
            assert!(matches!(why.state, Standing::Down(_)), "{why}");
            assert_eq!(why.cause == Some(Cause::Closed), *closed, "{why}");
            let text = why.to_string();
            let me = by + 1;
            let [cause, advice] = match closed {
                true => [format!("n{me} has lost it: connection closed\n"), "the process has ended".into()],
                false => [format!("n{me} has lost it: silent for 2."), "the process is frozen".into()],
            };
            assert!(text.contains(&cause) && text.contains(&advice), "{text}");
        }
    }
}

/// A supervisor starts nodes again before anybody asks.
#[test]
fn earlier_failures_keep_their_causes() {
    let pause = Fault::Pause { node: n(4), time: Duration::from_secs(20) };
    let faults = [pause.clone(), pause, Fault::kill(n(4)), Fault::start(n(4))]
        .map(|fault| (fault, Duration::from_secs(60)));
    let why = after_faults(&faults, 0, 3);
    assert_eq!(why.state, Standing::Member, "{why}");
    let causes = why.facts.iter().filter_map(|fact| match fact.what {
        What::Saw { observer, cause, sight: Sight::Lost, .. } if observer.get() == 1 => cause,
        _ => None,
    });
    let closed: Vec<bool> = causes.map(|cause| cause == Cause::Closed).collect();
    assert_eq!(closed, [false, false, true], "{why}");
}

#[test]
fn in_a_partition_each_side_names_the_silent_members() {
    let cut = || Fault::partition(n(5), [n(1), n(2), n(3), n(4)]);
    let most = why(cut(), 0, 4, Duration::from_secs(10));
    assert!(matches!(most.state, Standing::Down(_)), "{most}");
    // An isolated node is the only witness left, and in the end the only observer.
    let alone = why(cut(), 4, 0, Duration::from_secs(10));
    let Some(What::Down(_, votes)) = alone.facts.last().map(|fact| &fact.what) else { panic!("{alone}") };
    assert_eq!((ids(&votes.lost), votes.heard.len()), (vec![5], 0), "{alone}");
}

#[test]
fn a_member_lost_by_one_observer_and_heard_by_others_stays() {
    let half = || Fault::one_way(n(4), n(1));
    for by in [0, 1] {
        let why = why(half(), by, 3, Duration::from_secs(30));
        assert!(matches!(why.state, Standing::Member | Standing::Suspected), "{why}");
        let saw = |observer: u64, wanted: Sight| {
            why.facts.iter().any(|fact| {
                matches!(fact.what, What::Saw { observer: by, sight, .. } if by.get() == observer && sight == wanted)
            })
        };
        assert!(saw(1, Sight::Lost) && (saw(2, Sight::Hears) || by == 1), "{why}");
        assert!(!why.facts.iter().any(|fact| matches!(fact.what, What::Down(..))), "{why}");
    }
}

#[test]
fn reports_and_refutations_are_counted() {
    let world = World::new(3);
    let cluster = SimCluster::new(&world, 5, |place| devts::join(place.seeds(), Quiet));
    let counted = world.block_on(async {
        cluster.form(Duration::from_secs(10)).await.expect("five nodes find each other");
        for fault in [Fault::partition(n(5), [n(1), n(2), n(3), n(4)]), Fault::Heal] {
            cluster.apply(&fault).expect("there are five machines");
            world.sleep(Duration::from_secs(90)).await;
        }
        [0, 4].map(|node| cluster.node(node).expect("it runs").counted().engine)
    });
    let [first, cut] = counted.expect("time goes on");
    assert!(first.reports_told >= 1 && first.reports_heard >= 3 && first.suspected >= 1, "{first:?}");
    assert_eq!([first.failed, first.rejoined, cut.failed, cut.rejoined], [1, 1, 4, 4], "{first:?} {cut:?}");
    assert!(cut.refuted >= 1, "{cut:?}");
}
