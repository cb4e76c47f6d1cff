//! The time that a node puts into its commands: the median of the wall clocks of the store's nodes.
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

/// The clocks of the other nodes. The last reading of a node that is down still counts, and breaks the tie
/// between the two remaining nodes of a store of three.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    peers: SortedMap<DiskId, Reading>,
}

impl Clocks {
    pub(crate) fn record(&mut self, disk: DiskId, reading: Reading) {
        self.peers.insert(disk, reading);
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(DiskId) -> bool) {
        self.peers.retain(|disk, _| is_member(*disk));
    }

    pub(crate) fn has_reading(&self, disk: DiskId) -> bool {
        self.peers.contains_key(&disk)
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
        let mut times: Vec<Duration> = self.peers.values().map(estimate).chain([own_wall]).collect();
        times.sort_unstable();
        (times[(times.len() - 1) / 2], times[times.len() / 2])
    }
}

/// Keeps the time running for timers while it is ahead of the clocks.
///
/// That is the case after the clocks have jumped forward and were corrected. The time would stand still until
/// they catch up, which can take years. So the leader measures such a period with its monotonic clock. It
/// advances the time itself, instead of a separate clock for timers, so that a fired command never sees a
/// time before its deadline. The time runs slightly slow, so that the clocks catch up in the end.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// The time of the store, and our monotonic clock, when the measurement started.
    start: Option<(Duration, Duration)>,
}

/// During a [`Stall`], the time loses one part in this many.
const SLEW: u32 = 100;
/// The time may be this far ahead of the clocks without a [`Stall`], because the medians of two nodes differ.
const MAX_LEAD: Duration = Duration::from_secs(1);

impl Stall {
    pub(crate) fn is_active(&self) -> bool {
        self.start.is_some()
    }

    /// Returns the time for a tick. `agreed` is the time of the last command.
    pub(crate) fn time(&mut self, median: Duration, agreed: Duration, now: Duration) -> Duration {
        let measured =
            self.start.map(|(time, since)| time.saturating_add(now - since - (now - since) / SLEW));
        if let Some(measured) = measured.filter(|measured| *measured >= agreed && *measured > median) {
            return measured;
        }
        self.start = (agreed.saturating_sub(median) > MAX_LEAD).then_some((agreed, now));
        median.max(agreed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Stall};

    #[test]
    fn stalled_time_runs_slightly_slow_until_the_clocks_have_caught_up() {
        let seconds = Duration::from_secs;
        let mut stall = Stall::default();
        let mut agreed = seconds(60);
        for now in 0..=6000 {
            agreed = stall.time(seconds(now), agreed, seconds(now));
            assert!(now != 1000 || agreed == seconds(1050), "{agreed:?}");
        }
        assert_eq!((agreed, stall.is_active()), (seconds(6000), false));

        assert_eq!(stall.time(seconds(0), seconds(6000), seconds(7000)), seconds(6000));
        assert_eq!(stall.time(seconds(100), seconds(6000), seconds(7100)), seconds(6099));
        assert_eq!(stall.time(seconds(100), seconds(9000), seconds(7100)), seconds(9000), "a second jump");
        assert_eq!(stall.time(seconds(200), seconds(9000), seconds(7200)), seconds(9099));
    }
}
