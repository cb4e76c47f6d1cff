//! The time that a node puts into its commands: the median of the wall clocks of the store's voters and
//! spares.
//!
//! [`At::time`](super::At::time) never goes back, so a single timestamp from the future would freeze it on
//! all nodes. A median is not moved by one wrong clock, whether that is the caller's or the leader's.

use crate::storage::record::DiskId;
use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// Clocks that differ by more than this are wrong rather than skewed.
pub(crate) const TOLERANCE: Duration = Duration::from_secs(10);

/// A peer's wall clock, and our monotonic clock when the reading was requested and when it arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) wall: Duration,
    pub(crate) requested: Duration,
    pub(crate) received: Duration,
}

impl Reading {
    /// Estimates the peer's wall clock at `now`.
    ///
    /// The peer read its clock at an unknown point of the round trip, so extrapolating with the monotonic
    /// clock yields a range. Its start is too early by the latency of the response. If that latency later
    /// falls, the time leaps forward and delays end early. So the estimate is the point of the range that is
    /// closest to our own clock, which is exact for synchronised clocks. A wrong clock says nothing, and then
    /// the start is safer, because a timestamp from the future cannot be taken back.
    fn estimate(&self, own_wall: Duration, now: Duration) -> Duration {
        let earliest = self.wall.saturating_add(now.saturating_sub(self.received));
        let latest = self.wall.saturating_add(now.saturating_sub(self.requested));
        if own_wall.abs_diff(earliest) > TOLERANCE { earliest } else { own_wall.min(latest).max(earliest) }
    }
}

/// The clocks of the other voters and spares. The last reading of a node that is down still counts, and
/// breaks the tie between the two remaining nodes of a store of three.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    peers: SortedMap<DiskId, Reading>,
    /// The peers whose clock has been requested, and whether a request has completed, even with an error.
    requested: SortedMap<DiskId, bool>,
    /// Whether this node is a non-voter, whose clock counts only until it has read another.
    pub(crate) ignores_own: bool,
    pub(crate) stall: Stall,
}

impl Clocks {
    pub(crate) fn record(&mut self, disk: DiskId, reading: Reading) {
        self.peers.insert(disk, reading);
    }

    pub(crate) fn retain(&mut self, counts: impl Fn(DiskId) -> bool) {
        self.peers.retain(|disk, _| counts(*disk));
        self.requested.retain(|disk, _| counts(*disk));
    }

    pub(crate) fn on_requested(&mut self, disk: DiskId) {
        self.requested.entry(disk).or_insert(false);
    }

    pub(crate) fn on_request_completed(&mut self, disk: DiskId) {
        self.requested.insert(disk, true);
    }

    pub(crate) fn was_requested(&self, disk: DiskId) -> bool {
        self.requested.contains_key(&disk)
    }

    pub(crate) fn has_request_completed(&self, disk: DiskId) -> bool {
        self.requested.get(&disk) == Some(&true)
    }

    pub(crate) fn has_reading(&self, disk: DiskId) -> bool {
        self.peers.contains_key(&disk)
    }

    /// Returns the time for a command. `agreed` is the time of the last one.
    pub(crate) fn time(&self, own_wall: Duration, now: Duration, agreed: Duration) -> Duration {
        self.median(own_wall, now, agreed).max(self.stall.time(now).unwrap_or_default())
    }

    /// Returns the median of all clocks. `agreed` is the time of the last command.
    ///
    /// Of two middle values this takes the earlier one, because a timestamp from the future cannot be taken
    /// back. The exception is a clock that has evidently been set back, which would freeze the time just the
    /// same.
    pub(crate) fn median(&self, own_wall: Duration, now: Duration, agreed: Duration) -> Duration {
        let (earlier, later) = self.middle(own_wall, now);
        if earlier < agreed.saturating_sub(TOLERANCE) { later } else { earlier }
    }

    /// Returns the two middle values of all clocks, which are the same if their number is odd.
    pub(crate) fn middle(&self, own_wall: Duration, now: Duration) -> (Duration, Duration) {
        let estimate = |reading: &Reading| reading.estimate(own_wall, now);
        let own = (!self.ignores_own || self.peers.is_empty()).then_some(own_wall);
        let mut times: Vec<Duration> = self.peers.values().map(estimate).chain(own).collect();
        times.sort_unstable();
        (times[(times.len() - 1) / 2], times[times.len() / 2])
    }
}

/// Keeps the time running while it is ahead of the clocks.
///
/// That is the case after the clocks have jumped forward and were corrected. The time would stand still until
/// they catch up, which can take years. So each node measures such a period with its monotonic clock. The
/// time runs slightly slow, so that the clocks catch up in the end.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// The time of the store, and our monotonic clock, when the measurement started.
    start: Option<(Duration, Duration)>,
    /// The index of the last command at the previous observation.
    index: u64,
}

/// During a [`Stall`], the time loses one part in this many.
const SLEW: u32 = 100;
/// The time may be this far ahead of the clocks without a [`Stall`], because the medians of two nodes differ.
const MAX_LEAD: Duration = Duration::from_secs(1);

impl Stall {
    /// Returns the measured time, if there is a stall.
    pub(crate) fn time(&self, now: Duration) -> Option<Duration> {
        self.start.map(|(time, since)| time.saturating_add(now - since - (now - since) / SLEW))
    }

    /// Starts, continues or ends the measurement. The last command has the time `agreed`, and this index.
    pub(crate) fn observe(&mut self, median: Duration, agreed: Duration, index: u64, now: Duration) {
        let is_new_command = std::mem::replace(&mut self.index, index) != index;
        // A restarted node measures from the last command, so its time can be far behind ours. We adopt the
        // time of its commands. Otherwise our next command would leap forward, and expire their TTLs early.
        let agrees = |measured| measured >= agreed && !(is_new_command && measured - agreed > MAX_LEAD);
        if !self.time(now).is_some_and(|measured| measured > median && agrees(measured)) {
            self.start = (agreed.saturating_sub(median) > MAX_LEAD).then_some((agreed, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Stall};

    /// Returns the time for a command. All values are in seconds.
    fn time(stall: &mut Stall, median: f64, agreed: f64, now: f64) -> f64 {
        let [median, agreed, now] = [median, agreed, now].map(Duration::from_secs_f64);
        stall.observe(median, agreed, agreed.as_secs(), now);
        stall.time(now).unwrap_or(median).max(agreed).as_secs_f64()
    }

    #[test]
    fn stalled_time_runs_slightly_slow_until_the_clocks_have_caught_up() {
        let mut stall = Stall::default();
        let mut agreed = 60.0;
        for now in 0..=6000 {
            agreed = time(&mut stall, now.into(), agreed, now.into());
            assert!(now != 1000 || agreed == 1050.0, "{agreed}");
        }
        assert_eq!((agreed, stall.start), (6000.0, None));
    }

    #[test]
    fn stall_follows_a_second_jump_and_a_node_that_has_measured_less() {
        let mut stall = Stall::default();
        assert_eq!(time(&mut stall, 0.0, 6000.0, 7000.0), 6000.0);
        assert_eq!(time(&mut stall, 100.0, 6000.0, 7100.0), 6099.0);
        assert_eq!(time(&mut stall, 100.0, 9000.0, 7100.0), 9000.0);
        assert_eq!(time(&mut stall, 200.0, 9000.0, 7200.0), 9099.0);
        assert_eq!(time(&mut stall, 200.0, 9010.0, 7200.0), 9010.0);
    }
}
