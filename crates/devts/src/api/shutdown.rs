//! Lets application code delay a requested stop, or stop the node with an error.

use crate::api::cluster::Cluster;
use crate::node_core::grace::{Phase, Purpose};
use crate::node_core::{Cause, Core};
use log::Level;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Delays a requested stop of the node until this guard is dropped. Created by [`Cluster::start_work`] or
/// [`Cluster::delay_stop`].
#[must_use = "the guard delays the stop only while it is alive"]
pub struct StopGuard {
    core: Arc<Core>,
    id: u64,
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.core.remove_stop_guard(self.id);
    }
}

impl fmt::Debug for StopGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StopGuard").field("node", &self.core.node).finish_non_exhaustive()
    }
}

/// # Stopping
///
/// [`Process::run_until`](crate::Process::run_until) stops the nodes, so most programs need none of these
/// methods. They let the tasks of a node take part in that stop, which has three phases:
///
/// | Phase | Starts | Wait for it, or check it | Guards for work that should finish |
/// |---|---|---|---|
/// | Draining | At the stop signal | [`draining`](Cluster::draining), [`is_draining`](Cluster::is_draining) | [`start_work`](Cluster::start_work) returns `None` |
/// | Requested | When the server has exited | [`stop_requested`](Cluster::stop_requested) | [`delay_stop`](Cluster::delay_stop) returns `None` |
/// | Stopping | When all guards are dropped or have expired | [`is_stopping`](Cluster::is_stopping) | |
impl Cluster {
    /// Makes a requested stop wait for the returned guard, for at most `grace` after the request.
    ///
    /// In the meantime the node works normally: it handles events, responds to requests and runs its tasks.
    /// Use this for work that should finish before a deployment replaces the process, such as the follow-up
    /// of a request. For work that another instance can take instead, use
    /// [`start_work`](Cluster::start_work).
    ///
    /// Guards are ignored when the node fails, and so are guards created by the task that requests the stop.
    ///
    /// Returns `None` if a stop has already been requested, in which case new work should not start.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # struct Mailer;
    /// # #[devts::node("mailer")] impl devts::Node for Mailer {}
    /// # async fn send_batch() {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Mailer).await?;
    /// if let Some(guard) = node.delay_stop(Duration::from_secs(20)) {
    ///     node.spawn(async move {
    ///         send_batch().await;
    ///         drop(guard);
    ///     });
    /// }
    /// node.stop().await?; // returns after the batch has been sent
    /// # Ok(()) }) }
    /// ```
    pub fn delay_stop(&self, grace: Duration) -> Option<StopGuard> {
        self.stop_guard(Purpose::Stop, grace)
    }

    /// Like [`delay_stop`](Cluster::delay_stop), for background work that should not start after the stop
    /// signal.
    ///
    /// Returns `None` once the node is [draining](Cluster::draining), and `grace` counts from that moment.
    /// The work therefore overlaps with the last requests of the process, instead of adding to their time.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn send_next_batch() {}
    /// async fn send_batches(node: &devts::Cluster) {
    ///     while let Some(_guard) = node.start_work(Duration::from_secs(20)) {
    ///         send_next_batch().await;
    ///     }
    /// }
    /// ```
    pub fn start_work(&self, grace: Duration) -> Option<StopGuard> {
        self.stop_guard(Purpose::Work, grace)
    }

    pub(crate) fn stop_guard(&self, purpose: Purpose, grace: Duration) -> Option<StopGuard> {
        let id = self.core.add_stop_guard(purpose, grace)?;
        Some(StopGuard { core: self.core.clone(), id })
    }

    /// Waits until the node should take no new work, because its process has received a stop signal or has
    /// been [drained](crate::Process::drain).
    ///
    /// The node keeps running while the process serves its last requests. This future completes no later than
    /// [`stop_requested`](Cluster::stop_requested), and so also for a node without a process.
    ///
    /// ```
    /// # struct Mailer;
    /// # #[devts::node("mailer")] impl devts::Node for Mailer {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::new(());
    /// let node = process.join(Mailer).await?;
    /// process.drain();
    /// node.draining().await;
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn draining(&self) {
        self.core.wait_for_phase(Phase::Draining).await;
    }

    /// Returns whether [`draining`](Cluster::draining) would complete now.
    pub fn is_draining(&self) -> bool {
        self.core.has_reached(Phase::Draining)
    }

    /// Waits until a stop has been requested or the node has failed.
    ///
    /// A task of the node is aborted when the node stops. To act on the request, hold a guard from
    /// [`delay_stop`](Cluster::delay_stop) while waiting.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn stop_requested(&self) {
        self.core.wait_for_phase(Phase::Requested).await;
    }

    /// Waits until the server of the process, if any, gets its shutdown signal. Only for `devts-nodes`.
    #[doc(hidden)]
    pub async fn server_signalled(&self) {
        self.core.server_signalled.wait().await;
    }

    /// Returns whether the node has begun to stop, or is about to because its process is stopping.
    ///
    /// Unlike [`stop_requested`](Cluster::stop_requested), this stays `false` while stop guards delay the
    /// stop. It becomes `true` before any node of the process stops, so background work can check it to avoid
    /// using a node that is gone.
    pub fn is_stopping(&self) -> bool {
        self.core.has_reached(Phase::Over)
    }

    /// Logs the error and stops the node once it has handled its queued messages, without waiting for stop
    /// guards.
    ///
    /// [`stop`](crate::NodeHandle::stop), [`stopped`](crate::NodeHandle::stopped) and
    /// [`run_until`](crate::Process::run_until) then return
    /// [`StopError::Failed`](crate::errors::StopError::Failed). A `main` that returns this error exits with a
    /// non-zero code, so that a supervisor sees the failure.
    ///
    /// ```
    /// # struct Sensor;
    /// # #[devts::node("sensor")] impl devts::Node for Sensor {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Sensor).await?;
    /// node.with(|_, cx| cx.stop_with_error("the device was unplugged")).await?;
    /// assert!(node.stopped().await.unwrap_err().to_string().contains("unplugged"));
    /// # Ok(()) }) }
    /// ```
    pub fn stop_with_error(&self, error: impl fmt::Display) {
        // Ignore the call during journal replay: it already stopped the process that first handled this
        // event.
        if self.core.is_replay() && self.core.in_turn() {
            return;
        }
        let text = format!("{error:#}");
        self.core.log_line(Level::Error, module_path!(), format_args!("is stopping after an error: {text}"));
        self.core.stop(Cause::Failed(text.clone()));
        self.core.set_stop_error(Cause::Failed(text)); // a requested stop may already be in progress
    }
}
