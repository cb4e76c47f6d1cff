//! Property tests of small clusters under broken links, partitions and crashes. Events and calls must arrive
//! at most once and in order, and every loss must be reported.

use crate::world::{Seen, World, id};
use devts_proto::engine::RequestError;
use devts_proto::id::Life;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Debug)]
enum Step {
    Emit(usize, usize),
    Send(usize, usize),
    Request(usize, usize),
    Cut(usize, usize),
    Block(usize, usize),
    Unblock,
    Run(u64),
}

fn step(hosts: usize) -> impl Strategy<Value = Step> {
    let host = 0..hosts;
    let pair = (0..hosts, 1..hosts).prop_map(move |(a, by)| (a, (a + by) % hosts));
    prop_oneof![
        6 => (host, prop_oneof![8 => 8usize..200, 1 => 60_000usize..200_000]).prop_map(|(host, len)| Step::Emit(host, len)),
        4 => pair.clone().prop_map(|(a, b)| Step::Send(a, b)),
        2 => pair.clone().prop_map(|(a, b)| Step::Request(a, b)),
        3 => pair.clone().prop_map(|(a, b)| Step::Cut(a, b)),
        1 => pair.prop_map(|(a, b)| Step::Block(a, b)),
        1 => Just(Step::Unblock),
        8 => (0u64..4000).prop_map(Step::Run),
    ]
}

/// The sends that the engine accepted, in order, for each pair of sender and receiver.
type Sent = BTreeMap<(usize, usize), Vec<u64>>;

/// Runs the steps on a cluster in which links break but no process crashes. Returns the world, the accepted
/// sends and the number of requests.
fn play(seed: u64, hosts: usize, steps: &[Step], blocks: bool) -> (World, Sent, usize) {
    let mut world = World::new(seed);
    world.start(1, &[]);
    for node in 1..hosts {
        world.start(node as u64 + 1, &[0]);
    }
    assert!(world.run_until(Duration::from_secs(5), World::views_agree));
    let mut sent = Sent::new();
    let mut requests = 0;
    for (at, step) in steps.iter().enumerate() {
        match *step {
            Step::Emit(host, len) => _ = world.emit_sized(host, len),
            Step::Send(a, b) => {
                if world.send(a, id(b as u64 + 1), at as u64) {
                    sent.entry((a, b)).or_default().push(at as u64);
                }
            }
            Step::Request(a, b) => {
                let asked = world.request(a, id(b as u64 + 1), at as u64, Duration::from_secs(30));
                requests += usize::from(asked.is_some());
            }
            Step::Cut(a, b) => world.break_streams(a, b),
            Step::Block(a, b) if blocks => world.blocked.extend([(a, b)]),
            Step::Block(..) => {}
            Step::Unblock => world.blocked.clear(),
            Step::Run(micros) => world.run(Duration::from_micros(micros * if blocks { 500 } else { 1 })),
        }
    }
    world.blocked.clear();
    world.run(Duration::from_secs(90));
    (world, sent, requests)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Connections break at arbitrary byte offsets and are re-established. No member fails, so nothing may be
    /// lost.
    #[test]
    #[ignore = "slow"]
    fn reconnects_neither_lose_nor_duplicate_messages(seed in any::<u64>(), steps in proptest::collection::vec(step(3), 1..120)) {
        let (world, sent, requests) = play(seed, 3, &steps, false);
        prop_assert!(world.views_agree());
        let mut replies = 0;
        for host in 0..3 {
            prop_assert!(world.hosts[host].seen.gaps.is_empty());
            prop_assert_eq!(world.hosts[host].seen.undeliverable, 0);
            for origin in (0..3).filter(|origin| *origin != host) {
                let emitted = world.hosts[origin].engine.vector()[&world.life(origin)];
                prop_assert_eq!(world.events(host, origin), (1..=emitted).collect::<Vec<_>>());
                let got: Vec<u64> = world.hosts[host].seen.sends.iter().filter(|(from, _)| *from == id(origin as u64 + 1)).map(|(_, number)| *number).collect();
                prop_assert_eq!(got, sent.get(&(origin, host)).cloned().unwrap_or_default());
            }
            for (_, _, reply) in &world.hosts[host].seen.replies {
                prop_assert!(reply.is_ok(), "{reply:?}");
                replies += 1;
            }
            prop_assert!(world.hosts[host].engine.is_flushed());
        }
        prop_assert_eq!(replies, requests);
    }

    /// Members are also removed and readmitted, but the histories still hold all events. Calls must arrive at
    /// most once and in order, and lost calls must be reported.
    #[test]
    #[ignore = "slow"]
    fn healed_partitions_lose_no_event(seed in any::<u64>(), steps in proptest::collection::vec(step(4), 1..80)) {
        let (world, sent, requests) = play(seed, 4, &steps, true);
        prop_assert!(world.views_agree(), "{:?}", (0..4).map(|host| world.view(host)).collect::<Vec<_>>());
        let mut replies = 0;
        for host in 0..4 {
            prop_assert!(world.hosts[host].seen.gaps.is_empty());
            for origin in (0..4).filter(|origin| *origin != host) {
                let emitted = world.hosts[origin].engine.vector()[&world.life(origin)];
                prop_assert_eq!(world.events(host, origin), (1..=emitted).collect::<Vec<_>>());
                let got: Vec<u64> = world.hosts[host].seen.sends.iter().filter(|(from, _)| *from == id(origin as u64 + 1)).map(|(_, number)| *number).collect();
                let mut rest = sent.get(&(origin, host)).into_iter().flatten();
                prop_assert!(got.iter().all(|number| rest.any(|sent| sent == number)), "in order, once: {got:?}");
            }
            replies += world.hosts[host].seen.replies.len();
            let wrong = world.hosts[host].seen.replies.iter().find(|(_, _, reply)| matches!(reply, Err(error) if !matches!(error, RequestError::PeerDown | RequestError::Timeout | RequestError::Unreachable)));
            prop_assert!(wrong.is_none(), "{wrong:?}");
        }
        prop_assert_eq!(replies, requests, "each request completes exactly once");
        let all_sent: usize = sent.values().map(Vec::len).sum();
        let got: usize = world.hosts.iter().map(|host| host.seen.sends.len()).sum();
        let reported: usize = world.hosts.iter().map(|host| host.seen.undeliverable).sum();
        prop_assert!(got + reported >= all_sent, "each lost send is reported: {got} + {reported} of {all_sent}");
    }

    /// Processes crash and start while all nodes emit. Each event must arrive at most once and in order, and
    /// each missing event must be reported as a gap.
    #[test]
    #[ignore = "slow"]
    fn survivors_agree_on_the_events_of_dead_origins(seed in any::<u64>(), steps in proptest::collection::vec((0u8..12, any::<u16>(), 0u64..4000), 1..100)) {
        crashes(seed, &steps)?;
    }
}

/// Regression cases for `survivors_agree_on_the_events_of_dead_origins`. They cover:
///
/// - a joiner with two seeds,
/// - the first batch of events of an origin,
/// - a repair that skips a node that has the events,
/// - a member that crashes before sending its `Welcome` to a joiner, and
/// - two clusters that merge after all emitters have crashed.
#[test]
fn crash_regression_cases_pass() {
    let found: [(u64, &[Action]); 6] = [
        (
            0,
            &[
                (0, 0, 0),
                (1, 0, 0),
                (1, 0, 0),
                (2, 0, 1831),
                (2, 0, 203),
                (2, 0, 2967),
                (3, 2535, 0),
                (1, 0, 1001),
                (0, 38303, 0),
            ],
        ),
        (0, &[(1, 0, 802), (1, 0, 1933), (0, 0, 2266), (3, 2214, 1001), (0, 10714, 0)]),
        (
            0,
            &[
                (2, 9871, 1758),
                (2, 4286, 2734),
                (2, 30475, 0),
                (1, 0, 0),
                (1, 0, 0),
                (1, 0, 0),
                (2, 471, 2848),
                (3, 5514, 3882),
                (0, 134, 0),
                (1, 0, 0),
                (1, 0, 0),
                (1, 0, 0),
                (0, 8827, 0),
            ],
        ),
        (
            745244374601683921,
            &[
                (1, 0, 0),
                (2, 5756, 1814),
                (2, 5515, 2187),
                (2, 35463, 0),
                (0, 6368, 1000),
                (3, 23792, 1001),
                (0, 13172, 0),
                (2, 22543, 2000),
                (2, 3013, 0),
                (1, 0, 0),
            ],
        ),
        (0, &[(0, 0, 0), (1, 0, 1185), (1, 0, 1816), (0, 34076, 0), (2, 29769, 0), (0, 9359, 0)]),
        (
            0,
            &[
                (3, 8202, 0),
                (0, 6823, 1520),
                (1, 0, 116),
                (1, 0, 1365),
                (0, 14352, 0),
                (3, 0, 3520),
                (0, 11025, 0),
                (0, 378, 3075),
                (1, 53505, 596),
                (1, 25890, 1229),
            ],
        ),
    ];
    for (seed, steps) in found {
        crashes(seed, steps).expect("the property holds");
    }
}

/// The type of action, a selector for the affected host, and the number of microseconds to run afterwards.
type Action = (u8, u16, u64);

fn crashes(seed: u64, steps: &[Action]) -> Result<(), TestCaseError> {
    let mut world = World::new(seed);
    world.start_nodes(3);
    world.run(Duration::from_secs(2));
    let mut next = 4;
    for &(what, which, micros) in steps {
        let alive = world.alive();
        let host = alive[usize::from(which) % alive.len()];
        match what {
            0 if alive.len() > 2 => world.kill(host),
            1 if alive.len() < 7 => {
                world.start(next, &alive);
                next += 1;
            }
            2 => world.break_streams(host, alive[usize::from(which / 7) % alive.len()]),
            3..=8 if world.hosts[host].seen.joined.is_some() => {
                world.emit_sized(host, 8 + usize::from(which % 300));
            }
            _ => {}
        }
        world.run(Duration::from_micros(micros));
    }
    world.run(Duration::from_secs(120));
    prop_assert!(world.views_agree());
    let alive = world.alive();
    let vectors: Vec<_> = alive.iter().map(|host| world.hosts[*host].engine.vector()).collect();
    for (at, host) in alive.iter().enumerate() {
        // A gap is only allowed if every node that had the event is dead. Joiners are exempt: if the
        // admitting member crashed before announcing the joiner, the other members may have evicted the
        // event.
        let gaps = &world.hosts[*host].seen.gaps;
        for (origin, first, last) in gaps.iter().filter(|_| *host < 3) {
            let had = |other: &&usize| {
                let events = world.hosts[**other].seen.events.get(origin);
                events.is_some_and(|events| events.iter().any(|number| (*first..=*last).contains(number)))
            };
            prop_assert_eq!(alive.iter().find(had), None, "{} {} {}", origin, first, last);
        }
        // After a merge, a node only learns of the other cluster's dead origins if a surviving node received
        // their events, so compare only those origins.
        let is_known = |origin: &Life| {
            let is_known = |seen: &Seen| {
                seen.events.contains_key(origin)
                    || seen.gaps.iter().any(|(gap_origin, ..)| gap_origin == origin)
            };
            alive.iter().any(|host| is_known(&world.hosts[*host].seen))
        };
        for (origin, position) in vectors[at].iter().filter(|(origin, _)| is_known(origin)) {
            for other in &vectors {
                prop_assert_eq!(other.get(origin).copied().unwrap_or(0), *position, "position of {}", origin);
            }
            if let Some(events) = world.hosts[*host].seen.events.get(origin) {
                let reported = |number: u64| {
                    gaps.iter().any(|(gap_origin, first, last)| {
                        gap_origin == origin && (*first..=*last).contains(&number)
                    })
                };
                let expected: Vec<u64> =
                    (events[0]..=*position).filter(|number| !reported(*number)).collect();
                prop_assert_eq!(events, &expected);
            }
        }
    }
    Ok(())
}
