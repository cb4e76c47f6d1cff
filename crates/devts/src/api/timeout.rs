//! A timeout for any future, on the clock of the node's runtime.

use crate::api::cluster::Cluster;
use futures_util::future::{Either, select};
use std::fmt;
use std::pin::pin;
use std::time::Duration;

/// # Timeouts
impl Cluster {
    /// Runs a future for at most `limit`, counted from this call. Code that uses this works unchanged on
    /// tokio, on smol and in the simulator.
    ///
    /// The future is polled before the timer, so one that is ready succeeds even with a limit of zero.
    ///
    /// # Errors
    ///
    /// Returns [`TimedOut`] if the limit expires first. The future is then dropped.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// assert_eq!(node.with_timeout(Duration::ZERO, async { 7 }).await?, 7);
    /// assert!(node.with_timeout(Duration::from_millis(1), std::future::pending::<()>()).await.is_err());
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn with_timeout<F: IntoFuture>(
        &self,
        limit: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, TimedOut>> + use<F> {
        let timer = self.core.runtime.sleep(limit);
        let future = future.into_future();
        async move {
            match select(pin!(future), timer).await {
                Either::Left((output, _)) => Ok(output),
                Either::Right(_) => Err(TimedOut { limit }),
            }
        }
    }
}

/// The error of [`Cluster::with_timeout`]: the future did not complete in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimedOut {
    /// The limit that has expired.
    pub limit: Duration,
}

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "timed out after {:?}", self.limit)
    }
}

impl std::error::Error for TimedOut {}
