//! The expiry deadlines of one node's entries, on its monotonic clock.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The number of consecutive slots that share one element of [`DeadlineIndex::earliest`].
const BLOCK: usize = 64;

/// How a deadline was determined. More reliable sources sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum DeadlineSource {
    /// Counted down on monotonic clocks ever since a node received the write. Wall clocks were not involved.
    Measured,
    /// The countdown was interrupted, and the downtime was taken from a wall clock. The deadline may be early
    /// or late.
    Estimated,
    /// The time of the write is unknown, or known only by another node's wall clock.
    Assumed,
}

/// The remaining TTL of an entry, and how it was determined. Unlike a [`Deadline`], it has a meaning on other
/// nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct RemainingTtl {
    pub(crate) time: Duration,
    pub(crate) source: DeadlineSource,
}

/// The time at which an entry expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) source: DeadlineSource,
    /// The two parts of the time. A `Duration` has padding, which would cost 8 more bytes per entry.
    seconds: u64,
    nanos: u32,
    /// Whether this node expires the entry at that time. An estimate is armed only after it has been compared
    /// with the deadlines of other members, because a node that restarts with a wrong wall clock would
    /// otherwise delete live entries on all nodes.
    pub(crate) is_armed: bool,
}

impl Deadline {
    pub(crate) fn new(source: DeadlineSource, at: Duration) -> Deadline {
        Deadline {
            source,
            seconds: at.as_secs(),
            nanos: at.subsec_nanos(),
            is_armed: source == DeadlineSource::Measured,
        }
    }

    pub(crate) fn at(self) -> Duration {
        Duration::new(self.seconds, self.nanos)
    }

    pub(crate) fn remaining(self, now: Duration) -> RemainingTtl {
        RemainingTtl { time: self.at().saturating_sub(now), source: self.source }
    }

    /// Returns whether this deadline has a better source than `other`, or is the earlier of two measured
    /// ones, which delays in transit only ever make late.
    ///
    /// A donor's estimate does not replace this node's own, because the donor's wall clock would then count
    /// twice in the median.
    pub(super) fn is_better_than(self, other: Deadline) -> bool {
        self.source < other.source || (self.source == DeadlineSource::Measured && self.at() < other.at())
    }

    /// Arms an estimate, after replacing it with the median of the estimates that have the best source, among
    /// itself and those of other members. With the median, a single wrong wall clock cannot expire an entry
    /// early.
    pub(super) fn armed(self, others: &[Deadline]) -> Deadline {
        let best = others.iter().map(|other| other.source).fold(self.source, DeadlineSource::min);
        let all = others.iter().chain([&self]);
        let mut times: Vec<_> =
            all.filter(|estimate| estimate.source == best).map(|estimate| estimate.at()).collect();
        times.sort_unstable();
        Deadline { is_armed: true, ..Deadline::new(self.source, times[times.len() / 2]) }
    }
}

/// Finds the slots whose deadlines have passed or are not armed. The deadlines themselves are in the slots.
///
/// Most deadlines are replaced by a renewal long before they pass, so they are not kept sorted. The index
/// only has a lower bound for each block of slots, and scans a block once its bound has passed.
#[derive(Clone, Debug, Default)]
pub(super) struct DeadlineIndex {
    /// For each block, a time that is no later than any of its armed deadlines.
    earliest: Vec<Duration>,
    /// The block at which the next scan starts. If entries expire faster than they can be removed, always
    /// starting at the first block would starve the last ones.
    cursor: usize,
    /// The keys whose deadlines are not armed.
    unarmed: BTreeSet<Arc<str>>,
}

impl DeadlineIndex {
    /// Records that the slot at `position` has this key and deadline.
    pub(super) fn insert(&mut self, key: &Arc<str>, position: usize, deadline: Deadline) {
        if !deadline.is_armed {
            self.unarmed.insert(key.clone());
            return;
        }
        let block = position / BLOCK;
        if block >= self.earliest.len() {
            self.earliest.resize(block + 1, Duration::MAX);
        }
        self.earliest[block] = self.earliest[block].min(deadline.at());
    }

    /// Records that a key no longer has this deadline. The bound of its block remains a valid lower bound.
    pub(super) fn remove(&mut self, key: &str, deadline: Option<Deadline>) {
        if deadline.is_some_and(|deadline| !deadline.is_armed) {
            self.unarmed.remove(key);
        }
    }

    /// Returns up to `limit` positions whose armed deadlines have passed at `now`, and tightens the bounds of
    /// the blocks that it scans.
    pub(super) fn due(
        &mut self,
        now: Duration,
        limit: usize,
        deadline_at: impl Fn(usize) -> Option<Deadline>,
    ) -> Vec<usize> {
        let mut due = Vec::new();
        for block in (self.cursor..self.earliest.len()).chain(0..self.cursor) {
            if due.len() >= limit {
                self.cursor = block;
                break;
            }
            let earliest = &mut self.earliest[block];
            if *earliest > now {
                continue;
            }
            *earliest = Duration::MAX;
            for position in block * BLOCK..(block + 1) * BLOCK {
                if let Some(deadline) = deadline_at(position).filter(|deadline| deadline.is_armed) {
                    // A deadline that has passed counts too, because the caller may fail to expire its entry.
                    *earliest = deadline.at().min(*earliest);
                    due.extend((deadline.at() <= now).then_some(position));
                }
            }
        }
        due.truncate(limit);
        due
    }

    pub(super) fn unarmed(&self) -> impl Iterator<Item = &str> {
        self.unarmed.iter().map(|key| &**key)
    }
}
