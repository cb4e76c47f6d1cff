//! [`RateLimiter`], which runs in the caller's task and sends each check to the key's owner.

use crate::hub::error::{HubError, NAME_MAX, check_len};
use crate::hub::node::Hub;
use crate::hub::rate_limit::events::{Check, Verdict};
use crate::network::scale_timeout;
use devts::errors::{RequestError, TurnError};
use devts::membership::GUEST;
use devts::toolkit::{RequestOwner, warn_throttled};
use devts::{Bytes, Cluster, Node};
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PERIOD: Duration = Duration::from_secs(366 * 24 * 3600);

/// The outcome of [`RateLimiter::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a check succeeds even if the limit is exceeded: reject the request if this is `Denied`"]
pub enum Decision {
    /// The request may proceed. It has used one permit.
    Allowed {
        /// How many more checks would be allowed right now.
        remaining: u32,
    },
    /// The limit is exceeded. A denied check uses no permit.
    Denied {
        /// The time until the key has its next permit. Round it up for a `Retry-After` header.
        retry_after: Duration,
    },
}

impl Decision {
    /// Returns whether the request may proceed.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        matches!(self, Decision::Allowed { .. })
    }
}

/// A rate limit for each key, shared by all instances. Created by
/// [`HubHandle::rate_limiter`](crate::HubHandle::rate_limiter).
///
/// The limiter itself holds no state, so you can keep it or create one for each check.
///
/// # What a limit permits
///
/// Each key has a token bucket that holds `limit` permits and gains one every `period / limit`. "5 per
/// minute" allows a burst of 5, and then one check every 12 s. In any interval of length `t`, it allows at
/// most `5 + t / 12 s` checks, so a key that was idle can pass 9 within its first minute.
///
/// A bucket is identified by the limiter's name, limit and period, and the key. While a rolling upgrade
/// changes the limit, a key therefore has both buckets.
///
/// # Failures
///
/// The limit is exact while all instances have the same view, and wall clocks do not affect it. Buckets are
/// not replicated, so a key starts with a full bucket whenever it moves to a new owner: when an instance
/// joins, stops or fails, and on each side of a partition. In total, a key is allowed at most its limit once
/// for each process that owned it.
///
/// # Examples
///
/// ```
/// use devts_nodes::rate_limit::Decision;
/// use devts_nodes::{Hub, HubHandle};
/// use std::time::Duration;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let hub = HubHandle::from(devts::join((), Hub::default()).await?);
/// let logins = hub.rate_limiter("login", 5, Duration::from_secs(60));
/// match logins.check("ada").await? {
///     Decision::Allowed { remaining } => assert_eq!(remaining, 4),
///     Decision::Denied { retry_after } => println!("too many attempts, retry in {retry_after:?}"),
/// }
/// # Ok(hub.node().stop().await?) }) }
/// ```
#[derive(Clone, Debug)]
pub struct RateLimiter {
    cluster: Cluster,
    name: String,
    limit: u32,
    period: Duration,
    timeout: Duration,
}

impl RateLimiter {
    pub(crate) fn new(cluster: Cluster, name: String, limit: u32, period: Duration) -> RateLimiter {
        let timeout = scale_timeout(&cluster, DEFAULT_TIMEOUT);
        RateLimiter { cluster, name, limit, period, timeout }
    }

    /// Sets how long a check waits for the key's owner. The default is 1 s, or 2 s with `Profile::Wan`.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> RateLimiter {
        RateLimiter { timeout, ..self }
    }

    /// Takes one permit for `key` if it has one, in one round trip to the key's owner.
    ///
    /// `Ok` means that the owner has decided, not that the request is allowed. See the
    /// [example](RateLimiter#examples).
    ///
    /// # Errors
    ///
    /// After an error there is no decision. Reject the request if the limit protects something, as for
    /// logins.
    ///
    /// * [`HubError::Unavailable`] if the owner does not respond within the [timeout](RateLimiter::timeout).
    ///   Its keys move to other instances once it is removed from the view.
    /// * [`HubError::TooManyKeys`] if the key has no bucket and its owner has no capacity for one.
    /// * [`HubError::TooLarge`] if the key or the limiter's name exceeds 1 KiB.
    /// * [`HubError::InvalidRate`] if the limit is 0, or the period is zero or longer than 366 days.
    /// * [`HubError::Turn`] if the local hub is stopping.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the check may still use a permit.
    pub async fn check(&self, key: impl AsRef<[u8]>) -> Result<Decision, HubError> {
        let check = self.prepare(key.as_ref())?;
        let error = match self.request(check).await {
            Ok(Verdict::Allowed { remaining }) => return Ok(Decision::Allowed { remaining }),
            Ok(Verdict::Denied { retry_after }) => return Ok(Decision::Denied { retry_after }),
            Err(RequestError::Stopped) => return Err(HubError::Turn(TurnError::Stopped)),
            Ok(Verdict::TooManyKeys) => HubError::TooManyKeys,
            Err(error) => HubError::Unavailable(error),
        };
        // A caller that lets requests pass after an error would otherwise run without a limit, unnoticed.
        warn_throttled(&self.cluster, "devts::hub", "rate limit", format_args!("{:?}: {error}", self.name));
        Err(error)
    }

    fn prepare(&self, key: &[u8]) -> Result<Check, HubError> {
        check_len("name of the rate limiter", &self.name, NAME_MAX)?;
        check_len("key", key, NAME_MAX)?;
        if self.limit == 0 || self.period.is_zero() || self.period > MAX_PERIOD {
            return Err(HubError::InvalidRate);
        }
        Ok(Check {
            limiter: self.name.clone(),
            limit: self.limit,
            period: self.period,
            key: Bytes::from(key),
        })
    }

    /// Sends the check to the key's owner. If that owner fails, its buckets are lost, so a retry on the next
    /// owner cannot use a second permit of the same bucket.
    fn request(&self, check: Check) -> RequestOwner<Check> {
        // A guest has no name, and owns no keys.
        let kind = Some(self.cluster.kind()).filter(|kind| *kind != GUEST).unwrap_or_else(|| Hub::kind());
        // All releases must choose the same owner, so these bytes are part of the protocol.
        let placement = [check.limiter.as_bytes(), b"/", &check.key].concat();
        self.cluster.request_owner(kind, placement, check).timeout(self.timeout).idempotent()
    }
}
