//! The order among the updates of one write, and among their renewals.
//!
//! All versions that derive from one write have the same timestamp and node id, so `Version::boot` alone
//! orders them. Its values are, from lowest to highest:
//!
//! | `boot` | entry |
//! |---|---|
//! | 0 | the expiry tombstone of the write |
//! | wall time in ms, below 2^48 | a renewal of the write |
//! | a *revision*: `generation << 32 \| deadline` | an update, or a renewal of an update |
//!
//! An update raises the generation, and a renewal raises only the deadline. A renewal repeats the value that
//! its node has, so this is what keeps it from overwriting a concurrent update. An expiry tombstone adds 1 to
//! the entry that it expires, and therefore loses to both.
//!
//! Releases without updates compare versions in the same way, so they keep the same winner. When they renew
//! or expire an updated entry they add 1, which stays within its generation.

use std::time::Duration;

const DEADLINE_BITS: u32 = 32;
const DEADLINE_MASK: u64 = (1 << DEADLINE_BITS) - 1;
/// The lowest generation. It puts every revision above the renewals of the original write.
const FIRST_GENERATION: u64 = 1 << 16;
const LAST_GENERATION: u64 = u32::MAX as u64;
/// Wall times are clamped to this value (the year 2097), which leaves 2^28 steps in each half of a revision.
const SECONDS_MAX: u64 = (1 << 32) - (1 << 28);

/// A generation and a deadline, both in wall-clock seconds unless they had to be advanced past an earlier
/// revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision(u64);

impl Revision {
    /// Interprets the `boot` of a derived version. Returns `None` if the write was never updated.
    pub(crate) fn of(boot: u64) -> Option<Revision> {
        (boot >> DEADLINE_BITS >= FIRST_GENERATION).then_some(Revision(boot))
    }

    /// Returns the revision of an update at time `wall`, or `None` if the generations are exhausted.
    pub(crate) fn after(previous: Option<Revision>, wall: Duration, ttl: Duration) -> Option<Revision> {
        let lowest = previous.map_or(FIRST_GENERATION, |previous| (previous.0 >> DEADLINE_BITS) + 1);
        let generation = lowest.max(seconds(wall));
        let deadline = seconds(wall.saturating_add(ttl));
        (generation <= LAST_GENERATION).then_some(Revision((generation << DEADLINE_BITS) | deadline))
    }

    /// Returns the revision of a renewal at time `wall`.
    pub(crate) fn renewed(self, wall: Duration, ttl: Duration) -> Revision {
        let next = self.0.saturating_add(1);
        Revision(next.max((next & !DEADLINE_MASK) | seconds(wall.saturating_add(ttl))))
    }

    /// Returns the wall-clock time at which the writer expected the entry to expire, or a later time.
    pub(crate) fn deadline(self) -> Duration {
        match self.0 & DEADLINE_MASK {
            SECONDS_MAX.. => Duration::MAX,
            seconds => Duration::from_secs(seconds),
        }
    }

    pub(crate) fn get(self) -> u64 {
        self.0
    }
}

/// Rounds up, so that a deadline is never early.
fn seconds(wall: Duration) -> u64 {
    wall.as_secs().saturating_add(u64::from(wall.subsec_nanos() > 0)).min(SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    /// Revisions are stored in data directories.
    #[test]
    fn the_encoding_of_revisions_stays_readable() {
        let stored = Revision::of(0x6b49_d200_6b49_e010);
        assert_eq!(Revision::after(None, NOW, HOUR), stored);
        assert_eq!(stored.unwrap().deadline(), NOW + HOUR);
    }

    #[test]
    fn deadline_beyond_the_range_is_never_early() {
        assert_eq!(Revision::after(None, NOW, 1_000_000 * HOUR).unwrap().deadline(), Duration::MAX);
    }

    #[test]
    fn exhausted_generations_do_not_wrap_around() {
        let last = Revision::after(Revision::of((LAST_GENERATION - 1) << DEADLINE_BITS), NOW, HOUR);
        assert!(last.is_some());
        assert_eq!(Revision::after(last, NOW, HOUR), None);
    }
}
