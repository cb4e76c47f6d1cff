//! Workers: the tasks that claim and run the jobs of a queue.

mod claim_loop;
mod context;
mod exchange;
pub(super) mod handler;
mod pacing;
pub(super) mod policy;
mod postpone;
mod retention;
mod round_end;
mod running;
pub(super) mod threads;

use super::limits::CONCURRENCY;
use super::machine::Queues;
use super::upkeep::LocalWorker;
use claim_loop::ClaimLoop;
use context::Context;
use devts_store::StoreHandle;
use devts_store::internal::attempt::first;
use futures_channel::oneshot;
use futures_util::FutureExt;
use handler::Handler;
use policy::Policy;
use running::Running;
use std::sync::{Arc, Mutex};
use threads::Threads;

/// A handle to the workers started by [`Queue::workers`](super::Queue::workers).
///
/// Dropping it has no effect: the workers run until their node stops.
#[derive(Debug)]
pub struct Workers {
    stop: oneshot::Sender<()>,
    /// Closed when the workers have stopped.
    stopped: oneshot::Receiver<()>,
}

impl Workers {
    /// Stops these workers while their node keeps running, and waits until they have stopped.
    ///
    /// They take no further jobs, and running jobs get the [grace period](super::Queue::grace_period) to
    /// finish. A stop signal or a stop of the node does the same, without this call.
    ///
    /// ```no_run
    /// # async fn example(mails: devts_nodes::queue::Queue<String>) {
    /// let workers = mails.workers(4, async |to| println!("sending to {to}"));
    /// workers.stop().await;
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Once the future has been polled, the workers stop even if it is dropped.
    pub async fn stop(self) {
        _ = self.stop.send(());
        _ = self.stopped.await;
    }

    pub(super) fn spawn(
        store: &StoreHandle<Queues>,
        queue: &str,
        policy: Policy,
        concurrency: usize,
        handler: Handler,
        threads: Arc<Threads>,
    ) -> Workers {
        let (stop, stop_request) = oneshot::channel();
        let (alive, stopped) = oneshot::channel();
        let context = Context {
            store: store.clone(),
            queue: queue.into(),
            policy,
            stop: stop_request.shared(),
            running: Running::default(),
            probe_due: Mutex::default(),
            threads,
        };
        if concurrency > CONCURRENCY {
            let text = format!(
                "runs {CONCURRENCY} jobs at a time instead of {concurrency}, which exceeds the limit"
            );
            context.warn("concurrency", text);
        }
        let task = async move {
            work(Arc::new(context), concurrency.min(CONCURRENCY), handler).await;
            drop(alive);
        };
        // The task serves many jobs for as long as the node runs, so it must not join the caller's trace.
        devts::traces::untraced(|| store.node().spawn(task));
        Workers { stop, stopped }
    }
}

async fn work(context: Arc<Context>, concurrency: usize, handler: Handler) {
    // A random id, so that a restarted process does not inherit claims whose loss must be counted.
    let Ok(id) = context.store.node().with(|_, cx| cx.random()).await else { return };
    let _local = LocalWorker::register(context.node(), id);
    let claim_loop = ClaimLoop::new(context.clone(), id, concurrency, handler);
    // `running::watch` relies on being polled after the claim loop.
    first(claim_loop.run(), first(retention::run(&context), running::watch(&context))).await;
}
