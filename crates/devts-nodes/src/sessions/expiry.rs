//! Converts between the expiry dates of `tower-sessions` and TTLs, and decides when a TTL is renewed.
//!
//! `tower-sessions` computes its dates from the system clock, also in the simulator, where a node's wall
//! clock is virtual. A date is therefore only meaningful relative to the system clock of the same process. It
//! is turned into a duration immediately, and from then on only the node's monotonic clock counts.

use std::time::Duration;
use time::OffsetDateTime;

/// An unchanged session is renewed once this much time, or a tenth of its TTL, has passed.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// A remaining TTL can exceed the requested one by this much through rounding and replication delay alone.
const TOLERANCE: Duration = Duration::from_secs(2);

/// Returns the time until `date`, or `None` if it has passed.
///
/// The result is rounded up to whole seconds. That removes the real time that has passed since the caller
/// computed the date, so a simulation stays deterministic.
pub(super) fn ttl_until(date: OffsetDateTime) -> Option<Duration> {
    let ttl = Duration::try_from(date - OffsetDateTime::now_utc()).ok().filter(|ttl| !ttl.is_zero())?;
    Some(Duration::from_secs(ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0)))
}

pub(super) fn date_after(ttl: Duration) -> OffsetDateTime {
    OffsetDateTime::now_utc().saturating_add(ttl.try_into().unwrap_or(time::Duration::MAX))
}

/// What the save of an unchanged session does to its TTL.
#[derive(Clone, Copy, Debug)]
pub(super) enum Renewal {
    Skip,
    Extend,
    Shorten,
}

impl Renewal {
    pub(super) fn choose(remaining: Duration, requested: Duration) -> Renewal {
        if remaining.saturating_sub(requested) > TOLERANCE {
            Renewal::Shorten
        } else if requested.saturating_sub(remaining) > MAX_RENEWAL_INTERVAL.min(requested / 10) {
            Renewal::Extend
        } else {
            Renewal::Skip
        }
    }
}
