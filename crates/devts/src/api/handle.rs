//! [`NodeHandle`], through which other tasks run closures on a node and stop it.

use crate::api::cluster::Cluster;
use crate::api::run::run_until;
use crate::api::unaccepted::WaitingCaller;
use crate::error;
use crate::node_core::turn::{self, Mark};
use crate::node_core::{Cause, Core};
use crate::queues::mailbox::Item;
use crate::queues::outbox::{Own, Refused};
use crate::sync::scope::Scope;
use crate::sync::{lock, oneshot};
use crate::{Context, Result};
use futures_util::FutureExt;
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

/// The boxed future of a handler, hook or closure.
pub(crate) type BoxTurn<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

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
        taken.await.map(|()| QueueSlot(core.clone())).map_err(|_| TurnError::Stopped)
    }
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        let woken = self.0.outbox().release_own(Own::Call(0));
        woken.wake();
    }
}

/// A handle to a running node, returned by [`join`](crate::join).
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

    /// Runs the node until `future` completes, then stops it. Returns early if the node stops by itself.
    ///
    /// The future's output is discarded. If it is a `Result`, use
    /// [`try_run_until`](NodeHandle::try_run_until). To run several nodes, use the function [`run_until`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let stop = devts::ctrl_c();
    /// let node = devts::join(2233, Quiet).await?;
    /// node.run_until(stop).await
    /// # }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the [`StopError`] if the node failed or did not stop cleanly. See [`NodeHandle::stop`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the returned future also drops `future`. The node keeps running, unless its shutdown has
    /// already started.
    pub async fn run_until(&self, future: impl Future) -> Result {
        run_until(future, [&self.cluster]).await
    }
}

/// See [`NodeHandle::stop`].
async fn stop(core: &Arc<Core>) -> std::result::Result<(), StopError> {
    let turn = turn::on_thread(core);
    if let Some(Mark { task: Some(task), .. }) = turn {
        core.tasks.release(task); // so that the stop does not abort the calling task
    }
    core.request_stop();
    match turn {
        Some(Mark { task: None, .. }) => Err(StopError::InTurn),
        _ => stopped(core).await,
    }
}

/// See [`NodeHandle::stopped`].
async fn stopped(core: &Core) -> std::result::Result<(), StopError> {
    match core.wait_for_end().await {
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
    /// # Examples
    ///
    /// ```
    /// # use devts::{Events, Node, Result};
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
    /// # use devts::{Events, Node, Result};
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
        let (tx, rx) = oneshot::oneshot();
        let queued = waiting.0.clone();
        self.push(Box::new(move |node, cx| {
            Box::pin(async move {
                let _slot = slot;
                let Some(job) = lock(&queued).take() else { return };
                match AssertUnwindSafe(job(node, cx)).catch_unwind().await {
                    Ok(()) => tx.send(Ok(())),
                    Err(panic) => {
                        tx.send(Err(TurnError::Panicked { text: turn::text(&*panic) }));
                        resume_unwind(panic); // the dispatch task applies `OnPanic`
                    }
                }
            })
        }));
        let result = rx.await.unwrap_or(Err(TurnError::Stopped));
        let is_synced = self.cluster.core.synced().await;
        if is_synced || result.is_err() { result } else { Err(TurnError::Unacknowledged) }
    }

    fn check_can_wait(&self) -> std::result::Result<(), TurnError> {
        if self.cluster.core.in_turn() {
            return Err(TurnError::Deadlock);
        }
        if self.cluster.core.is_stopping() { Err(TurnError::Stopped) } else { Ok(()) }
    }
}

/// An error from [`NodeHandle::with`] or [`NodeHandle::call`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TurnError {
    /// The node is stopping or has stopped. The closure did not run to completion.
    Stopped,
    /// The closure ran, but the node stopped before the fsync of its events was confirmed (see
    /// [`Builder::data`](crate::Builder::data)).
    ///
    /// If the events did reach the disk, they are recovered and delivered after the next start.
    Unacknowledged,
    /// The closure panicked.
    Panicked {
        /// The panic message.
        text: String,
    },
    /// The call was awaited in a handler, hook or closure of the same node, where it could never complete.
    Deadlock,
}

impl fmt::Display for TurnError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TurnError::Stopped => f.write_str(error::STOPPED),
            TurnError::Unacknowledged => f.write_str(error::UNSYNCED),
            TurnError::Panicked { text } => write!(f, "the turn panicked: {text}"),
            TurnError::Deadlock => f.write_str(
                "a turn cannot wait for another turn of its own node: use this turn's `&mut` reference \
                 to the node, or `Context::then`",
            ),
        }
    }
}

impl std::error::Error for TurnError {}

/// The reason why a node stopped unexpectedly or did not stop cleanly.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopError {
    /// A handler or hook panicked, and the node does not use
    /// [`OnPanic::Continue`](crate::settings::OnPanic::Continue).
    Panicked {
        /// The panic message.
        text: String,
    },
    /// A newer process with the same node id is in the cluster. That process receives
    /// [`PeerEvent::DuplicateId`](crate::membership::PeerEvent::DuplicateId).
    ///
    /// Normally a new process waits until the old one has exited. This error occurs if two clusters have
    /// merged, if the two processes cannot reach each other, or if the newer process runs an older release of
    /// devts.
    DuplicateId {
        /// The address of the newer process.
        address: SocketAddr,
    },
    /// Other members know of a process with this node's id and address, but a higher boot number.
    ///
    /// Most likely that is a previous process whose clock was ahead. A node corrects its boot number if it
    /// finds the cluster at startup, but this node started alone. Restarting it fixes the problem. If the
    /// clocks are correct, however, another process has replaced this one, which should not be restarted.
    ClockSetBack,
    /// The node can no longer refute suspicions, because its incarnation number has reached `u32::MAX`.
    ///
    /// A node increments this number at most once per `grace` period, so this indicates that another member
    /// sends false reports. A restart resets the number to zero.
    Exhausted,
    /// Handlers did not finish within `Config::stop_timeout`. They were dropped, along with all queued work.
    TurnsDropped,
    /// The runtime shut down before the node had left the cluster. Other members consider the node failed.
    HostGone,
    /// The node uses [`OnMinority::Stop`](crate::settings::OnMinority::Stop), and could not reach a majority
    /// of the expected nodes for `Config::minority_timeout`. After a restart, it joins as soon as it reaches
    /// a majority.
    Minority {
        /// The number of members of the node's kind in its view, including itself.
        members: usize,
        /// The cluster size set with [`Builder::expect`](crate::Builder::expect).
        expected: usize,
    },
    /// The node's latest changes could not be [persisted](crate::Builder::data), because the disk failed or
    /// was full, or because `snapshot` failed.
    ///
    /// Everything that the node has acknowledged is recovered after a restart.
    Data {
        /// The I/O error, or the reason why no snapshot could be taken.
        text: String,
    },
    /// A handler, hook or closure awaited `stop` on its own node. The node stops after that code has
    /// returned.
    InTurn,
    /// A bug in devts. Please report it.
    Internal {
        /// A description of the failure.
        text: String,
    },
    /// The node called [`Cluster::stop_with_error`].
    Failed {
        /// The error message that was passed.
        text: String,
    },
}

impl fmt::Display for StopError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopError::Failed { text } => write!(f, "the node stopped after an error: {text}"),
            StopError::Panicked { text } => write!(f, "the node stopped because a turn panicked: {text}"),
            StopError::DuplicateId { address } => write!(
                f,
                "the node stopped because a newer process at {address} has the same node id: give each node \
                 its own id"
            ),
            StopError::ClockSetBack => f.write_str(
                "the node stopped because the other members know a newer process with its id and address: \
                 if the clock was set back, start it again; if not, another process has replaced it",
            ),
            StopError::Exhausted => f.write_str(
                "the node stopped because it can no longer refute suspicions (its incarnation number is at \
                 the maximum): restart it, and look for a member that sends false reports",
            ),
            StopError::TurnsDropped => f.write_str(
                "turns did not finish within `stop_timeout` and were dropped, along with all queued work: \
                 look for `slow turn` in the log",
            ),
            StopError::Data { text } => write!(f, "the node's data is not up to date: {text}"),
            StopError::HostGone => f.write_str(
                "the runtime shut down before the node had left the cluster: await `NodeHandle::stop` first",
            ),
            StopError::Minority { members, expected } => write!(
                f,
                "the node stopped because it reached only {members} of {expected} expected nodes, itself included: \
                 after a restart it joins as soon as it reaches a majority"
            ),
            StopError::InTurn => {
                f.write_str("a turn cannot wait for its own node to stop: call `Context::stop` instead")
            }
            StopError::Internal { text } => {
                write!(f, "the node stopped because of a bug in devts, please report it: {text}")
            }
        }
    }
}

impl std::error::Error for StopError {}
