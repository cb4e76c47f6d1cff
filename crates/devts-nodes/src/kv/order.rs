//! The order of the writes of one key. Every replica keeps the write with the greatest [`Rank`], no matter
//! when or how the writes arrive.
//!
//! There are two classes of writes:
//!
//! * A put or a delete is an *original* write. It gets a new timestamp, which is greater than that of the
//!   entry that it replaces on its node, even if the node's clock is behind.
//! * An update, a TTL renewal or an expiry is *derived* from the entry that it replaces. It keeps the
//!   timestamp of that entry's original write, and only raises the [`Revision`]. A create
//!   counts as the update of an original write that is backdated and never sent.
//!
//! Ranks are compared by timestamp first. All writes that derive from one original write therefore rank
//! above it, but below every original write with a later timestamp:
//!
//! ```text
//! put at t  <  its renewals  <  its updates and their renewals  <  put or delete at t + 1
//! ```
//!
//! # Why a logout wins over a concurrent save
//!
//! A login creates a new key with a timestamp `t`, a save updates the key, and a logout deletes it. Every
//! save is derived, so it has the timestamp `t`, however late it happens and however far ahead its node's
//! clock is. The delete is an original write, and its timestamp is greater than `t`:
//!
//! * If the deleting node has any version of the session, `KvMap::stamp` chooses a timestamp after `t`.
//! * If it has not received the session yet, it uses its wall clock. `Kv::create` backdates `t` by half the
//!   age of the newest evicted tombstone, or halfway to 1970 if there is none, which is far more than clocks
//!   normally differ.
//!
//! So the tombstone outranks all saves on every replica that it reaches. A save that starts after the
//! tombstone has arrived writes nothing, because an update needs a value to replace.
//!
//! The argument does not hold in these cases:
//!
//! * The tombstone is discarded before a replica with the session meets it: see `map::tombstones`.
//! * The deleting node has not received the key and its clock is behind `t`. A key that was written by a put,
//!   or created over a recent tombstone, has no margin for that.
//! * The concurrent write is a put or another create, and thus has a timestamp of its own.

use devts_store::Stamp;
use std::time::Duration;

/// The lowest generation of an update. The packed form of a rank needs the lower numbers for renewals.
pub(crate) const FIRST_GENERATION: u32 = 1 << 16;
/// Wall times in seconds are clamped to this value (the year 2097), which leaves 2^28 higher values for
/// generations and deadlines that must be advanced past an earlier one.
const SECONDS_MAX: u32 = u32::MAX - (1 << 28) + 1;

/// The position of a write among the writes of its key. Ranks are compared field by field.
///
/// An entry stores its rank in packed form, as a `Version`. Versions compare exactly as their ranks do, so
/// merging compares them directly. `format::version` has the packing, and a test of that equivalence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The timestamp of the original write.
    pub(crate) stamp: Stamp,
    pub(crate) revision: Revision,
}

/// Orders the writes that have the same timestamp. A later variant wins over an earlier one, and within a
/// variant the fields are compared in order.
///
/// An expiry has no variant of its own. It is a tombstone with the [next](Rank::next) rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Revision {
    /// The put or delete itself. The writer's node id and boot number break ties between equal timestamps.
    Original { node: u64, boot: u64 },
    /// A renewal of the original value, at this wall-clock time.
    Renewed { at_millis: u64 },
    /// An update, or a renewal of an update.
    ///
    /// An update raises the generation, and a renewal raises only the deadline. A renewal repeats the value
    /// that its node has, so it must not outrank a concurrent update.
    Updated {
        /// The wall-clock time of the update in seconds, so that the later of two updates normally wins.
        generation: u32,
        /// The wall-clock time at which the writer expects the entry to expire, or a later time.
        deadline_secs: u32,
    },
}

impl Rank {
    /// Returns the lowest derived rank above this one.
    ///
    /// This is the rank of the tombstone that expires an entry. It wins over that entry, but not over a
    /// renewal or an update of it.
    pub(crate) fn next(self) -> Rank {
        let revision = match self.revision {
            Revision::Original { .. } => Revision::Renewed { at_millis: 0 },
            Revision::Renewed { at_millis } => Revision::Renewed { at_millis: at_millis + 1 },
            Revision::Updated { generation: u32::MAX, deadline_secs: u32::MAX } => self.revision,
            Revision::Updated { generation, deadline_secs: u32::MAX } => {
                Revision::Updated { generation: generation + 1, deadline_secs: 0 }
            }
            Revision::Updated { generation, deadline_secs } => {
                Revision::Updated { generation, deadline_secs: deadline_secs + 1 }
            }
        };
        Rank { revision, ..self }
    }

    /// Returns the rank of a renewal at time `wall`.
    ///
    /// If the clock is behind or the TTL is shortened, the result can be the [next](Rank::next) rank, which
    /// an expiry has too. The renewal still wins, because `Entry::order` breaks that tie in favour of a
    /// value.
    pub(crate) fn renewed(self, wall: Duration, ttl: Duration) -> Rank {
        let lowest = self.next().revision;
        let by_clock = match lowest {
            Revision::Updated { generation, .. } => {
                Revision::Updated { generation, deadline_secs: seconds(wall.saturating_add(ttl)) }
            }
            _ => Revision::Renewed { at_millis: Stamp::at(wall).millis() },
        };
        Rank { revision: by_clock.max(lowest), ..self }
    }

    /// Returns the rank of an update at time `wall`, or `None` if the generations are exhausted.
    pub(crate) fn updated(self, wall: Duration, ttl: Duration) -> Option<Rank> {
        let lowest = match self.revision {
            Revision::Updated { generation, .. } => generation.checked_add(1)?,
            _ => FIRST_GENERATION,
        };
        let generation = seconds(wall).max(lowest);
        let deadline_secs = seconds(wall.saturating_add(ttl));
        Some(Rank { revision: Revision::Updated { generation, deadline_secs }, ..self })
    }

    /// Returns whether a write with this rank and TTL is a renewal.
    ///
    /// The deadline of an update is at most its TTL after its generation, and a renewal raises only the
    /// deadline.
    pub(crate) fn is_renewal(self, ttl: Duration) -> bool {
        match self.revision {
            Revision::Original { .. } => false,
            Revision::Renewed { .. } | Revision::Updated { deadline_secs: SECONDS_MAX.., .. } => true,
            Revision::Updated { generation, deadline_secs } => {
                deadline_secs.saturating_sub(generation) > seconds(ttl)
            }
        }
    }

    /// Returns the time at which the TTL of a write with this rank started, by its writer's wall clock.
    pub(crate) fn ttl_start(self, ttl: Duration) -> Duration {
        match self.revision {
            Revision::Original { .. } => Duration::from_millis(self.stamp.millis()),
            Revision::Renewed { at_millis } => Duration::from_millis(at_millis),
            // The deadline was clamped, and must not appear earlier than it is.
            Revision::Updated { deadline_secs: SECONDS_MAX.., .. } => Duration::MAX.saturating_sub(ttl),
            Revision::Updated { deadline_secs, .. } => {
                Duration::from_secs(deadline_secs.into()).saturating_sub(ttl)
            }
        }
    }
}

/// Rounds up, so that a deadline is never early.
fn seconds(wall: Duration) -> u32 {
    let seconds = wall.as_secs().saturating_add(u64::from(wall.subsec_nanos() > 0));
    u32::try_from(seconds).unwrap_or(u32::MAX).min(SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    fn rank(revision: Revision) -> Rank {
        Rank { stamp: Stamp::at(NOW), revision }
    }

    #[test]
    fn deadline_beyond_the_range_is_never_early() {
        let ttl = 1_000_000 * HOUR;
        let update = rank(Revision::Original { node: 1, boot: 1 }).updated(NOW, ttl).unwrap();
        assert_eq!(update.ttl_start(ttl) + ttl, Duration::MAX);
    }

    #[test]
    fn exhausted_generations_do_not_wrap_around() {
        let last = rank(Revision::Updated { generation: u32::MAX - 1, deadline_secs: 0 }).updated(NOW, HOUR);
        assert_eq!(last.unwrap().updated(NOW, HOUR), None);
    }
}
