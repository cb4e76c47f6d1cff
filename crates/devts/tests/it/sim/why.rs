//! Tests `why` in simulated clusters of five nodes: after a kill, a partition and a one-way partition.

use devts::sim::{Fault, MachineId, SimCluster};
use devts::why::{Cause, Rule, Sight, Standing, What, Why};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::with_world;
use std::time::Duration;

/// Returns the report of node `reporter` about node `subject`, taken `after` the fault.
fn why(fault: Fault, reporter: usize, subject: usize, after: Duration) -> Why {
    after_faults(&[(fault, after)], reporter, subject)
}

/// Applies each fault and waits for its duration. Then returns the report of node `reporter` about node
/// `subject`.
fn after_faults(faults: &[(Fault, Duration)], reporter: usize, subject: usize) -> Why {
    with_world(3, async |world| {
        let cluster = SimCluster::new(world, 5, |place| devts::join(place.seeds(), Quiet));
        cluster.form(Duration::from_secs(10)).await.expect("five nodes find each other");
        let id = cluster.node(subject).expect("the node is running").id();
        world.sleep(Duration::from_secs(5)).await;
        for (fault, pause) in faults {
            cluster.apply(fault).expect("the machines exist");
            world.sleep(*pause).await;
        }
        cluster.node(reporter).expect("the node is running").why(id).await.expect("the node is running")
    })
}

fn n(number: usize) -> MachineId {
    MachineId(number - 1)
}

fn ids(why: &[devts::NodeId]) -> Vec<u64> {
    why.iter().map(|id| id.get()).collect()
}

#[test]
fn why_shows_that_most_observers_lost_a_killed_node() {
    let why = why(Fault::kill(n(4)), 0, 3, Duration::from_secs(5));
    let Some(What::Down(Rule::MostLost, votes)) = why.facts.last().map(|fact| &fact.what) else {
        panic!("{why}")
    };
    assert!(votes.observers == 4 && votes.lost.len() >= 3 && votes.heard.is_empty(), "{why}");
    let text = why.to_string();
    assert!(text.contains("n4 at ") && text.contains(" has been down for "), "{text}");
    assert!(
        text.contains("n1 has lost it") && text.contains(" of 4 observers), heard by no member"),
        "{text}"
    );
}

/// Every member can distinguish a process that exited from one that went silent because it is frozen or its
/// host is off.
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
                true => [format!("n{me} has lost it: connection closed\n"), "the process has exited".into()],
                false => [format!("n{me} has lost it: silent for 2."), "the process is frozen".into()],
            };
            assert!(text.contains(&cause) && text.contains(&advice), "{text}");
        }
    }
}

/// A supervisor usually restarts a node before an operator runs `why`.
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
fn why_names_the_unreachable_members_on_each_side_of_a_partition() {
    let cut = || Fault::partition(n(5), [n(1), n(2), n(3), n(4)]);
    let most = why(cut(), 0, 4, Duration::from_secs(10));
    assert!(matches!(most.state, Standing::Down(_)), "{most}");
    // The isolated node is the only remaining witness, and eventually the only observer.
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
    let [first, cut] = with_world(3, async |world| {
        let cluster = SimCluster::new(world, 5, |place| devts::join(place.seeds(), Quiet));
        cluster.form(Duration::from_secs(10)).await.expect("five nodes find each other");
        for fault in [Fault::partition(n(5), [n(1), n(2), n(3), n(4)]), Fault::Heal] {
            cluster.apply(&fault).expect("the machines exist");
            world.sleep(Duration::from_secs(90)).await;
        }
        [0, 4].map(|node| cluster.node(node).expect("the node is running").counted().engine)
    });
    assert!(first.reports_told >= 1 && first.reports_heard >= 3 && first.suspected >= 1, "{first:?}");
    assert_eq!([first.failed, first.rejoined, cut.failed, cut.rejoined], [1, 1, 4, 4], "{first:?} {cut:?}");
    assert!(cut.refuted >= 1, "{cut:?}");
}
