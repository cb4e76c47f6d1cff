//! Finds the members that keep confirming events far later than their peers, and so delay every `everywhere`.
//!
//! Such a member has a bad link or too little CPU time, which it cannot notice itself. Only one round is
//! timed at a time, so a single stall counts once, however many rounds it delays.

use devts_proto::Life;
use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// The pause after a timed round.
const INTERVAL: Duration = Duration::from_millis(500);
/// The time after which a timed round is given up, because its caller may have dropped it.
const MAX_ROUND: Duration = Duration::from_secs(10);
/// A confirmation is late if it takes this many times as long as that of most peers, and [`MARGIN`] longer.
const FACTOR: u32 = 4;
const MARGIN: Duration = Duration::from_millis(25);
/// A member is named if it was late in this many of the last 64 timed rounds.
const LATE_ROUNDS: u32 = 16;
/// Most of its peers must have been late in at most this many. If this node's own link loses packets, each
/// peer is late now and then, and none is to blame.
const LATE_ROUNDS_OF_PEERS: u32 = 2;
/// For how long an alarm outlasts the last round that has named a member.
const ALARM: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Latecomers {
    next_round: Duration,
    /// For each member of the last timed round, a bit for each round in which it was late.
    histories: SortedMap<Life, u64>,
    last_named: Duration,
    is_alarm_raised: bool,
}

/// A member that is to blame, and that was late in the last timed round or not long before.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Latecomer {
    pub(crate) member: Life,
    /// If it was late in the last round, its time and that of most peers.
    pub(crate) times: Option<(Duration, Duration)>,
}

/// Returns the lower median of the values of the other members.
fn of_most_peers<T: Copy + Ord>(values: &[(Life, T)], member: Life) -> Option<T> {
    let mut others =
        Vec::from_iter(values.iter().filter(|(other, _)| *other != member).map(|(_, value)| *value));
    others.sort_unstable();
    others.get(others.len().checked_sub(1)? / 2).copied()
}

impl Latecomers {
    /// Returns whether a round that starts now is to be timed.
    pub(crate) fn start_round(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next_round;
        if is_due {
            self.next_round = now + MAX_ROUND;
        }
        is_due
    }

    /// Records the time in which each member has confirmed a timed round.
    pub(crate) fn end_round(&mut self, times: &[(Life, Duration)], now: Duration) -> Vec<Latecomer> {
        self.next_round = now + INTERVAL;
        let earlier = std::mem::take(&mut self.histories);
        let mut members = Vec::new();
        let mut counts = Vec::new();
        for &(member, time) in times {
            let usual = of_most_peers(times, member).unwrap_or(time);
            let is_late = time > (usual * FACTOR).max(usual + MARGIN);
            let history = earlier.get(&member).map_or(0, |history| history << 1) | u64::from(is_late);
            self.histories.insert(member, history);
            counts.push((member, history.count_ones()));
            if history.count_ones() >= LATE_ROUNDS {
                members.push(Latecomer { member, times: is_late.then_some((time, usual)) });
            }
        }
        members.retain(|late| {
            of_most_peers(&counts, late.member).is_some_and(|count| count <= LATE_ROUNDS_OF_PEERS)
        });
        if !members.is_empty() {
            self.last_named = now;
        }
        members
    }

    /// Raises the alarm, and returns whether it is a new one.
    pub(crate) fn start_alarm(&mut self) -> bool {
        !std::mem::replace(&mut self.is_alarm_raised, true)
    }

    /// Ends the alarm unless a member has been named recently, and returns whether it has ended.
    pub(crate) fn end_alarm(&mut self, now: Duration) -> bool {
        self.is_alarm_raised = now < self.last_named + ALARM;
        !self.is_alarm_raised
    }
}
