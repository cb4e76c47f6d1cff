//! The check of `RateLimitLayer`, which falls back to a local bucket if the key's owner does not respond.

use super::{Decision, RateLimiter};
use crate::hub::error::HubError;
use crate::hub::rate_limit::events::{Check, Operation, Verdict};
use crate::hub::shared::Shared;
use devts_store::__private::sync::lock;

const DECIDED: &str = "decided a request from a local bucket, because the key's owner does not respond. \
                       Until it responds or is removed, each instance allows the limit for its keys";
const OVERFLOW: &str = "cannot check the rate limit: the key's owner does not respond, and this instance has \
                        no capacity for another local bucket; look for a flood of keys";

impl RateLimiter {
    /// Like [`check_n`](RateLimiter::check_n), but never fails with [`HubError::Unavailable`].
    pub(crate) async fn check_with_fallback(&self, key: &[u8], cost: u32) -> Result<Decision, HubError> {
        let bucket = self.bucket_for_cost(key, cost)?;
        let shared = Shared::of(&self.cluster);
        if let Some(result) = self.check_at_owner(&shared, key, bucket, cost).await {
            return result;
        }
        let bucket = self.bucket(key)?;
        let verdict = lock(&shared.fallback).take(&bucket, cost, self.cluster.now());
        let decision = match verdict {
            Verdict::Allowed { remaining } => Decision::Allowed { remaining },
            Verdict::Denied { retry_after } => Decision::Denied { retry_after },
            Verdict::TooManyKeys => {
                self.warn("rate limit local overflow", OVERFLOW);
                return Err(HubError::TooManyKeys);
            }
        };
        self.warn("rate limit local", DECIDED);
        Ok(decision)
    }

    /// Returns `None` if the owner does not respond, or is not expected to.
    async fn check_at_owner(
        &self,
        shared: &Shared,
        key: &[u8],
        bucket: Check,
        cost: u32,
    ) -> Option<Result<Decision, HubError>> {
        // The check consumes `bucket`. Rebuilding it during an outage saves a copy in the normal case.
        let destination = || {
            let owner = shared.shortcut.owner(&self.cluster, self.kind(), &self.bucket(key).ok()?)?;
            Some((owner, self.timeout))
        };
        // Finding the owner ranks all hubs, which is only worth its cost during an outage.
        let has_outages = lock(&shared.fallback).has_outages();
        let known = has_outages.then(destination).flatten();
        if known.is_some_and(|known| !lock(&shared.fallback).admit(known, self.cluster.now())) {
            return None;
        }
        let result = self.apply(bucket, Operation::Take(cost)).await;
        if let Err(HubError::Unavailable(_)) = result {
            let failed = known.or_else(destination)?;
            lock(&shared.fallback).record_failure(failed, self.cluster.now());
            return None;
        }
        if let Some(known) = known {
            lock(&shared.fallback).record_response(known);
        }
        Some(result)
    }
}
