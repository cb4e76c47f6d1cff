//! Converts between the expiry dates of `tower-sessions` and TTLs.
//!
//! `tower-sessions` computes its dates from the system clock, also in the simulator, where a node's wall
//! clock is virtual. A date is therefore only meaningful relative to the system clock of the same process. It
//! is turned into a duration immediately, and from then on only the node's monotonic clock counts.

use std::time::Duration;
use time::OffsetDateTime;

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
