//! Data about event receivers that is stored in link and peer records. The logic is in `events`.

use crate::time::Instant;

/// A summary of the receivers below a node in one origin's broadcast tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Subtree {
    /// The lowest position of the receivers that are not excluded.
    pub(crate) upto: u64,
    pub(crate) members: u32,
    /// The number of hops to the farthest receiver.
    pub(crate) depth: u8,
}

/// Why this node's emitters do not wait for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExclusionReason {
    /// The member blocked the emitter for too long, or was much slower than the other receivers.
    Slow,
    /// The member is replaying old events that the other receivers already have.
    Replaying,
}

/// Whether a member is excluded from backpressure, and the measurements that decide it.
#[derive(Debug, Default)]
pub(crate) struct Exclusion {
    pub(crate) excluded: Option<ExclusionReason>,
    /// Since when the member has blocked the emitter without progress.
    pub(crate) blocking_since: Option<Instant>,
    /// The member's position at the last check.
    pub(crate) checked_position: u64,
    /// How often the member has been excluded as slow.
    pub(crate) slow_count: u32,
    /// Since when the excluded member has been keeping up.
    pub(crate) kept_up_since: Option<Instant>,
}
