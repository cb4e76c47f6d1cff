//! `NodeHandle`: access to a running node from outside its turns: closures as turns, and stopping.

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

/// The future of one turn.
pub(crate) type BoxTurn<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A turn requested through a handle. [`Item::Job`] holds it.
pub(crate) type Job<N> = Box<dyn for<'a> FnOnce(&'a mut N, &'a mut Context<N>) -> BoxTurn<'a> + Send>;

/// The job of a caller that waits for its turn. It is dropped with the caller.
///
/// The mutex also keeps the futures of `with` and `call` `Sync`, which a bare [`Job`] is not.
struct Waiting<N>(Arc<Mutex<Option<Job<N>>>>);

impl<N> Drop for Waiting<N> {
    fn drop(&mut self) {
        let turn = lock(&self.0).take();
        drop(turn); // without the lock
    }
}

/// The place of a turn among the messages of the node to itself.
struct Place(Arc<Core>);

impl Place {
    /// Waits while too many turns and messages wait.
    async fn take(core: &Arc<Core>) -> std::result::Result<Place, TurnError> {
        let mut caller = WaitingCaller::new(core);
        let taken = poll_fn(|cx| match core.outbox().call_turn(caller.caller(cx)) {
            Err(Refused::Wait) => Poll::Pending,
            taken => Poll::Ready(taken),
        });
        taken.await.map(|()| Place(core.clone())).map_err(|_| TurnError::Stopped)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let woken = self.0.outbox().release_own(Own::Call(0));
        woken.wake();
    }
}

/// A running node. Clone and share it; it dereferences to the node's [`Cluster`].
///
/// Dropping the last handle does not stop the node. [`NodeHandle::stop`] does.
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

    /// Stops the node and waits until nothing of it is running.
    ///
    /// The node first waits for its [stop guards](Cluster::delay_stop), if it has any.
    ///
    /// Then it answers the requests that it has accepted, runs its queued turns and the `stopping` hook, waits for
    /// acknowledgements, and leaves the cluster. Waiting is limited to `Config::stop_timeout`, and a second more for each 8 MiB of a state that
    /// goes to the disk ([`crate::Builder::data`]). This can be called repeatedly, and from several tasks.
    ///
    /// The stop ends the tasks that the node has spawned, except those that call this: they continue afterwards, and may end the process.
    ///
    /// # Errors
    ///
    /// If the node stopped for another reason: a panic, a newer process with its id, or the end of its runtime.
    pub async fn stop(&self) -> std::result::Result<(), StopError> {
        stop(&self.cluster.core).await
    }

    /// Waits until the node has stopped, for whatever reason. A task that the node has spawned ends before that.
    ///
    /// # Errors
    ///
    /// If it stopped for another reason than a request. See [`NodeHandle::stop`].
    pub async fn stopped(&self) -> std::result::Result<(), StopError> {
        stopped(&self.cluster.core).await
    }

    /// Waits until the future ends, then stops the node. Returns early if the node stops by itself. [`run_until`] does so for several nodes.
    ///
    /// The future's output is discarded. If it is a `Result`, use [`try_run_until`](NodeHandle::try_run_until).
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
    /// The same as [`NodeHandle::stop`].
    pub async fn run_until(&self, future: impl Future) -> Result {
        run_until(future, [&self.cluster]).await
    }
}

/// See [`NodeHandle::stop`].
async fn stop(core: &Arc<Core>) -> std::result::Result<(), StopError> {
    let turn = turn::on_thread(core);
    if let Some(Mark { task: Some(task), .. }) = turn {
        core.tasks.release(task); // before the stop can end it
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
    /// Queues a job that runs in the current span. Returns `false`, and drops the job, if dispatch has ended.
    pub(crate) fn push(&self, job: Job<N>) -> bool {
        let scope = Scope::current();
        let job: Job<N> =
            if scope.is_empty() { job } else { Box::new(move |node, cx| scope.instrument(job(node, cx))) };
        self.cluster.core.mailbox.push(Item::Job(Box::new(job)))
    }

    /// Runs a closure as a turn of the node, with exclusive access to it.
    ///
    /// If the future is dropped before the turn begins, the closure is dropped too, and does not run. A turn that has begun runs to its end.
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
    /// If the node is stopping (a late answer to a request can still use [`Context::then`]), the closure panics, or a turn of this node awaits it
    /// (`Deadlock`). After a panic the node stops, unless it has `OnPanic::Continue`.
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

    /// Runs a future as a turn of the node. The closure returns it boxed, because it borrows the node:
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
    /// The same as [`NodeHandle::with`].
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

    /// Runs a job, and returns the value that it has put there.
    fn run<R: Send + 'static>(
        &self,
        job: Job<N>,
        returned: Arc<Mutex<Option<R>>>,
    ) -> impl Future<Output = std::result::Result<R, TurnError>> + Send + use<N, R> {
        let ran = self.clone().wait_for_turn(Waiting(Arc::new(Mutex::new(Some(job)))));
        async move {
            ran.await?;
            Ok(lock(&returned).take().expect("the turn has run to its end"))
        }
    }

    /// Runs a job as a turn, and waits for its end. This is compiled once for each type of node, and not for each closure.
    async fn wait_for_turn(self, waiting: Waiting<N>) -> std::result::Result<(), TurnError> {
        self.may_wait()?;
        let place = Place::take(&self.cluster.core).await?;
        let (tx, rx) = oneshot::oneshot();
        let queued = waiting.0.clone();
        self.push(Box::new(move |node, cx| {
            Box::pin(async move {
                let _place = place;
                let Some(job) = lock(&queued).take() else { return };
                match AssertUnwindSafe(job(node, cx)).catch_unwind().await {
                    Ok(()) => tx.send(Ok(())),
                    Err(panic) => {
                        tx.send(Err(TurnError::Panicked { text: turn::text(&*panic) }));
                        resume_unwind(panic); // dispatch handles it
                    }
                }
            })
        }));
        let result = rx.await.unwrap_or(Err(TurnError::Stopped));
        let is_synced = self.cluster.core.synced().await;
        if is_synced || result.is_err() { result } else { Err(TurnError::Unacknowledged) }
    }

    fn may_wait(&self) -> std::result::Result<(), TurnError> {
        if self.cluster.core.in_turn() {
            return Err(TurnError::Deadlock);
        }
        if self.cluster.core.is_stopping() { Err(TurnError::Stopped) } else { Ok(()) }
    }
}

/// Why a turn of [`NodeHandle::with`] or [`NodeHandle::call`] has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TurnError {
    /// The node is stopping or has stopped. The turn did not run to its end.
    Stopped,
    /// The turn ran, but the node stopped before its disk had confirmed what the turn emitted ([`crate::Builder::data`]). The disk may have it: then the
    /// node has it again after its next start, and so do the others.
    Unacknowledged,
    /// The turn panicked.
    Panicked {
        /// The panic's text.
        text: String,
    },
    /// A turn of this node awaited another turn of it.
    Deadlock,
}

impl fmt::Display for TurnError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TurnError::Stopped => f.write_str(error::STOPPED),
            TurnError::Unacknowledged => f.write_str(error::UNSYNCED),
            TurnError::Panicked { text } => write!(f, "the turn panicked: {text}"),
            TurnError::Deadlock => f.write_str(
                "a turn cannot wait for another turn of its own node: use the `&mut` node that this turn \
                 has, or `Context::then`",
            ),
        }
    }
}

impl std::error::Error for TurnError {}

/// Why a node stopped without being asked to, or why a caller cannot wait for its end.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopError {
    /// A handler or hook panicked, and the node does not have [`crate::OnPanic::Continue`].
    Panicked {
        /// The panic's text.
        text: String,
    },
    /// A newer process with the same node id is in the cluster. It gets [`crate::PeerEvent::DuplicateId`].
    ///
    /// Two clusters have merged, the two processes cannot reach each other, or the newer one runs an older version of
    /// devts. Otherwise a new process waits for the end of this one.
    DuplicateId {
        /// The address of the newer process.
        address: SocketAddr,
    },
    /// The other members know a newer process with this node's id and address.
    ///
    /// Most likely that was an earlier process whose clock was ahead. A node that finds its cluster at start corrects
    /// its boot number; this one started alone. Started again, it is the newer one. If the clocks are right, another
    /// process has replaced this one: do not start it again.
    ClockSetBack,
    /// The node cannot refute suspicions any more: its incarnation has reached the maximum, 4 294 967 295.
    ///
    /// Another member sends false reports, because a node raises its incarnation at most once in `grace`. A restarted
    /// node begins at zero.
    Exhausted,
    /// Turns did not end within `Config::stop_timeout`. They were dropped, with everything queued.
    TurnsDropped,
    /// The runtime ended before the node had left. The other members see it fail.
    HostGone,
    /// The node reached no majority of the expected nodes for `Config::minority_timeout`, and has
    /// [`crate::OnMinority::Stop`]. Started again, it joins once it reaches one.
    Minority {
        /// How many members of its kind it had in its view, itself included.
        members: usize,
        /// The number of [`crate::Builder::expect`].
        expected: usize,
    },
    /// The disk of [`crate::Builder::data`] failed or had no room for the last changes, or `snapshot` did not give the state that has them.
    /// Started again, the node has everything that it has acknowledged.
    Data {
        /// The error of the operating system, or why there is no state.
        text: String,
    },
    /// A turn awaited `stop` of its own node. The node stops after the turn.
    InTurn,
    /// A bug in devts: please report it.
    Internal {
        /// What happened.
        text: String,
    },
    /// The node called [`Cluster::stop_with_error`].
    Failed {
        /// The error that it reported.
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
                "the node stopped because it can no longer refute suspicions (its incarnation is at the \
                 maximum): start it again, and look for a member that sends false reports",
            ),
            StopError::TurnsDropped => f.write_str(
                "turns did not end within `stop_timeout` and were dropped, with everything queued: look for \
                 `slow turn` in the log",
            ),
            StopError::Data { text } => write!(f, "the node's data is not up to date: {text}"),
            StopError::HostGone => f.write_str(
                "the runtime ended before the node had left the cluster: await `NodeHandle::stop` first",
            ),
            StopError::Minority { members, expected } => write!(
                f,
                "the node stopped because it reached only {members} of {expected} expected nodes, itself included: \
                 start it again, and it joins once it reaches more than half"
            ),
            StopError::InTurn => {
                f.write_str("a turn cannot wait for the end of its own node: call `Context::stop` instead")
            }
            StopError::Internal { text } => {
                write!(f, "the node stopped because of a bug in devts, please report it: {text}")
            }
        }
    }
}

impl std::error::Error for StopError {}
