//! `Retry`: the error with which a handler decides whether and when its job runs again.

use std::error::Error;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// An error that decides whether and when a job runs again, instead of the queue's backoff.
///
/// ```no_run
/// use devts_nodes::queue::{Queue, Retry};
/// use std::time::Duration;
///
/// # async fn post(url: &str) -> std::io::Result<u16> { Ok(200) }
/// # fn example(webhooks: Queue<String>) {
/// webhooks.workers(4, async |url| -> devts::Result {
///     match post(&url).await? {
///         200..300 => Ok(()),
///         410 => Err(Retry::never("the endpoint is gone").into()),
///         429 => Err(Retry::after(Duration::from_secs(60)).into()),
///         status => Err(devts::Error::msg(format!("the endpoint responded with {status}"))),
///     }
/// });
/// # }
/// ```
///
/// It takes effect anywhere in the chain of [sources](Error::source) of the handler's error, so it can pass
/// through `?`, through the context of a [`devts::Error`], and through error types of your own. If the
/// chain has several, the outermost one counts.
#[derive(Debug)]
#[must_use = "a `Retry` has no effect unless the handler returns it"]
pub struct Retry(Decision);

/// The source of a [`Retry`].
///
/// Wrappers such as a boxed error, an `io::Error` and a transparent error hide the type of the
/// error that they hold, but pass on its source. So the decision is recognized one step down the chain.
#[derive(Debug)]
pub(super) enum Decision {
    Later(When),
    Never(Box<dyn Error + Send + Sync>),
}

/// When a postponed job is to run again.
#[derive(Clone, Copy, Debug)]
pub enum When {
    After(Duration),
    /// Since the Unix epoch.
    At(Duration),
}

impl Retry {
    /// Postpones the job: it runs again after `delay`, and this run does not count as an attempt.
    ///
    /// The job never runs early, and normally waits for at least one second. When many jobs are postponed
    /// repeatedly and complete only a few at a time, as behind a rate limit, one of them returns after its
    /// delay, and the others are spread over a longer time.
    ///
    /// A delay of more than 365 days is taken for a mistake, and counts as an ordinary failure. So does any
    /// postponement of a [scheduled run](crate::Schedule).
    pub fn after(delay: Duration) -> Retry {
        Retry(Decision::Later(When::After(delay)))
    }

    /// Like [`Retry::after`], until a point in time. A time in the past counts as no delay.
    ///
    /// The time is compared with the [time of the store](crate::StoreHandle::time).
    ///
    /// ```
    /// use devts_store::Retry;
    /// use std::time::{Duration, UNIX_EPOCH};
    ///
    /// fn quota_exhausted(reset: u64) -> Retry {
    ///     Retry::at(UNIX_EPOCH + Duration::from_secs(reset))
    /// }
    /// ```
    #[expect(clippy::disallowed_types, reason = "the caller supplies the time, and no clock is read")]
    pub fn at(time: impl Into<std::time::SystemTime>) -> Retry {
        Retry(Decision::Later(When::At(time.into().duration_since(UNIX_EPOCH).unwrap_or_default())))
    }

    /// Fails the job for good: it becomes a dead letter now, with `reason` as its error. A
    /// [scheduled run](crate::Schedule) fails without using its retries.
    ///
    /// `reason` is a string or any error.
    ///
    /// ```
    /// use devts_store::Retry;
    ///
    /// fn order_number(text: &str) -> devts::Result<u64> {
    ///     Ok(text.parse::<u64>().map_err(Retry::never)?)
    /// }
    /// ```
    pub fn never(reason: impl Into<Box<dyn Error + Send + Sync>>) -> Retry {
        Retry(Decision::Never(reason.into()))
    }
}

impl fmt::Display for Retry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Decision::Later(_) => "not now",
            Decision::Never(_) => "permanent failure",
        })
    }
}

impl Error for Retry {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::Later(When::After(delay)) => write!(f, "retry after {delay:?}"),
            Decision::Later(When::At(time)) => write!(f, "retry at Unix time {}", time.as_secs()),
            Decision::Never(reason) => reason.fmt(f),
        }
    }
}

impl Error for Decision {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Decision::Later(_) => None,
            Decision::Never(reason) => reason.source(),
        }
    }
}
