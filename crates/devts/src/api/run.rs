//! Stops several nodes in order, and runs nodes that have no `Process` until it is time to shut down.

use crate::api::cluster::Cluster;
use crate::api::handle::{NodeHandle, StopError, failure};
use crate::error::{Error, Result};
use crate::node_core::grace::Phase;
use crate::node_core::stop_deadline;
use crate::sync::erased::ErasedFuture;
use futures_util::future::{Either, select, select_all};
use std::error::Error as StdError;
use std::pin::pin;

impl<N> NodeHandle<N> {
    /// Use [`Process::run_until`](crate::Process::run_until) instead. This is [`run_until`] for one node.
    ///
    /// # Errors
    ///
    /// See [`run_until`].
    #[doc(hidden)]
    pub async fn run_until(&self, future: impl Future) -> Result {
        run_until(future, [&**self]).await
    }

    /// Use [`Process::run_until`](crate::Process::run_until) instead. This is [`try_run_until`] for one node.
    ///
    /// # Errors
    ///
    /// See [`try_run_until`].
    #[doc(hidden)]
    pub async fn try_run_until<T, E>(
        &self,
        future: impl IntoFuture<Output = std::result::Result<T, E>>,
    ) -> Result
    where
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        try_run_until(future, [self]).await
    }
}

/// Use [`Process::run_until`](crate::Process::run_until) instead.
///
/// Runs nodes that have no `Process` until the future completes or one of them stops by itself, then stops
/// them all.
///
/// The nodes first wait together for their [stop guards](Cluster::delay_stop), so work that is still running
/// can use any of them. Then they stop in the given order: list a node before the nodes that it uses.
///
/// The future's output is discarded. If it is a `Result`, for example from a server, use [`try_run_until`].
///
/// # Examples
///
/// ```
/// # use devts::{Node, Result};
/// # struct Stock;
/// # #[devts::node("stock")] impl Node for Stock {}
/// # struct Shop;
/// # #[devts::node("shop")] impl Node for Shop {}
/// # fn main() -> Result { devts::block_on(async {
/// let stock = devts::join((), Stock).await?;
/// let shop = devts::join(stock.address(), Shop).must_join().await?;
/// let soon = std::future::ready(()); // usually `devts::ctrl_c()`
/// devts::run_until(soon, [&shop, &stock]).await?;
/// # Ok(()) }) }
/// ```
///
/// # Errors
///
/// Returns the error of the first node in the list that failed or did not stop cleanly. See
/// [`NodeHandle::stop`].
///
/// # Cancel safety
///
/// If the returned future is dropped while it waits for `future`, the nodes keep running. If it is dropped
/// during the shutdown, nodes that have not been stopped yet keep running.
#[doc(hidden)]
pub async fn run_until<const COUNT: usize>(future: impl Future, nodes: [&Cluster; COUNT]) -> Result {
    const { assert!(COUNT > 0, "there is no node to run") };
    output_unless_stopped(future, &nodes).await;
    Ok(stop_all(&nodes).await?)
}

/// Use [`Process::run_until`](crate::Process::run_until) instead.
///
/// Like [`run_until`], for a future that can fail, such as a server.
///
/// ```
/// # struct Shop;
/// # #[devts::node("shop")] impl devts::Node for Shop {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// let shop = devts::join((), Shop).await?;
/// let server = async { Err::<(), _>(std::io::Error::other("port 8080 is in use")) };
/// let error = devts::try_run_until(server, [&shop]).await.unwrap_err();
/// assert_eq!(error.to_string(), "port 8080 is in use");
/// # Ok(()) }) }
/// ```
///
/// # Errors
///
/// Once all nodes have stopped, returns the future's error, unless a node had failed before. Otherwise
/// returns the error of the first node that failed or did not stop cleanly.
///
/// # Cancel safety
///
/// See [`run_until`].
#[doc(hidden)]
pub async fn try_run_until<T, E, const COUNT: usize>(
    future: impl IntoFuture<Output = std::result::Result<T, E>>,
    nodes: [&Cluster; COUNT],
) -> Result
where
    E: Into<Box<dyn StdError + Send + Sync>>,
{
    const { assert!(COUNT > 0, "there is no node to run") };
    let served = output_unless_stopped(future.into_future(), &nodes)
        .await
        .map_or(Ok(()), |output| output.map(drop).map_err(Error::from_boxed));
    let earlier_failure = nodes.iter().find_map(|node| failure(&node.core));
    conclude(earlier_failure, served, stop_all(&nodes).await.map_err(Error::from))
}

/// Returns the first error of a run. If a node had failed when the server returned, the server has usually
/// just got "stopped" from it, and only the node knows the cause.
pub(crate) fn conclude(earlier_failure: Option<StopError>, served: Result, stopped: Result) -> Result {
    let Some(failure) = earlier_failure else { return served.and(stopped) };
    if let Err(error) = served {
        log::warn!(target: "devts", "the server has failed after a node did: {}", error.line());
    }
    Err(failure.into())
}

/// Returns the future's output, or `None` if one of the nodes stops first.
async fn output_unless_stopped<F: Future>(future: F, nodes: &[&Cluster]) -> Option<F::Output> {
    match select(any_stops(nodes), pin!(future)).await {
        Either::Left(_) => None,
        Either::Right((output, _)) => Some(output),
    }
}

#[inline(never)]
fn any_stops<'a>(nodes: &[&'a Cluster]) -> ErasedFuture<'a, ()> {
    let ends = select_all(nodes.iter().map(|node| Box::pin(node.core.wait_for_end())));
    ErasedFuture::new(async move { _ = ends.await })
}

/// Waits for the stop guards of all nodes, then stops the nodes in the given order.
#[inline(never)]
pub(crate) fn stop_all<'a>(nodes: &'a [&Cluster]) -> ErasedFuture<'a, std::result::Result<(), StopError>> {
    ErasedFuture::new(async move {
        let enter = |phase| nodes.iter().for_each(|node| node.core.enter_phase(phase));
        enter(Phase::Requested);
        for node in nodes {
            node.core.wait_for_own_guards().await;
        }
        enter(Phase::Standby);
        for node in nodes {
            node.core.wait_for_stop_guards().await;
        }
        enter(Phase::Over);
        leave_in_order(nodes).await
    })
}

/// Makes the nodes leave one after another, each within its share of the time until the deadline. Then waits
/// until all have stopped.
///
/// A node that has left needs no other node, so the next one does not wait while it closes its streams. On a
/// busy host, or with a peer that does not respond, closing takes longer than leaving.
async fn leave_in_order(nodes: &[&Cluster]) -> std::result::Result<(), StopError> {
    let mut remaining = nodes.iter().map(|node| node.core.until_stop_deadline()).max().unwrap_or_default();
    let stop = async |node: &Cluster| NodeHandle::<()>::new(node.core.clone()).stop().await;
    let mut is_in_turn = false;
    for (node, later) in nodes.iter().zip((0..nodes.len()).rev()) {
        let share = stop_deadline::share(remaining, later);
        node.core.set_time_to_leave(share);
        let started = node.core.runtime.now();
        let stopped = pin!(stop(node));
        let left = pin!(node.core.wait_until_left());
        is_in_turn |= matches!(select(stopped, left).await, Either::Left((Err(StopError::InTurn), _)));
        // The extra time for a large state or a raised timeout is not taken from the later nodes.
        if !stop_deadline::is_raised(node.core.config.stop_timeout) {
            let took = node.core.runtime.now().saturating_sub(started);
            remaining -= share.min(took.saturating_sub(node.core.extra_time_to_leave()));
        }
    }
    if is_in_turn {
        return Err(StopError::InTurn); // the node is waiting for this turn to end
    }
    let mut result = Ok(());
    for node in nodes {
        result = result.and(stop(node).await);
    }
    result
}
