//! Three voters whose monitors observe and poll each other every second.

use super::{Measurements, Monitor, Observation, Peer, Poll};
use crate::machine::callers::pacing::Paused;
use devts::__private::health::State;
use std::time::Duration;

/// What a node does in a second: the index that it has applied, and the milliseconds of its write, if any.
type Behaviour<'a> = &'a dyn Fn(u64) -> (u64, Option<u64>);

fn poll_of(voters: [Measurements; 2]) -> Poll {
    Poll {
        peers: voters.map(|measurements| Peer { measurements, votes: true, is_well: true }).into(),
        quorum: 2,
        requested: Duration::ZERO,
    }
}

/// Returns the seconds in which the monitor of each node fulfils `holds`. `last` gives the commit index.
fn seconds_with(
    holds: impl Fn(&Monitor, Duration) -> bool,
    last: impl Fn(u64) -> u64,
    nodes: [Behaviour<'_>; 3],
) -> [Vec<u64>; 3] {
    let mut monitors = [(); 3].map(|()| Monitor::default());
    let mut seconds = [(); 3].map(|()| Vec::new());
    for second in 0..200 {
        let now = Duration::from_secs(second);
        for (monitor, node) in monitors.iter_mut().zip(nodes) {
            let (applied, write) = node(second);
            write.into_iter().for_each(|millis| monitor.on_write(Duration::from_millis(millis), 100, now));
            monitor.observe(
                Observation { applied, served: applied, committed: last(second), ..Observation::default() },
                now,
            );
        }
        let all = monitors.each_ref().map(|monitor| monitor.measurements(now));
        for (index, monitor) in monitors.iter_mut().enumerate() {
            let poll = poll_of([all[(index + 1) % 3], all[(index + 2) % 3]]);
            monitor.on_poll(&Poll { requested: now, ..poll }, now);
            monitor.observe(monitor.observed, now);
            seconds[index].extend(holds(monitor, now).then_some(second));
        }
    }
    seconds
}

fn is_out(monitor: &Monitor, _: Duration) -> bool {
    monitor.state() >= State::Behind
}

/// Like [`seconds_with`], while the log grows by ten entries a second.
fn under_load(
    holds: impl Fn(&Monitor, Duration) -> bool,
    applied: [&dyn Fn(u64) -> u64; 3],
) -> [Vec<u64>; 3] {
    let [first, second, third] = applied.map(|applied| move |second| (applied(second), None));
    seconds_with(holds, |second| 10 * second, [&first, &second, &third])
}

fn out(applied: [&dyn Fn(u64) -> u64; 3]) -> [Vec<u64>; 3] {
    under_load(is_out, applied)
}

fn slow(write: [&dyn Fn(u64) -> Option<u64>; 3]) -> [Vec<u64>; 3] {
    let [first, second, third] = write.map(|write| move |second| (second, write(second)));
    seconds_with(|monitor, _| monitor.state() == State::Slow, |second| second, [&first, &second, &third])
}

fn only_first(seconds: impl IntoIterator<Item = u64>) -> [Vec<u64>; 3] {
    [Vec::from_iter(seconds), vec![], vec![]]
}

fn keeps_up(second: u64) -> u64 {
    10 * second
}

/// The first entry that it does not apply is committed at the start of the stall.
fn stalls_during(stall: std::ops::Range<u64>) -> impl Fn(u64) -> u64 {
    move |second| keeps_up(if stall.contains(&second) { stall.start - 1 } else { second })
}

#[test]
fn node_that_hangs_is_out_until_some_time_after_it_has_caught_up_and_no_longer_after_a_relapse() {
    let hangs = |second| stalls_during(10..30)(second).min(stalls_during(110..130)(second));
    assert_eq!(out([&hangs, &keeps_up, &keeps_up]), only_first((16..39).chain(116..139)));
}

#[test]
fn short_hang_changes_nothing() {
    assert_eq!(out([&stalls_during(10..16), &keeps_up, &keeps_up]), only_first([]));
}

#[test]
fn node_fails_only_after_a_minute() {
    let has_failed = |monitor: &Monitor, _| monitor.state() == State::Failed;
    let failed = |stall| under_load(has_failed, [&stalls_during(stall), &keeps_up, &keeps_up]);
    assert_eq!([failed(10..70), failed(10..100)], [only_first([]), only_first(76..109)]);
}

#[test]
fn node_that_manages_most_of_the_load_is_out_once_it_is_seconds_behind() {
    assert_eq!(out([&|second| 8 * second, &keeps_up, &keeps_up]), only_first(31..200));
}

#[test]
fn most_nodes_are_never_out() {
    assert_eq!(out([&|_| 0, &|_| 0, &keeps_up]), only_first([]));
    let [_, others @ ..] = out([&|second| 5 * second, &|second| 8 * second, &keeps_up]);
    assert_eq!(others, [[0; 0]; 2]);
}

#[test]
fn node_may_be_further_behind_if_its_peers_are_behind_too() {
    let behind = |seconds| move |second: u64| 10 * second.saturating_sub(seconds);
    assert_eq!(out([&behind(8), &behind(3), &behind(3)]), only_first([]));
}

#[test]
fn slow_command_may_take_several_times_as_long_as_on_the_peers() {
    let done_at = |end| move |second| (u64::from(second >= end), None);
    assert_eq!(seconds_with(is_out, |_| 1, [&done_at(110), &done_at(30), &done_at(30)]), only_first([]));
}

#[test]
fn writer_pauses_for_a_peer_that_trails_until_that_one_is_out() {
    let paused = |of| move |monitor: &Monitor, now| monitor.pacing(now).paused == Some(of);
    let stalls = stalls_during(10..100);
    assert_eq!(under_load(paused(Paused::Bulk), [&keeps_up, &keeps_up, &stalls])[0], [11, 12, 13, 14, 15]);
    assert_eq!(under_load(paused(Paused::All), [&keeps_up, &keeps_up, &stalls]), only_first([]));
}

#[test]
fn writer_pauses_three_seconds_in_four_for_a_peer_that_is_behind_unless_that_one_is_sick() {
    let paused = |entries_per_second: u64| {
        let resumes = |second: u64| keeps_up(second.min(9)) + entries_per_second * second.saturating_sub(25);
        let is_paused = |monitor: &Monitor, now| monitor.pacing(now).paused.is_some();
        let [seconds, ..] = under_load(is_paused, [&keeps_up, &keeps_up, &resumes]);
        Vec::from_iter(seconds.into_iter().filter(|second| (40..48).contains(second)))
    };
    assert_eq!([10, 5].map(paused), [[40, 41, 42, 44, 45, 46]; 2]);
    assert_eq!([2, 0].map(paused), [[0; 0]; 2]);
}

#[test]
fn writer_keeps_a_quarter_of_the_time_however_its_peers_request_pauses_and_all_if_it_only_reports() {
    let paused = |only_reports| {
        let mut monitor = Monitor::default();
        monitor.observe(Observation { only_reports, ..Observation::default() }, Duration::ZERO);
        let insists = Measurements { progress: None, requested_pause: Duration::MAX, ..serving(20) };
        let is_paused = |now: &Duration| {
            monitor.on_poll(&poll_of([insists; 2]), *now);
            monitor.pacing(*now).paused.is_some()
        };
        (0..400).map(|tenths| Duration::from_millis(100 * tenths)).filter(is_paused).count()
    };
    assert_eq!([false, true].map(paused), [300, 0]);
}

#[test]
fn pauses_for_most_peers_have_gaps_and_end_once_those_hang() {
    let is_paused = |monitor: &Monitor, now| monitor.pacing(now).paused == Some(Paused::All);
    let stalls = stalls_during(10..100);
    assert_eq!(
        under_load(is_paused, [&keeps_up, &stalls, &stalls]),
        only_first([11, 12, 13, 15, 16, 17, 19])
    );
}

#[test]
fn slow_disk_is_noticed_after_some_seconds_and_is_remembered_for_a_while() {
    let for_a_minute = |second| Some(if (1..60).contains(&second) { 30 } else { 2 });
    assert_eq!(slow([&for_a_minute, &|_| Some(2), &|_| Some(2)]), only_first(7..89));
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
        let mut monitor = Monitor::default();
        for time in millis.map(Duration::from_millis) {
            monitor.on_write(time, 100, Duration::ZERO);
        }
        monitor.measurements(Duration::ZERO).write_time.unwrap().as_millis()
    };
    assert_eq!([[10, 10], [2, 34]].map(reported), [10, 5]);
}

fn after_polls(observation: Observation, poll_at: impl Fn(u64) -> Poll, seconds: u64) -> Vec<State> {
    let mut monitor = Monitor::default();
    let state_at = |second| {
        let now = Duration::from_secs(second);
        monitor.on_poll(&Poll { requested: now, ..poll_at(second) }, now);
        monitor.observe(observation, now);
        monitor.state()
    };
    (0..seconds).map(state_at).collect()
}

fn serving(lag_seconds: u64) -> Measurements {
    Measurements { progress: Some(10), lag: Duration::from_secs(lag_seconds), ..Measurements::default() }
}

#[test]
fn node_that_hangs_stays_out_during_a_lost_response_and_a_slow_command_of_its_peers() {
    let poll_at = |second: u64| match second {
        10..13 => poll_of([serving(0), Measurements::default()]),
        _ => poll_of([serving(second.saturating_sub(20)); 2]),
    };
    let states = after_polls(Observation::default(), poll_at, 60);
    assert_eq!(states[6..], [State::Behind; 54]);
}

#[test]
fn node_that_refuses_its_callers_is_behind_sooner_unless_they_are_bulk_writers() {
    let first_out = |has_bulk_writer| {
        let observation =
            Observation { are_callers_waiting: true, has_bulk_writer, ..Observation::default() };
        after_polls(observation, |_| poll_of([serving(0); 2]), 10)
            .partition_point(|state| *state == State::Well)
    };
    assert_eq!([false, true].map(first_out), [2, 6]);
}

#[test]
fn node_whose_write_hangs_does_not_count_as_serving() {
    let mut monitor = Monitor::default();
    monitor.observe(Observation { write: Duration::from_secs(10), ..Observation::default() }, Duration::ZERO);
    assert_eq!((monitor.state(), monitor.measurements(Duration::ZERO).progress), (State::Well, None));
}

#[test]
fn late_responses_do_not_make_a_node_trail() {
    let mut monitor = Monitor::default();
    let observation = Observation { committed: 10, are_callers_waiting: true, ..Observation::default() };
    monitor.observe(observation, Duration::ZERO);
    let now = Duration::from_secs(2);
    monitor.on_poll(&poll_of([serving(0); 2]), now);
    monitor.observe(observation, now);
    assert_eq!(monitor.state(), State::Well);
}

#[test]
fn quiet_node_does_not_pause_for_the_flood_of_another() {
    let paused = |served| {
        let mut monitor = Monitor::default();
        monitor.observe(Observation { applied: 100, served, ..Observation::default() }, Duration::ZERO);
        monitor.on_poll(&poll_of([serving(2); 2]), Duration::ZERO);
        monitor.pacing(Duration::ZERO).paused
    };
    assert_eq!([10, 50].map(paused), [Some(Paused::Bulk), Some(Paused::All)]);
}

#[test]
fn lag_includes_a_slow_command_but_no_pause_of_the_process() {
    let at = Duration::from_secs;
    let mut monitor = Monitor::default();
    let waiting = Observation { committed: 2, ..Observation::default() };
    monitor.observe(waiting, at(100));
    monitor.on_turn_applied(at(101)..at(110));
    assert_eq!(monitor.lag(at(110)), at(10));
    assert_eq!(monitor.lag(at(170)), at(10));
    monitor.observe(waiting, at(170));
    assert_eq!(monitor.lag(at(171)), at(11));
}
