//! `Batcher`: the rules for when the calls of one queue leave as a batch.
//!
//! A batch is first *delivered*, to the leader or to the disk, and later *committed*.
//!
//! 1. While commits are quick, a small batch waits for the commit of the previous one.
//! 2. It also waits for the callers that have just received replies, because most of them call again.
//! 3. While deliveries are quick, any batch waits for the delivery of the previous one. On a slow link or
//!    disk that would add half of a delivery to every call, so batches then start at short intervals.
//!
//! So batches clock themselves: they grow with the load, and a lone caller never waits.

use super::shortest::Shortest;
use std::time::Duration;

/// A delivery or a commit is waited for if its best recent time is at most this.
pub(super) const QUICK: Duration = Duration::from_millis(3);
/// The longest wait for one that should have been quick.
const MAX_WAIT: Duration = Duration::from_millis(10);
/// The size at which a batch is no longer small.
pub(crate) const ENOUGH_BYTES: usize = 128 << 10;

/// About this many batches start in the time of a slow delivery.
const OVERLAP: u32 = 16;
const MIN_GAP: Duration = Duration::from_millis(1);
const MAX_GAP: Duration = Duration::from_millis(25);
/// The maximum number of a node's batches of one kind that wait for the leader's response.
pub(crate) const MAX_IN_FLIGHT: usize = 24;

/// From this many replies on, their callers are worth a timer. They may be clients across a network.
const MANY_CALLERS: usize = 4;
const CALLERS_WAIT: Duration = Duration::from_millis(1);
/// A wait for callers that has not grown its batch is left out for this many batches.
const BATCHES_WITHOUT_WAIT: u8 = 8;

/// The calls that wait, and the state of the earlier batches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) calls: usize,
    pub(crate) bytes: usize,
    pub(crate) is_delivering: bool,
    pub(crate) is_committing: bool,
}

/// When a batch leaves. The completion of an earlier one can bring that forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Now,
    /// After [`Batcher::on_callers_ran`].
    AfterCallers,
    At(Duration),
    /// At the deadline, or once this many calls wait.
    AtOrWith(Duration, usize),
}

impl Due {
    pub(crate) fn deadline(self) -> Option<Duration> {
        match self {
            Due::Now | Due::AfterCallers => None,
            Due::At(deadline) | Due::AtOrWith(deadline, _) => Some(deadline),
        }
    }
}

/// The wait for the callers that have last received replies.
#[derive(Clone, Copy, Debug, Default)]
enum CallerWait {
    #[default]
    Over,
    /// They have received them in this turn, before which `waiting` calls were waiting.
    Woken { replies: usize, waiting: usize },
    /// The node is yielding to their tasks.
    Running,
    /// The batch waits to reach `calls` calls. `first_seen` is its size when the wait started.
    Returning { calls: usize, until: Duration, first_seen: Option<usize> },
}

#[derive(Debug, Default)]
pub(crate) struct Batcher {
    started_at: Duration,
    delivery: Shortest,
    commit: Shortest,
    callers: CallerWait,
    batches_without_wait: u8,
}

impl Batcher {
    pub(crate) fn due(&mut self, backlog: Backlog, now: Duration) -> Due {
        let is_small = backlog.bytes < ENOUGH_BYTES;
        let pause = match self.delivery.get() {
            _ if is_small && backlog.is_committing && self.are_commits_quick() => Some(MAX_WAIT),
            _ if !backlog.is_delivering => None,
            delivery if delivery <= QUICK => Some(MAX_WAIT),
            delivery => Some((delivery / OVERLAP).clamp(MIN_GAP, MAX_GAP)),
        };
        match pause.map(|pause| self.started_at + pause) {
            Some(deadline) if now < deadline => Due::At(deadline),
            _ if is_small => self.due_by_callers(backlog.calls, now),
            _ => Due::Now,
        }
    }

    fn due_by_callers(&mut self, waiting: usize, now: Duration) -> Due {
        match &mut self.callers {
            CallerWait::Over => Due::Now,
            CallerWait::Woken { .. } | CallerWait::Running => Due::AfterCallers,
            CallerWait::Returning { calls, .. } if waiting >= *calls => Due::Now,
            CallerWait::Returning { calls, until, first_seen } if now < *until => {
                first_seen.get_or_insert(waiting);
                Due::AtOrWith(*until, *calls)
            }
            CallerWait::Returning { first_seen, .. } => {
                if *first_seen == Some(waiting) {
                    self.batches_without_wait = BATCHES_WITHOUT_WAIT;
                }
                Due::Now
            }
        }
    }

    pub(crate) fn on_started(&mut self, now: Duration) {
        self.started_at = now;
        if matches!(self.callers, CallerWait::Returning { .. }) {
            self.callers = CallerWait::Over;
        } else {
            self.batches_without_wait = self.batches_without_wait.saturating_sub(1);
        }
    }

    pub(crate) fn on_delivered(&mut self, took: Duration, now: Duration) {
        self.delivery.add(took, now);
    }

    pub(crate) fn on_committed(&mut self, took: Duration, now: Duration) {
        self.commit.add(took, now);
    }

    pub(super) fn delivery_time(&self) -> Duration {
        self.delivery.get()
    }

    pub(super) fn are_commits_quick(&self) -> bool {
        self.commit.get() <= QUICK
    }

    /// Called before a caller gets its reply. `waiting` counts the calls that wait for a batch.
    pub(crate) fn on_reply(&mut self, waiting: impl FnOnce() -> usize) {
        match &mut self.callers {
            CallerWait::Woken { replies, .. } => *replies += 1,
            callers => *callers = CallerWait::Woken { replies: 1, waiting: waiting() },
        }
    }

    /// Ends a turn. Returns whether the node must yield to the callers that it has woken, and then call
    /// [`on_callers_ran`](Batcher::on_callers_ran) and ask again.
    pub(crate) fn end_turn(&mut self, has_waiting: bool, now: impl FnOnce() -> Duration) -> bool {
        let CallerWait::Woken { replies, waiting } = self.callers else { return false };
        if replies >= MANY_CALLERS && self.are_commits_quick() && self.batches_without_wait == 0 {
            // Waiting for all of them would leave the node idle for the slowest one.
            let calls = waiting + replies * 3 / 4;
            self.callers = CallerWait::Returning { calls, until: now() + CALLERS_WAIT, first_seen: None };
            return has_waiting;
        }
        let must_yield = replies > 1 || has_waiting;
        self.callers = if must_yield { CallerWait::Running } else { CallerWait::Over };
        must_yield
    }

    pub(crate) fn on_callers_ran(&mut self) {
        if matches!(self.callers, CallerWait::Running) {
            self.callers = CallerWait::Over;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCHES_WITHOUT_WAIT, Backlog, Batcher, Due, Duration, ENOUGH_BYTES};

    const NOW: Duration = Duration::from_secs(1);
    const MS: Duration = Duration::from_millis(1);

    /// Returns a batcher that has just started a batch, and whose earlier ones took these times.
    fn busy(delivery: Duration, commit: Duration) -> Batcher {
        let mut batcher = Batcher::default();
        batcher.on_delivered(delivery, NOW);
        batcher.on_committed(commit, NOW);
        batcher.on_started(NOW);
        batcher
    }

    fn calls(calls: usize) -> Backlog {
        Backlog { calls, bytes: 100 * calls, ..Backlog::default() }
    }

    fn reply(batcher: &mut Batcher, replies: usize, waiting: usize) -> bool {
        (0..replies).for_each(|_| batcher.on_reply(|| waiting));
        batcher.end_turn(waiting > 0, || NOW)
    }

    #[test]
    fn lone_caller_never_waits() {
        for time in [MS, 100 * MS] {
            let mut batcher = busy(time, time);
            assert!(!reply(&mut batcher, 1, 0));
            assert_eq!(batcher.due(calls(1), NOW), Due::Now);
        }
    }

    #[test]
    fn small_batch_waits_for_a_quick_commit_but_not_for_ever() {
        let committing = Backlog { is_committing: true, ..calls(1) };
        let mut batcher = busy(MS, MS);
        batcher.on_committed(50 * MS, NOW); // the machine was busy
        assert_eq!(batcher.due(committing, NOW), Due::At(NOW + 10 * MS));
        assert_eq!(batcher.due(committing, NOW + 10 * MS), Due::Now);
        assert_eq!(batcher.due(Backlog { bytes: ENOUGH_BYTES, ..committing }, NOW), Due::Now);
        assert_eq!(busy(MS, 40 * MS).due(committing, NOW), Due::Now);
    }

    #[test]
    fn batches_overlap_only_a_slow_delivery() {
        let delivering = Backlog { is_delivering: true, is_committing: true, calls: 1, bytes: ENOUGH_BYTES };
        let due = [1, 8, 80, 1000].map(|millis| busy(millis * MS, millis * MS).due(delivering, NOW));
        assert_eq!(due, [10, 1, 5, 25].map(|millis| Due::At(NOW + millis * MS)));
    }

    #[test]
    fn few_callers_get_to_run_first() {
        for (replies, waiting) in [(2, 0), (1, 1)] {
            let mut batcher = busy(MS, MS);
            assert!(reply(&mut batcher, replies, waiting));
            assert_eq!(batcher.due(calls(1), NOW), Due::AfterCallers);
            batcher.on_callers_ran();
            assert_eq!(batcher.due(calls(1), NOW), Due::Now);
        }
    }

    #[test]
    fn callers_that_return_one_by_one_share_a_batch() {
        let mut batcher = busy(MS, MS);
        reply(&mut batcher, 20, 2);
        assert_eq!(batcher.due(calls(16), NOW), Due::AtOrWith(NOW + MS, 17));
        assert_eq!(batcher.due(calls(17), NOW), Due::Now);
        assert_eq!(batcher.due(calls(3), NOW + MS), Due::Now);
        batcher.on_started(NOW);
        assert_eq!(batcher.due(calls(1), NOW), Due::Now);
    }

    #[test]
    fn wait_that_has_gained_nothing_is_left_out_for_a_while() {
        let mut batcher = busy(MS, MS);
        let mut waits = || {
            reply(&mut batcher, 20, 0);
            batcher.on_callers_ran();
            let waits = batcher.due(calls(5), NOW) != Due::Now;
            assert_eq!(batcher.due(calls(5), NOW + MS), Due::Now);
            batcher.on_started(NOW);
            waits
        };
        assert!(waits());
        assert!((0..BATCHES_WITHOUT_WAIT).all(|_| !waits()));
        assert!(waits());
    }
}
