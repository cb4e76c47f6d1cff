//! [`RateLimiter`], which runs in the caller's task and sends each check to the key's owner.

#[cfg(feature = "tower")]
mod local;

use crate::hub::error::{HubError, NAME_MAX, check_len};
use crate::hub::node::Hub;
use crate::hub::rate_limit::events::{Check, Operation, Verdict};
use crate::hub::shared::Shared;
use devts::__private::ErasedFuture;
use devts::errors::{RequestError, TurnError};
use devts::membership::GUEST;
use devts::toolkit::warn_throttled;
use devts::{Bytes, Cluster, Node};
use devts_store::__private::network::scale_timeout;
use std::fmt::Display;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PERIOD: Duration = Duration::from_hours(366 * 24);

/// The outcome of [`RateLimiter::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a check succeeds even if the limit is exceeded: reject the request if this is `Denied`"]
pub enum Decision {
    /// The request may proceed. It has used its permits.
    Allowed {
        /// How many permits the key has left.
        remaining: u32,
    },
    /// The limit is exceeded. A denied check uses no permit.
    Denied {
        /// The time until the key has enough permits. Round it up for a `Retry-After` header.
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
/// To enforce 10 per second as well as 100 per minute, check two limiters.
/// [`Hub::rate_limit_capacity`] bounds the number of buckets.
///
/// # Failures
///
/// The limit is exact while instances join and stop gracefully, because they hand their buckets over. Wall
/// clocks do not affect it. Buckets are neither replicated nor persisted, so what a key has used at an
/// instance is lost if that instance fails or is the last to stop. Each side of a partition allows the limit.
///
/// While a bucket is being handed over, a check waits for it for three quarters of its timeout. It is then
/// decided without the previous owner, which is logged and counted. A refund or a reset fails instead.
///
/// A graceful stop waits for the handover until its deadline. Some keys get one extra burst if their buckets
/// cannot move, because an instance responds too late or would inherit more than twice its capacity.
///
/// # Examples
///
/// ```
/// use devts_nodes::rate_limit::Decision;
/// use devts_nodes::{Hub, HubHandle};
/// use std::time::Duration;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// let process = devts::Process::temporary()?;
/// let hub = HubHandle::from(process.join(Hub::default()).await?);
/// let logins = hub.rate_limiter("login", 5, Duration::from_secs(60));
/// match logins.check("ada").await? {
///     Decision::Allowed { remaining } => assert_eq!(remaining, 4),
///     Decision::Denied { retry_after } => println!("too many attempts, retry in {retry_after:?}"),
/// }
/// # process.stop().await }) }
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

    /// Takes one permit for `key` if it has one, in at most one round trip to the key's owner.
    ///
    /// `Ok` means that the owner has decided, not that the request is allowed. See the
    /// [example](RateLimiter#examples).
    ///
    /// Concurrent checks for one owner share a request, for which a check waits up to 2 ms.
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
        self.check_n(key, 1).await
    }

    /// Takes `cost` permits for `key`, or none if it has fewer.
    ///
    /// A cost of 0 takes nothing, and reports how many permits remain.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::temporary()?;
    /// # let hub = devts_nodes::HubHandle::from(process.join(devts_nodes::Hub::default()).await?);
    /// let pages = hub.rate_limiter("pages", 1000, std::time::Duration::from_secs(86_400));
    /// assert!(pages.check_n("ada", 600).await?.is_allowed());
    /// assert!(!pages.check_n("ada", 600).await?.is_allowed());
    /// assert!(pages.check_n("ada", 400).await?.is_allowed());
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`HubError::CostExceedsLimit`] if `cost` is above the limit, and the errors of
    /// [`check`](RateLimiter::check).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the check may still use its permits.
    pub async fn check_n(&self, key: impl AsRef<[u8]>, cost: u32) -> Result<Decision, HubError> {
        let bucket = self.bucket_for_cost(key.as_ref(), cost)?;
        self.apply(bucket, Operation::Take(cost)).await
    }

    /// Returns `permits` that an allowed check has taken. A bucket never holds more than its limit.
    ///
    /// To count only failures, check before the attempt and refund after a success. Attempts that run in
    /// parallel then cannot exceed the limit, as they could if a failure were counted afterwards.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts_nodes::{HubError, rate_limit::RateLimiter};
    /// # async fn verify(_: &str, _: &str) -> bool { true }
    /// async fn log_in(failures: &RateLimiter, user: &str, password: &str) -> Result<bool, HubError> {
    ///     if !failures.check(user).await?.is_allowed() || !verify(user, password).await {
    ///         return Ok(false);
    ///     }
    ///     failures.refund(user, 1).await?;
    ///     Ok(true)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`check`](RateLimiter::check). After [`HubError::Unavailable`] the permits may have been
    /// returned, so a retry could return them twice.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the permits may still be returned.
    pub async fn refund(&self, key: impl AsRef<[u8]>, permits: u32) -> Result<(), HubError> {
        let bucket = self.bucket(key.as_ref())?;
        self.apply(bucket, Operation::Refund(permits)).await.map(drop)
    }

    /// Refills the bucket of `key`, for example when an administrator unlocks an account.
    ///
    /// After a login, reset only a key that belongs to that user. For an address, use
    /// [`refund`](RateLimiter::refund), or an attacker could clear it by logging in to an account of their
    /// own.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::temporary()?;
    /// # let hub = devts_nodes::HubHandle::from(process.join(devts_nodes::Hub::default()).await?);
    /// let logins = hub.rate_limiter("login", 1, std::time::Duration::from_secs(3600));
    /// assert!(logins.check("ada").await?.is_allowed());
    /// logins.reset("ada").await?;
    /// assert!(logins.check("ada").await?.is_allowed());
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`check`](RateLimiter::check).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the key may still be reset.
    pub async fn reset(&self, key: impl AsRef<[u8]>) -> Result<(), HubError> {
        self.refund(key, u32::MAX).await
    }

    fn bucket(&self, key: &[u8]) -> Result<Check, HubError> {
        check_len("name of the rate limiter", &self.name, NAME_MAX)?;
        if self.limit == 0 || self.period.is_zero() || self.period > MAX_PERIOD {
            return Err(HubError::InvalidRate);
        }
        check_len("key", key, NAME_MAX)?;
        Ok(Check {
            limiter: self.name.clone(),
            limit: self.limit,
            period: self.period,
            key: Bytes::from(key),
        })
    }

    fn bucket_for_cost(&self, key: &[u8], cost: u32) -> Result<Check, HubError> {
        let bucket = self.bucket(key)?;
        if cost > self.limit {
            return Err(HubError::CostExceedsLimit { cost, limit: self.limit });
        }
        Ok(bucket)
    }

    async fn apply(&self, bucket: Check, operation: Operation) -> Result<Decision, HubError> {
        let error = match self.send(bucket, operation).await {
            Ok(Verdict::Allowed { remaining }) => return Ok(Decision::Allowed { remaining }),
            Ok(Verdict::Denied { retry_after }) => return Ok(Decision::Denied { retry_after }),
            Err(RequestError::Stopped) => return Err(HubError::Turn(TurnError::Stopped)),
            Ok(Verdict::TooManyKeys) => HubError::TooManyKeys,
            Err(error) => HubError::Unavailable(error),
        };
        self.warn("rate limit", &error);
        Err(error)
    }

    /// A caller that lets requests pass after an error would otherwise run without a limit, unnoticed.
    pub(super) fn warn(&self, kind: &str, error: impl Display) {
        warn_throttled(&self.cluster, "devts::hub", kind, format_args!("{:?}: {error}", self.name));
    }

    /// Returns the kind of the hubs that own the keys.
    fn kind(&self) -> &str {
        // A guest has no name, and owns no keys.
        Some(self.cluster.kind()).filter(|kind| *kind != GUEST).unwrap_or_else(|| Hub::kind())
    }

    #[inline(never)]
    fn send(&self, bucket: Check, operation: Operation) -> ErasedFuture<'_, Result<Verdict, RequestError>> {
        let kind = self.kind();
        ErasedFuture::new(async move {
            Shared::of(&self.cluster)
                .shortcut
                .apply(&self.cluster, kind, (bucket, operation), self.timeout)
                .await
        })
    }
}
