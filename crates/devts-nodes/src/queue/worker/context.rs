//! What the tasks of one worker share: its queue, its settings, its attempts and the request to stop.

use super::policy::Policy;
use super::running::Running;
use super::threads::Threads;
use crate::queue::logging;
use crate::queue::machine::Queues;
use devts::Cluster;
use devts_store::__private::attempt::first;
use devts_store::StoreHandle;
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::fmt::Display;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) struct Context {
    pub(super) store: StoreHandle<Queues>,
    pub(super) queue: String,
    pub(super) policy: Policy,
    /// Receives the request of `Workers::stop`. It is closed without one if the handle is dropped.
    pub(super) stop: Shared<oneshot::Receiver<()>>,
    pub(super) running: Running,
    /// When this worker's current [probe](super::postpone) of a rate limit is due, by the monotonic clock.
    pub(super) probe_due: Mutex<Duration>,
    pub(super) threads: Arc<Threads>,
}

impl Context {
    pub(super) fn node(&self) -> &Cluster {
        self.store.node()
    }

    /// Waits until this worker should take no more jobs. The grace period of the running ones starts then.
    pub(super) async fn draining(&self) {
        first(self.stopped_by_handle(), self.node().draining()).await;
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining().now_or_never().is_some()
    }

    /// Waits until a stop of this worker or its node is waiting for the worker. While the process still
    /// serves its last requests, the worker can keep trying to report its outcomes.
    pub(super) async fn stop_requested(&self) {
        first(self.stopped_by_handle(), self.node().stop_requested()).await;
    }

    pub(super) fn is_stop_requested(&self) -> bool {
        self.stop_requested().now_or_never().is_some()
    }

    async fn stopped_by_handle(&self) {
        if self.stop.clone().await.is_err() {
            pending::<()>().await;
        }
    }

    /// Logs a warning about this queue, throttled separately for each `topic`.
    pub(super) fn warn(&self, topic: &str, text: impl Display) {
        logging::warn(self.node(), module_path!(), &self.queue, topic, text);
    }
}
