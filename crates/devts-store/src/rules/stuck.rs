//! Whether a replica is stuck: it makes no progress while a peer does.
//!
//! A node cannot tell by itself whether its disk hangs or a command is slow everywhere, and only the first
//! may take it out of the load balancer. So it looks at its peers. A peer *reports* its progress only while
//! it is not waiting itself, because replicas that wait for the same slow command can be at different
//! indexes.

use std::time::Duration;

/// A node that has had work but no progress for this long stops reporting its progress.
const WAITING: Duration = Duration::from_secs(2);
/// How long a node may stand still after it has learned that a peer is ahead.
const GRACE: Duration = Duration::from_millis(5500);
/// How long the report of a peer counts. It covers one lost response.
const REPORT_TTL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct StuckDetector {
    /// The index up to which this node's state machine has applied the Raft log.
    index: u64,
    /// Since when the node has had work, without a change of that index.
    waiting_since: Option<Duration>,
    lead: Option<Lead>,
    /// Whether the report of that peer is too old to count.
    is_lead_stale: bool,
}

/// A peer is ahead of this node.
#[derive(Clone, Copy, Debug)]
struct Lead {
    index: u64,
    reported_at: Duration,
    deadline: Duration,
    /// Once set, it lasts until this node has caught up, because a little progress does not let it serve.
    is_overdue: bool,
}

impl StuckDetector {
    pub(crate) fn observe(&mut self, index: u64, has_work: bool, now: Duration) {
        let has_advanced = std::mem::replace(&mut self.index, index) != index;
        self.waiting_since = has_work.then(|| self.waiting_since.filter(|_| !has_advanced).unwrap_or(now));
        self.is_lead_stale = self.lead.is_some_and(|lead| now >= lead.reported_at + REPORT_TTL);
        // An overdue lead outlasts a gap in the reports. Otherwise the next report would start a grace period
        // as long as the hang so far.
        let has_ended = |lead: &mut Lead| match lead.is_overdue {
            true => has_advanced && self.is_lead_stale,
            false => has_advanced || self.is_lead_stale,
        };
        self.lead.take_if(|lead| index >= lead.index || has_ended(lead));
    }

    /// Returns the index to report to peers.
    pub(crate) fn report(&self, now: Duration) -> Option<u64> {
        (self.waited(now) < WAITING).then_some(self.index)
    }

    /// Takes the highest index that a peer has just reported.
    pub(crate) fn on_report(&mut self, index: u64, now: Duration) {
        if index > self.index {
            // Work that took the peer a minute may take this node another one.
            let deadline = self.lead.map_or(now + GRACE.max(self.waited(now)), |lead| lead.deadline);
            self.is_lead_stale = false;
            self.lead = Some(Lead { index, reported_at: now, deadline, is_overdue: now >= deadline });
        }
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.lead.is_some_and(|lead| lead.is_overdue && !self.is_lead_stale)
    }

    fn waited(&self, now: Duration) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}

#[cfg(test)]
mod tests {
    use super::StuckDetector;
    use std::time::Duration;

    /// Returns the seconds in which a node is stuck. Each closure returns the index of a node at some second,
    /// and both have work until they reach `last`.
    fn stuck_seconds(last: u64, node: impl Fn(u64) -> u64, peer: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut detector = StuckDetector::default();
        let mut other = StuckDetector::default();
        let is_stuck = |second: &u64| {
            let now = Duration::from_secs(*second);
            detector.observe(node(*second), node(*second) < last, now);
            other.observe(peer(*second), peer(*second) < last, now);
            if let Some(index) = other.report(now).filter(|_| second.is_multiple_of(2)) {
                detector.on_report(index, now);
            }
            detector.is_stuck()
        };
        (0..100).filter(is_stuck).collect()
    }

    #[test]
    fn node_is_stuck_until_it_has_caught_up_with_a_peer_that_advances() {
        let node = |second: u64| (5 * second.saturating_sub(12)).min(second);
        assert_eq!(stuck_seconds(100, node, |second| second), Vec::from_iter(8..15));
    }

    #[test]
    fn node_is_stuck_behind_a_peer_that_has_finished_the_only_command() {
        assert_eq!(stuck_seconds(1, |_| 0, |_| 1), Vec::from_iter(6..100));
    }

    #[test]
    fn slow_command_may_take_almost_twice_as_long_as_on_a_peer_whose_batch_began_later() {
        let node = |second| if second < 58 { 0 } else { 9 };
        let peer = |second| if second < 30 { 5 } else { 9 };
        assert_eq!(stuck_seconds(9, node, peer), [0; 0]);
    }

    #[test]
    fn gap_in_the_reports_does_not_restart_the_grace_period() {
        let peer = |second| if (30..50).contains(&second) { 30 } else { second };
        assert_eq!(stuck_seconds(100, |_| 0, peer), Vec::from_iter((8..35).chain(50..100)));
    }

    #[test]
    fn node_that_lags_but_advances_is_not_stuck() {
        assert_eq!(stuck_seconds(100, |second| second / 4, |second| second), [0; 0]);
    }
}
