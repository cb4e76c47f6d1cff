//! The main task of a process, and its graceful shutdown.

use super::stop_order::stop_all;
use super::{Process, systemd};
use crate::api::cluster::Cluster;
use crate::api::handle::{StopError, failure};
use crate::error::{self, Error, Result};
use crate::node_core::Core;
use crate::node_core::grace::Phase;
use crate::runtimes::{deadline_is_near, is_deadline_near, program_is_stopping};
use crate::sync::erased::ErasedFuture;
use crate::sync::lock;
use crate::sync::oneshot::oneshot;
use devts_proto::claim::GUEST;
use futures_util::FutureExt;
use futures_util::future::{Either, join, select, select_all};
use log::Level;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a server gets to finish its requests after [`Process::shutdown_signal`].
pub(super) const LAST_REQUESTS: Duration = Duration::from_secs(5);
/// The same when the operating system is about to end the process. The nodes need the rest of its 5 s.
pub(super) const LAST_REQUESTS_IN_A_HURRY: Duration = Duration::from_secs(2);
/// A server that has not exited this long after its signal may be sending subscriptions as responses.
const ORDINARY_REQUESTS: Duration = Duration::from_secs(2);

/// The output of a future for [`Process::run_until`]: `()`, or a `Result` whose error converts to a boxed
/// error.
#[diagnostic::on_unimplemented(
    message = "the server of `run_until` must return `()` or a `Result`, not `{Self}`",
    note = "an endless `loop` needs a return type: move it into `async fn serve(..) -> devts::Result`, and pass \
            `serve(..)`"
)]
pub trait Outcome {
    /// Converts the output to the result of `run_until`.
    ///
    /// # Errors
    ///
    /// Returns the error that the output contains.
    fn into_result(self) -> Result;
}

impl Outcome for () {
    fn into_result(self) -> Result {
        Ok(())
    }
}

impl<T, E: Into<error::Boxed> + 'static> Outcome for std::result::Result<T, E> {
    fn into_result(self) -> Result {
        self.map(drop).map_err(error::erase)
    }
}

/// Returns the first error of a run. If a node had failed when the server returned, the server has usually
/// just got "stopped" from it, and only the node knows the cause.
fn conclude(earlier_failure: Option<StopError>, served: Result, stopped: Result) -> Result {
    let Some(failure) = earlier_failure else { return served.and(stopped) };
    if let Err(error) = served {
        log::warn!(target: "devts", "the server has failed after a node did: {}", error::line(error.as_ref()));
    }
    Err(failure.into())
}

/// # Running and stopping
impl Process {
    /// Runs `server` until it completes or a node stops, then [stops](Process::stop) all nodes.
    ///
    /// In a process created by [`Process::from_env`], ctrl-c and `SIGTERM` [drain](Process::drain) the
    /// process: it takes no new background work, but the nodes and `server` keep running until `server`
    /// completes or the [drain timeout](Process::with_drain_timeout) expires. This lets a load balancer move
    /// traffic away. A second signal exits immediately. On Windows, a closed console or a shutdown leaves
    /// only about 5 s, so it skips the drain timeout, and requests get 2 s.
    ///
    /// To finish the requests that are in flight by then, give the server [`Process::shutdown_signal`].
    /// It then gets another 5 s, after which its future is dropped.
    ///
    /// Put an accept loop into a function such as `async fn serve(..) -> devts::Result`. In an `async` block,
    /// an endless `loop` has no usable return type.
    ///
    /// Under systemd, this sends `READY=1` as soon as the process [can serve](Process::can_serve). If that
    /// takes longer than 40 s, or the program never calls this method, `READY=1` is sent anyway, so that the
    /// process does not block the machine's startup.
    ///
    /// ```
    /// # struct Shop;
    /// # #[devts::node("shop")] impl devts::Node for Shop {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::new(());
    /// process.join(Shop).await?;
    /// let server = async { Err::<(), _>(std::io::Error::other("port 8080 is in use")) };
    /// let error = process.run_until(server).await.unwrap_err();
    /// assert_eq!(error.to_string(), "port 8080 is in use");
    /// # Ok(()) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Once all nodes have stopped, returns the error of whichever has failed first: `server` or a node. So a
    /// server that only notices a failed node does not hide the cause. Fails immediately if no node is
    /// running.
    ///
    /// If a node of a process from [`Process::from_env`] [stops with an error](Cluster::stop_with_error)
    /// before this call, and the program has no logger, that error is printed to stderr.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `server` and leaves the remaining nodes running. Call [`Process::stop`] to
    /// stop them.
    ///
    /// # The time that a stop needs
    ///
    /// All steps and nodes share one deadline, and each step can use the time that the earlier ones have
    /// left:
    ///
    /// | Step | Ends at the latest | By default, after the signal |
    /// |---|---|---|
    /// | Requests | After the drain timeout, plus 5 s | 10 s |
    /// | Jobs, scheduled runs and stop guards | After the longest grace period, plus 2 s | 22 s |
    /// | Handing over votes and rate limits | 4 s before the deadline | 25 s |
    /// | Leaving the cluster | At the deadline | 29 s |
    ///
    /// If one of the first two steps may take more than 22 s, the deadline moves with it. A raised
    /// `stop_timeout`, and its extra time for writing a large state, come on top.
    ///
    /// A store that keeps its quorum without this instance waits only 12 s for the vote to move. A leader in
    /// the middle of a change of voters gets the full time.
    ///
    /// For longer requests, raise the drain timeout, and give the server [`ctrl_c`](crate::ctrl_c) as its
    /// shutdown signal. It then refuses new connections immediately, and has the whole drain timeout for its
    /// last requests.
    pub async fn run_until(&self, server: impl IntoFuture<Output: Outcome>) -> Result {
        let nodes = self.nodes();
        if self.0.early_signal.is_set() {
            if let Some(first) = nodes.first() {
                first.log_line(Level::Info, "devts", "received a stop signal while starting");
            }
            return self.stop().await;
        }
        let Some(first) = nodes.first() else {
            return Err(Error::msg("the process has no running node: await `process.join(..)` first"));
        };
        nodes.iter().for_each(|node| node.set_unattended(false));
        let served = match select(self.until_stop_is_due(first), pin!(server.into_future())).await {
            Either::Left(_) => Ok(()),
            Either::Right((output, _)) => output.into_result(),
        };
        let earlier_failure =
            self.nodes().iter().filter(|node| node.kind != GUEST).find_map(|node| failure(node));
        conclude(earlier_failure, served, self.stop().await)
    }

    /// Completes when a node has stopped, or when the server's time to drain has expired after a stop signal.
    #[inline(never)]
    fn until_stop_is_due<'a>(&'a self, first: &'a Core) -> ErasedFuture<'a, ()> {
        ErasedFuture::new(async move {
            select(self.any_node_stops(), pin!(self.until_drained(first))).await;
        })
    }

    /// Starts a graceful stop, as ctrl-c or `SIGTERM` does. Use it in tests, or if you handle signals
    /// yourself.
    ///
    /// From now on [`Process::can_serve`] fails, and all nodes are [draining](Cluster::draining): they start
    /// no further jobs, and a store hands its vote to another instance. [`Process::run_until`] stops the
    /// nodes after the drain timeout. Without `run_until`, they run until you call [`Process::stop`].
    ///
    /// ```
    /// # struct Shop;
    /// # #[devts::node("shop")] impl devts::Node for Shop {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::new(()).with_drain_timeout(std::time::Duration::ZERO);
    /// process.join(Shop).await?;
    /// process.drain();
    /// assert!(process.can_serve().is_err());
    /// process.run_until(process.shutdown_signal()).await
    /// # }) }
    /// ```
    pub fn drain(&self) {
        program_is_stopping();
        self.begin_stopping();
        self.0.drain.set();
    }

    /// Returns a future that completes when a server should stop accepting connections.
    ///
    /// That is after ctrl-c or `SIGTERM` and the [drain timeout](Process::with_drain_timeout), or when the
    /// process stops for another reason. After a signal, [`Process::run_until`] then gives the server up to 5
    /// s to finish its requests before it stops the nodes. So that no response stays open for them,
    /// subscriptions to streams end at once. Those to topics and presence end if the server is still running
    /// after 2 s, and no work holds a [stop guard](Cluster::start_work). With axum:
    ///
    /// ```text
    /// let server = axum::serve(listener, app).with_graceful_shutdown(process.shutdown_signal());
    /// process.run_until(server).await
    /// ```
    pub fn shutdown_signal(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.0.shutdown.wait()
    }

    /// Stops all nodes and waits until they have left the cluster. A pending join fails.
    ///
    /// Work that holds a [stop guard](Cluster::delay_stop), such as a running scheduled job, finishes first,
    /// while all nodes are still working. Then the nodes stop in the reverse of the order in which they
    /// joined, so the `stopping` hook of a node can use the nodes that were started before it.
    ///
    /// All steps and nodes share one deadline, 29 s after the stop signal or this call. It is later if you
    /// allow work more than 22 s, raise `Config::stop_timeout`, or have a large state to write.
    ///
    /// # Errors
    ///
    /// Returns the error of a node that failed, after all nodes have stopped. That includes a store that this
    /// stop has left without its quorum.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future can leave some nodes running. Calling this method again stops them.
    pub async fn stop(&self) -> Result {
        program_is_stopping();
        Ok(self.stop_nodes().await?)
    }

    #[inline(never)]
    pub(crate) fn stop_nodes(&self) -> ErasedFuture<'_, std::result::Result<(), StopError>> {
        ErasedFuture::new(async move {
            self.begin_stopping();
            self.0.shutdown.set();
            let nodes: Vec<Cluster> = self.nodes().into_iter().rev().map(|core| Cluster { core }).collect();
            join(self.0.unjoined.stop(), stop_all(&nodes.iter().collect::<Vec<_>>())).await.1
        })
    }

    pub(super) fn begin_stopping(&self) {
        let mut state = lock(&self.0.state);
        let notify = !std::mem::replace(&mut state.is_stopping, true) && state.settings.is_supervised;
        let serving = state.settings.drain_timeout.saturating_add(LAST_REQUESTS);
        drop(state);
        if notify {
            systemd::notify_stopping();
        }
        let nodes = self.nodes();
        let time_to_finish =
            nodes.iter().filter_map(|node| node.time_to_finish(serving)).fold(serving, Duration::max);
        for node in nodes {
            node.set_process_time_to_finish(time_to_finish);
            node.enter_phase(Phase::Draining);
        }
    }

    /// Completes when a node has stopped, including one that joins after this call. Guests do not count,
    /// because they come and go with the clients that use them.
    #[inline(never)]
    pub(crate) fn any_node_stops(&self) -> ErasedFuture<'_, ()> {
        ErasedFuture::new(async move {
            let mut watched = Vec::new();
            loop {
                // Subscribe before reading the list, so that no join is missed in between.
                let (sender, joined) = oneshot();
                lock(&self.0.state).on_join.push(sender);
                let nodes = self.nodes();
                if nodes.is_empty() && watched.is_empty() {
                    return;
                }
                for node in nodes.into_iter().filter(|node| node.kind != GUEST) {
                    if !watched.iter().any(|known| Arc::ptr_eq(known, &node)) {
                        watched.push(node);
                    }
                }
                if watched.is_empty() {
                    joined.await;
                    continue;
                }
                let stops = select_all(watched.iter().map(|node| Box::pin(node.wait_for_end())));
                if let Either::Left(_) = select(stops, joined).await {
                    return;
                }
            }
        })
    }

    /// Reports readiness, waits for a signal or a call to [`Process::drain`], and then for the last requests.
    async fn until_drained(&self, first: &Core) {
        let report_readiness = pin!(async {
            self.report_readiness(first).await;
            pending::<()>().await;
        });
        select(select(pin!(self.stop_signal()), pin!(self.0.drain.wait())), report_readiness).await;
        self.drain();
        let timeout = lock(&self.0.state).settings.drain_timeout;
        let text = format!("received a stop signal: serving for up to {timeout:?} more before shutting down");
        first.log_line(Level::Info, "devts", text);
        select(first.runtime.sleep(timeout), pin!(deadline_is_near())).await;
        if self.0.shutdown.set() {
            let close = pin!(self.close_subscriptions(first).then(|()| pending::<()>()));
            let time = if is_deadline_near() { LAST_REQUESTS_IN_A_HURRY } else { LAST_REQUESTS };
            select(pin!(first.runtime.sleep(time)), close).await;
            let text = format!("stopping although the server has not finished its requests within {time:?}");
            first.log_line(Level::Warn, "devts", text);
        }
    }

    /// Ends the subscriptions that may keep the server running. Requests and jobs may be waiting for a
    /// message too, so they finish first.
    async fn close_subscriptions(&self, first: &Core) {
        let nodes = self.nodes();
        nodes.iter().for_each(|node| _ = node.server_signalled.set());
        first.runtime.sleep(ORDINARY_REQUESTS).await;
        for node in &nodes {
            node.wait_for_own_guards().await;
        }
        nodes.iter().for_each(|node| _ = node.subscriptions_closed.set());
    }
}
