//! Workers: the tasks that claim and run the jobs of a queue.

mod claim_loop;
mod context;
mod diagnosis;
mod exchange;
pub(super) mod handler;
mod pacing;
pub(super) mod policy;
mod postpone;
mod retention;
mod round_end;
mod running;
mod streak;
pub(super) mod threads;
mod yielding;

use super::limits::CONCURRENCY;
use super::machine::Queues;
use super::upkeep::LocalWorker;
use claim_loop::ClaimLoop;
use context::Context;
use devts_store::__private::attempt::first;
use devts_store::__private::urgent;
use devts_store::StoreHandle;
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
///
/// # Scaling to zero
///
/// The jobs of a dead worker return to their queue even while no worker is left. An autoscaler can therefore
/// scale the workers to zero, and start one when `devts_job_queue_ready` is above zero. The remaining
/// instances must form a quorum.
///
/// # Warnings
///
/// Each of these warnings names its queue, and an instance logs it at most once an hour for that queue.
///
/// - `no worker has taken its 12 ready jobs`: jobs have been ready for a minute, and none has run. Check the
///   spelling of the queue's name, and that an instance starts workers for it.
/// - `job 7 has been running for`: an attempt takes implausibly long. Set a [timeout](super::Queue::timeout).
///   A generous one also tells devts that long attempts are normal.
/// - `the handler blocks its thread`: an async handler has not yielded for a second. Use
///   [`blocking_workers`](super::Queue::blocking_workers).
/// - `calls of the handler have not returned`: a blocking call has outlasted its attempt. Give the I/O in the
///   handler a timeout of its own. Restart the instance to free the threads.
/// - `is still being postponed`: the same job has been postponed repeatedly for an hour or longer. Fix what
///   it waits for, or delete it.
/// - `was postponed before its`: the handler has returned `Retry::after` after a failed
///   [`push_all`](super::Queue::push_all). Do nothing if the next run should resume that push, and otherwise
///   fix the cause of the failure.
/// - `cannot delete the placeholder job`: the store failed while a job that had called `push_all` was being
///   postponed. The queue counts one job too many for a minute, which needs no action.
/// - `leaves its jobs to other workers`: all recent attempts on this instance have failed, while other
///   workers complete theirs. One of those jobs has since completed elsewhere, or this has lasted for about
///   five minutes. Check what the handler needs from this host. The worker returns by itself.
/// - `stopped renewing its claims`: an instance has crashed, is cut off, or has all its threads blocked. Read
///   the log of that instance.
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
            // A worker whose renewals were refused would lose its jobs, which would then run twice.
            store: urgent(store),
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
