//! Sliding expiry: decides whether the use of a key is worth a replicated renewal of its TTL.

use std::time::Duration;

/// A key is renewed once this much time, or a tenth of its TTL, has passed.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// A remaining TTL can exceed the requested one by this much through rounding and replication delay alone.
const TOLERANCE: Duration = Duration::from_secs(2);

/// What the use of a key does to its TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    Skip,
    Extend,
    Shorten,
}

impl Renewal {
    pub(crate) fn choose(remaining: Duration, requested: Duration) -> Renewal {
        if remaining.saturating_sub(requested) > TOLERANCE {
            Renewal::Shorten
        } else if requested.saturating_sub(remaining) > MAX_RENEWAL_INTERVAL.min(requested / 10) {
            Renewal::Extend
        } else {
            Renewal::Skip
        }
    }
}
