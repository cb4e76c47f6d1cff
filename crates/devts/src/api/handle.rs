//! [`NodeHandle`], through which other tasks run closures on a node and stop it.

mod error;

pub use error::{StopError, TurnError};

use crate::api::cluster::Cluster;
use crate::api::context::Context;
use crate::api::turn::BoxTurn;
use crate::api::unaccepted::WaitingCaller;
use crate::node_core::turn::{self, TurnMarker};
use crate::node_core::{Cause, Core};
use crate::queues::mailbox::Item;
use crate::queues::outbox::{HandledOwn, Refused};
use crate::sync::erased::ErasedFuture;
use crate::sync::scope::Scope;
use crate::sync::{lock, oneshot};
use futures_util::FutureExt;
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

/// A closure submitted through a handle, to run with exclusive access to the node. It is queued as an
/// [`Item::Job`].
pub(crate) type Job<N> = Box<dyn for<'a> FnOnce(&'a mut N, &'a mut Context<N>) -> BoxTurn<'a> + Send>;

/// Owns the job of a waiting caller, so that dropping the caller's future also drops a job that has not
/// started.
///
/// The mutex also makes the futures of `with` and `call` `Sync`, which a bare [`Job`] is not.
struct PendingJob<N>(Arc<Mutex<Option<Job<N>>>>);

impl<N> Drop for PendingJob<N> {
    fn drop(&mut self) {
        let turn = lock(&self.0).take();
        drop(turn); // outside of the lock
    }
}

/// A reserved slot in the node's local queue, released on drop.
struct QueueSlot(Arc<Core>);

impl QueueSlot {
    /// Reserves a slot, waiting while the local queue is full.
    async fn take(core: &Arc<Core>) -> std::result::Result<QueueSlot, TurnError> {
        let mut caller = WaitingCaller::new(core);
        let taken = poll_fn(|cx| match core.outbox().call_turn(caller.caller(cx)) {
            Err(Refused::Wait) => Poll::Pending,
            taken => Poll::Ready(taken),
        });
        match taken.await {
            Ok(()) => Ok(QueueSlot(core.clone())),
            Err(Refused::NoData) => Err(TurnError::NoData),
            Err(_) => Err(TurnError::Stopped),
        }
    }
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        let woken = self.0.outbox().release_own(HandledOwn::Call(0));
        woken.wake();
    }
}

/// A handle to a running node, returned by [`Process::join`](crate::Process::join).
///
/// The handle is cheap to clone, and dereferences to the node's [`Cluster`], which has `emit`, `send` and
/// `request`. Dropping the last handle does not stop the node; call [`NodeHandle::stop`] for that.
pub struct NodeHandle<N> {
    cluster: Cluster,
    node: PhantomData<fn(&mut N)>,
}

impl<N> Clone for NodeHandle<N> {
    fn clone(&self) -> NodeHandle<N> {
        NodeHandle { cluster: self.cluster.clone(), node: PhantomData }
    }
}

impl<N> Deref for NodeHandle<N> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl<N> fmt::Debug for NodeHandle<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cluster.fmt(f)
    }
}

impl<N> NodeHandle<N> {
    pub(crate) fn new(core: Arc<Core>) -> NodeHandle<N> {
        NodeHandle { cluster: Cluster { core }, node: PhantomData }
    }

    /// Stops the node gracefully, and waits until all of its tasks have finished.
    ///
    /// The node first waits for its [stop guards](Cluster::delay_stop), if there are any. It then responds to
    /// the requests that it has accepted, handles its queued messages, runs the `stopping` hook, waits for
    /// acknowledgements, and leaves the cluster. These steps are limited to `Config::stop_timeout`, plus one
    /// second for every 8 MiB of state that has to be [persisted](crate::Builder::data).
    ///
    /// Tasks spawned by the node are aborted, except for those that call this method. They continue
    /// afterwards, for example to exit the process. The method can be called repeatedly and from several
    /// tasks.
    ///
    /// # Errors
    ///
    /// Returns a [`StopError`] if the node had already failed, for example after a panic, or if it could not
    /// stop cleanly: `TurnsDropped` if handlers exceeded the timeout, or `Data` if its last changes could not
    /// be persisted. Called from one of the node's own handlers, hooks or closures, this requests the stop
    /// and returns `InTurn`.
    ///
    /// # Cancel safety
    ///
    /// Once the future has been polled, the node stops even if the future is dropped. Use
    /// [`stopped`](NodeHandle::stopped) to wait for it again.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example<N>(node: devts::NodeHandle<N>) -> devts::Result {
    /// if let Err(error) = node.stop().await {
    ///     eprintln!("unclean shutdown: {error}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn stop(&self) -> std::result::Result<(), StopError> {
        stop(&self.cluster.core).await
    }

    /// Waits until the node has stopped, for any reason, without requesting a stop.
    ///
    /// In a task spawned by the node this never returns, because the task is aborted first.
    ///
    /// # Errors
    ///
    /// Returns a [`StopError`] if the node failed or did not stop cleanly. See [`NodeHandle::stop`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn stopped(&self) -> std::result::Result<(), StopError> {
        stopped(&self.cluster.core).await
    }
}

/// See [`NodeHandle::stop`].
async fn stop(core: &Arc<Core>) -> std::result::Result<(), StopError> {
    let turn = turn::on_thread(core);
    if let Some(TurnMarker { task: Some(task), .. }) = turn {
        core.tasks.release(task); // so that the stop does not abort the calling task
    }
    core.request_stop();
    match turn {
        Some(TurnMarker { task: None, .. }) => Err(StopError::InTurn),
        _ => stopped(core).await,
    }
}

/// See [`NodeHandle::stopped`].
#[inline(never)]
fn stopped(core: &Core) -> ErasedFuture<'_, std::result::Result<(), StopError>> {
    ErasedFuture::new(async move { result_of(core.wait_for_end().await) })
}

/// Returns the error of a node that has failed, even if it has not finished stopping.
pub(crate) fn failure(core: &Core) -> Option<StopError> {
    result_of(core.cause()?).err()
}

fn result_of(cause: Cause) -> std::result::Result<(), StopError> {
    match cause {
        Cause::Requested => Ok(()),
        Cause::Failed(text) => Err(StopError::Failed { text }),
        Cause::Panicked(text) => Err(StopError::Panicked { text }),
        Cause::DuplicateId(address) => Err(StopError::DuplicateId { address }),
        Cause::ClockSetBack => Err(StopError::ClockSetBack),
        Cause::Exhausted => Err(StopError::Exhausted),
        Cause::Overdue => Err(StopError::TurnsDropped),
        Cause::Internal(text) => Err(StopError::Internal { text }),
        Cause::HostGone => Err(StopError::HostGone),
        Cause::Data(text) => Err(StopError::Data { text }),
        Cause::Minority { members, expected } => Err(StopError::Minority { members, expected }),
    }
}

impl<N: Send + 'static> NodeHandle<N> {
    /// Queues a job that runs in the current span. If the dispatch task has exited, drops the job and returns
    /// `false`.
    pub(crate) fn push(&self, job: Job<N>) -> bool {
        let scope = Scope::current();
        let job: Job<N> =
            if scope.is_empty() { job } else { Box::new(move |node, cx| scope.instrument(job(node, cx))) };
        self.cluster.core.mailbox.push(Item::Job(Box::new(job)))
    }

    /// Runs a closure with exclusive access to the node's state, and returns the closure's result.
    ///
    /// Use this both to read the state and to change it. With [`Builder::data`](crate::Builder::data), the
    /// call returns once the events emitted so far are persisted. To `.await` inside the closure, use
    /// [`call`](NodeHandle::call).
    ///
    /// A member may leave or fail while the closure waits, and the [`peer`](crate::Node::peer) hook may
    /// report that first. A closure that refers to a member must check that it is still in the view.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::handlers::Events;
    /// # use devts::{Node, Result};
    /// # struct Counter(u64);
    /// # impl Node for Counter { fn kind() -> &'static str { "counter" } fn events(_: &mut Events<Self>) {} }
    /// # fn main() -> Result { devts::block_on(async {
    /// # let node = devts::join((), Counter(1)).await?;
    /// let count = node.with(|counter, _cx| { counter.0 += 1; counter.0 }).await?;
    /// assert_eq!(count, 2);
    /// # Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// * [`TurnError::Stopped`] if the node is stopping. To finish a deferred request during shutdown, use
    ///   [`Context::then`] instead.
    /// * [`TurnError::Panicked`] if the closure panics. The node then stops, unless it uses
    ///   `OnPanic::Continue`.
    /// * [`TurnError::Deadlock`] if called from one of this node's own handlers, hooks or closures.
    /// * [`TurnError::Unacknowledged`] if the closure ran, but the node stopped before it could confirm that
    ///   the events were persisted.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before the closure starts, the closure is dropped and never runs. A closure
    /// that has started always runs to completion, and its result is discarded.
    pub fn with<R, F>(
        &self,
        turn: F,
    ) -> impl Future<Output = std::result::Result<R, TurnError>> + Send + use<N, R, F>
    where
        R: Send + 'static,
        F: FnOnce(&mut N, &mut Context<N>) -> R + Send + 'static, // not async: for a future use `call`
    {
        let returned = Arc::new(Mutex::new(None));
        let value = returned.clone();
        let job: Job<N> = Box::new(move |node, cx| {
            Box::pin(async move {
                let output = turn(node, cx);
                *lock(&value) = Some(output);
            })
        });
        self.run(job, returned)
    }

    /// Like [`with`](NodeHandle::with), but for asynchronous code. No handler, hook or other closure runs
    /// until the future completes.
    ///
    /// The closure must box the future, because the future borrows the node.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::handlers::Events;
    /// # use devts::{Node, Result};
    /// # struct Counter(u64);
    /// # impl Node for Counter { fn kind() -> &'static str { "counter" } fn events(_: &mut Events<Self>) {} }
    /// # fn main() -> Result { devts::block_on(async {
    /// # let node = devts::join((), Counter(1)).await?;
    /// let count = node.call(|counter, cx| Box::pin(async move {
    ///     counter.0 += cx.unblock(|| 41).await;
    ///     counter.0
    /// })).await?;
    /// assert_eq!(count, 42);
    /// # Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`NodeHandle::with`].
    ///
    /// # Cancel safety
    ///
    /// See [`NodeHandle::with`].
    pub fn call<R, F>(
        &self,
        turn: F,
    ) -> impl Future<Output = std::result::Result<R, TurnError>> + Send + use<N, R, F>
    where
        R: Send + 'static,
        F: for<'a> FnOnce(&'a mut N, &'a mut Context<N>) -> Pin<Box<dyn Future<Output = R> + Send + 'a>>
            + Send
            + 'static,
    {
        let returned = Arc::new(Mutex::new(None));
        let value = returned.clone();
        let job: Job<N> = Box::new(move |node, cx| {
            Box::pin(async move {
                let output = turn(node, cx).await;
                *lock(&value) = Some(output);
            })
        });
        self.run(job, returned)
    }

    /// Runs a job, and returns the value that the job stores in `returned`.
    fn run<R: Send + 'static>(
        &self,
        job: Job<N>,
        returned: Arc<Mutex<Option<R>>>,
    ) -> impl Future<Output = std::result::Result<R, TurnError>> + Send + use<N, R> {
        let ran = self.clone().wait_for_turn(PendingJob(Arc::new(Mutex::new(Some(job)))));
        async move {
            ran.await?;
            Ok(lock(&returned).take().expect("the turn has completed"))
        }
    }

    /// Queues a job on the node and waits for it to finish. This is not generic over the closure, so it is
    /// compiled only once per node type.
    async fn wait_for_turn(self, waiting: PendingJob<N>) -> std::result::Result<(), TurnError> {
        self.check_can_wait()?;
        let slot = QueueSlot::take(&self.cluster.core).await?;
        let (synced, is_synced) = oneshot::oneshot();
        let (panicked, panic_text) = oneshot::oneshot();
        let queued = waiting.0.clone();
        self.push(Box::new(move |node, cx| {
            Box::pin(async move {
                let _slot = slot;
                let Some(job) = lock(&queued).take() else { return };
                match AssertUnwindSafe(job(node, cx)).catch_unwind().await {
                    Ok(()) => cx.core().send_when_synced(synced),
                    Err(panic) => {
                        panicked.send(turn::text(&*panic));
                        resume_unwind(panic); // the dispatch task applies `OnPanic`
                    }
                }
            })
        }));
        if let Some(is_synced) = is_synced.await {
            return if is_synced { Ok(()) } else { Err(TurnError::Unacknowledged) };
        }
        // A closure that panicked may have emitted events before.
        self.cluster.core.synced().await;
        Err(panic_text.await.map_or(TurnError::Stopped, |text| TurnError::Panicked { text }))
    }

    pub(crate) fn check_can_wait(&self) -> std::result::Result<(), TurnError> {
        if self.cluster.core.in_turn() {
            return Err(TurnError::Deadlock);
        }
        if self.cluster.core.is_stopping() { Err(TurnError::Stopped) } else { Ok(()) }
    }
}
