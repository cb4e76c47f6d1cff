//! Three voters whose judges observe each second, and poll each other every other one.

use super::{Judge, Observation, Poll, Verdict};
use std::time::Duration;

/// What a node does in a second: the index that it has applied, and the milliseconds of its write, if any.
type Behaviour<'a> = &'a dyn Fn(u64) -> (u64, Option<u64>);

/// Returns the seconds in which each node has this verdict. `last` gives the commit index.
fn seconds_with(verdict: Verdict, last: impl Fn(u64) -> u64, nodes: [Behaviour<'_>; 3]) -> [Vec<u64>; 3] {
    let mut judges = [(); 3].map(|()| Judge::default());
    let mut seconds = [(); 3].map(|()| Vec::new());
    for second in 0..200 {
        let now = Duration::from_secs(second);
        for (judge, node) in judges.iter_mut().zip(nodes) {
            let (applied, write) = node(second);
            write.into_iter().for_each(|millis| judge.on_write(Duration::from_millis(millis), 100));
            judge.observe(
                Observation { applied, committed: last(second), has_work: applied < last(second) },
                now,
            );
        }
        let all = judges.each_ref().map(|judge| (judge.measurements(now), true));
        for (index, judge) in judges.iter_mut().enumerate() {
            if second.is_multiple_of(2) {
                let peers = vec![all[(index + 1) % 3], all[(index + 2) % 3]];
                let poll = Poll {
                    peers,
                    quorum: 2,
                    writes: judge.take_writes(),
                    current_write: None,
                    is_starting: false,
                    is_holding: false,
                };
                judge.on_poll(&poll, now);
            }
            seconds[index].extend((judge.verdict(now) == verdict).then_some(second));
        }
    }
    seconds
}

/// The seconds in which each node is unable, while the log grows by ten entries a second.
fn unable(applied: [&dyn Fn(u64) -> u64; 3]) -> [Vec<u64>; 3] {
    let [first, second, third] = applied.map(|applied| move |second| (applied(second), None));
    seconds_with(Verdict::Unable, |second| 10 * second, [&first, &second, &third])
}

fn slow(write: [&dyn Fn(u64) -> Option<u64>; 3]) -> [Vec<u64>; 3] {
    let [first, second, third] = write.map(|write| move |second| (second, write(second)));
    seconds_with(Verdict::Slow, |second| second, [&first, &second, &third])
}

fn only_first(seconds: impl IntoIterator<Item = u64>) -> [Vec<u64>; 3] {
    [Vec::from_iter(seconds), vec![], vec![]]
}

fn keeps_up(second: u64) -> u64 {
    10 * second
}

#[test]
fn node_that_hangs_is_unable_until_some_time_after_it_has_caught_up_and_longer_after_a_relapse() {
    let hangs = |second| match second {
        0..20 => 0,
        100..120 => 1000,
        _ => keeps_up(second),
    };
    assert_eq!(unable([&hangs, &keeps_up, &keeps_up]), only_first((8..30).chain(108..140)));
}

#[test]
fn short_hang_is_no_verdict() {
    let hangs = |second| if (10..16).contains(&second) { 100 } else { keeps_up(second) };
    assert_eq!(unable([&hangs, &keeps_up, &keeps_up]), only_first([]));
}

#[test]
fn node_that_manages_most_of_the_load_is_unable_once_it_is_seconds_behind() {
    assert_eq!(unable([&|second| 8 * second, &keeps_up, &keeps_up]), only_first(16..200));
}

#[test]
fn most_nodes_are_never_unable() {
    assert_eq!(unable([&|_| 0, &|_| 0, &keeps_up]), only_first([]));
    let [_, others @ ..] = unable([&|second| 5 * second, &|second| 8 * second, &keeps_up]);
    assert_eq!(others, [[0; 0]; 2]);
}

#[test]
fn node_may_be_further_behind_if_its_peers_are_behind_too() {
    let behind = |seconds| move |second: u64| 10 * second.saturating_sub(seconds);
    assert_eq!(unable([&behind(5), &behind(1), &behind(1)]), only_first([]));
}

#[test]
fn slow_command_may_take_almost_twice_as_long_as_on_the_peers() {
    let done_at = |end| move |second| (u64::from(second >= end), None);
    let seconds = seconds_with(Verdict::Unable, |_| 1, [&done_at(58), &done_at(30), &done_at(30)]);
    assert_eq!(seconds, only_first([]));
}

#[test]
fn slow_disk_has_its_verdict_after_some_seconds_and_keeps_it_for_a_while() {
    let for_a_minute = |second| Some(if (1..60).contains(&second) { 30 } else { 2 });
    assert_eq!(slow([&for_a_minute, &|_| Some(2), &|_| Some(2)]), only_first(8..88));
}

#[test]
fn disk_is_not_slow_if_that_is_noise_or_goes_unnoticed_or_a_quorum_is_no_faster() {
    let noisy = |second: u64| Some(if second.is_multiple_of(5) { 2 } else { 500 });
    let all_at_once = |second: u64| second.is_multiple_of(10).then_some(if second < 50 { 2 } else { 900 });
    assert_eq!(slow([&noisy, &|_| Some(2), &|_| Some(2)]), only_first([]));
    assert_eq!(slow([&|_| Some(12), &|_| Some(1), &|_| Some(1)]), only_first([]));
    assert_eq!(slow([&|_| Some(200), &|_| Some(100), &|_| Some(2)]), only_first([]));
    assert_eq!(slow([&all_at_once; 3]), only_first([]));
}

#[test]
fn noise_counts_only_half_in_the_write_time_that_peers_compare_with() {
    let reported = |millis: [u64; 2]| {
        let mut judge = Judge::default();
        millis.map(Duration::from_millis).into_iter().for_each(|time| judge.on_write(time, 100));
        judge.take_writes();
        judge.measurements(Duration::ZERO).write_time.unwrap().as_millis()
    };
    assert_eq!([[10, 10], [2, 34]].map(reported), [10, 5]);
}
