//! Sliding expiry: decides whether the use of a key is worth a replicated renewal of its TTL.

use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use devts::EmitError;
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

impl KvHandle {
    /// Extends the TTL of a key that was just read.
    ///
    /// On a full disk the renewal is left to a later read, here or on another node, so that reads keep
    /// working. The node has already logged that the disk is full.
    pub(crate) async fn extend_ttl(&self, key: &str, ttl: Duration) -> Result<(), KvError> {
        // Even a turn that emits nothing waits for earlier events, which a full disk may not have taken yet.
        if self.node().is_disk_full() {
            return Ok(());
        }
        match self.renew_if_due(key, ttl).await {
            Ok(_) | Err(KvError::Emit(EmitError::StorageFull(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
