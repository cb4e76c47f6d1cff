//! [`Context`], the API available to handlers, hooks and closures.

use crate::api::channel::{Channel, ChannelError};
use crate::api::cluster::Cluster;
use crate::api::emit::{self, EmitError};
use crate::api::event_reader::EventReader;
use crate::api::everywhere::confirmation::Confirmation;
use crate::api::handle::NodeHandle;
use crate::api::reply::{Deferred, Reply};
use crate::api::send::{self, SendError};
use crate::api::task::Task;
use crate::api::turn::Turn;
use crate::message::event::Event;
use crate::node_core::Core;
use crate::node_core::outgoing::AnyEvent;
use crate::queues::outbox::Caller;
use crate::sync::oneshot::oneshot;
use crate::sync::scope::untraced;
use crate::sync::{lock, unblock};
use devts_proto::rng::Rng;
use devts_proto::{Life, NodeId};
use futures_util::future::AbortHandle;
use serde::{Serialize, de::DeserializeOwned};
use std::fmt;
use std::future::Future;
use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The context passed to a handler or hook. It dereferences to the node's [`Cluster`].
///
/// Its own [`emit`](Context::emit) and [`send`](Context::send) are synchronous: they queue the event and
/// never wait.
///
/// # Examples
///
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
/// # #[event("tick")]
/// # struct Tick(u32);
/// # struct Clock { ticks: u32 }
/// # #[devts::node("clock")]
/// # impl devts::Node for Clock { #[on] fn tick(&mut self, Tick(by): Tick) { self.ticks += by; } }
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Clock { ticks: 0 }).await?;
/// node.with(|clock, cx| {
///     clock.ticks += 1;
///     cx.emit(Tick(1))?; // in the same turn, so a snapshot includes both or neither
///     cx.send(cx.id(), Tick(1))?;
///     let cluster = cx.handle();
///     cx.spawn(async move {
///         let _ = cluster.emit(Tick(1)).include_self().await; // a task may wait for capacity
///     });
///     devts::Result::Ok(())
/// })
/// .await??;
/// # Ok(node.stop().await?) }) }
/// ```
pub struct Context<N> {
    handle: NodeHandle<N>,
    pub(crate) turn: Turn,
    rng: Rng,
    /// One for each field that is read through [`NodeHandle::reader`].
    pub(crate) publishers: Vec<Publisher<N>>,
}

/// Runs between turns, and shows a part of the node to other tasks (`true`) or hides it (`false`).
type Publisher<N> = Box<dyn Fn(&mut N, bool) + Send + Sync>;

impl<N> Deref for Context<N> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.handle
    }
}

/// # Sending and replying
impl<N> Context<N> {
    pub(crate) fn new(handle: NodeHandle<N>, life: Life, seed: u64) -> Context<N> {
        Context { handle, turn: Turn::new(life), rng: Rng::new(seed), publishers: Vec::new() }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }

    #[inline]
    pub(crate) fn turn_and_core(&mut self) -> (&mut Turn, &Arc<Core>) {
        (&mut self.turn, &self.handle.core)
    }

    /// Returns whether the handler must return to dispatch before it takes the next event of its batch,
    /// either because the journal has to record the previous event, or because its time slice is used up.
    #[inline]
    pub(crate) fn must_yield(&self) -> bool {
        let core = self.core();
        core.log.as_ref().is_some_and(|log| log.has_reactions())
            || ((self.turn.reader.may_yield() || !self.turn.calls.is_empty())
                && core.runtime.now() >= self.turn.until)
    }

    /// Returns the next event to handle, from the current batch of events or from the next call.
    #[inline]
    pub(crate) fn next<T>(&mut self, read: impl Fn(&mut EventReader) -> Option<T>) -> Option<T> {
        self.turn.next(&self.handle.core, read)
    }

    /// Broadcasts an event to all other nodes without waiting. See [`Cluster::emit`] for the delivery
    /// guarantees.
    ///
    /// # Errors
    ///
    /// Returns [`EmitError::Full`] if the outgoing buffer is full. A handler never waits for capacity,
    /// because two nodes whose handlers wait for each other would deadlock. Also fails if the event is too
    /// large or cannot be encoded, if the disk is full, or if the node has stopped.
    pub fn emit<E: Event>(&mut self, event: E) -> Result<(), EmitError<E>> {
        emit::emit_now(self.core(), event)
    }

    /// Sends an event to one node without waiting. See [`Cluster::send`] for the delivery guarantees.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::Full`] if the outgoing buffer is full, and [`SendError::NotMember`] if no live
    /// member has the id `to`. Also fails if the event is too large or cannot be encoded, or if the node has
    /// stopped.
    pub fn send<E: Event>(&mut self, to: NodeId, event: E) -> Result<(), SendError<E>> {
        send::send_now(self.core(), to, event)
    }

    /// Defers the reply to the current request, so that it can be sent after the handler has returned.
    ///
    /// Returns a [`Reply`] token to send the reply with, and a [`Deferred`] marker that the handler must
    /// return. Call this after everything that can fail: an error that the handler returns afterwards does
    /// not reach the requester.
    ///
    /// ```
    /// # use devts::{Context, Event, Node, Result, handlers::Deferred};
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Serialize, Deserialize, Event)]
    /// #[event("add", reply = u32)]
    /// struct Add(u32, u32);
    /// # struct Adder;
    ///
    /// #[devts::node("adder")]
    /// impl Node for Adder {
    ///     #[on]
    ///     fn add(&mut self, Add(a, b): Add, cx: &mut Context<Self>) -> Deferred<u32> {
    ///         let (reply, later) = cx.defer();
    ///         cx.spawn(async move { reply.send(a + b) });
    ///         later
    ///     }
    /// }
    /// # fn main() -> Result { devts::block_on(async {
    /// # let node = devts::join((), Adder).await?;
    /// assert_eq!(node.request(node.id(), Add(1, 2)).await?, 3);
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn defer<R: Serialize>(&mut self) -> (Reply<R>, Deferred<R>) {
        self.turn.defer()
    }

    /// Accepts the channel that the current event opens, and returns this node's end of it.
    ///
    /// The type parameters are named from the opener's side: the opener sends `Up`, so this end receives `Up`
    /// and sends `Down`.
    ///
    /// To refuse the channel, return an error from the handler, before or after this call. The opener gets it
    /// as [`ChannelError::Remote`].
    ///
    /// # Errors
    ///
    /// Fails if the event was not sent with [`Cluster::open`], or if the channel has already been accepted.
    pub fn accept<Up, Down>(&mut self) -> Result<Channel<Down, Up>, ChannelError>
    where
        Up: DeserializeOwned,
        Down: Serialize,
    {
        Channel::accept(&self.turn)
    }

    /// Like [`Context::emit`], and returns a future that completes when every member of this node's kind has
    /// applied the event. See [`Emit::everywhere`](crate::operations::Emit::everywhere) for the guarantees.
    ///
    /// Pass the future to [`Context::then`] or to a task. Awaited in a turn, it fails immediately, because
    /// two handlers that wait for each other's node would deadlock.
    ///
    /// # Errors
    ///
    /// The same as [`Context::emit`].
    ///
    /// # Examples
    ///
    /// ```
    /// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    /// # #[event("tick")]
    /// # struct Tick(u32);
    /// # struct Clock { ticks: u32 }
    /// # #[devts::node("clock")]
    /// # impl devts::Node for Clock { #[on] fn tick(&mut self, Tick(by): Tick) { self.ticks += by; } }
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Clock { ticks: 0 }).await?;
    /// let tick = node.with(|clock, cx| cx.emit_everywhere(Tick(1)).inspect(|_| clock.ticks += 1));
    /// let confirmation = tick.await??;
    /// confirmation.await?;
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn emit_everywhere<E: Event>(&mut self, event: E) -> Result<Confirmation, EmitError<E>> {
        match self.core().emit_numbered(&AnyEvent::new(&event), false, Caller::Turn) {
            Ok(emitted) => Ok(Confirmation::start(Cluster::clone(self), emitted, false)),
            Err(refused) => Err(EmitError::new(refused, event)),
        }
    }
}

/// # The current turn
impl<N> Context<N> {
    /// Returns the id of the node that sent the event. In hooks and closures, this is the node's own id.
    pub fn from(&self) -> NodeId {
        self.turn.from.node
    }

    /// Like [`Context::from`], but also returns the boot number, which identifies the sender's process.
    pub fn origin(&self) -> Life {
        self.turn.from
    }

    /// Returns a handle to this node that can be used after the handler has returned.
    pub fn handle(&self) -> NodeHandle<N> {
        self.handle.clone()
    }

    /// Returns the monotonic time since an arbitrary starting point. In the simulator this is virtual time.
    ///
    /// The value is meaningless on other nodes and after a restart. For timestamps that are sent or stored,
    /// use [`wall`](crate::Cluster::wall).
    pub fn now(&self) -> Duration {
        self.core().runtime.now()
    }

    /// Returns 64 random bits from a generator that the runtime seeds. They are not cryptographically secure.
    pub fn random(&mut self) -> u64 {
        self.rng.next_u64()
    }

    /// Requests the node to stop once it has handled its queued messages, and returns without waiting. See
    /// [`NodeHandle::stop`].
    pub fn stop(&self) {
        self.core().request_stop();
    }
}

/// # Persistence
impl<N> Context<N> {
    /// Returns `true` if the current event is being replayed from the journal after a restart. See
    /// [`Builder::data`](crate::Builder::data).
    ///
    /// During replay, `emit`, `send`, `spawn` and `stop` do nothing, because they already took effect the
    /// first time. Check this only in handlers with other side effects, such as printing or calling a web
    /// service.
    pub fn is_replay(&self) -> bool {
        self.core().is_replay()
    }

    /// Declares that this node's state changes only in response to events. Call this in the `joined` hook.
    ///
    /// By default, a node with [`Builder::data`](crate::Builder::data) persists its state after a call, hook
    /// or closure may have changed it, because replaying the journal does not repeat those. With this
    /// declaration, the state is written only when the journal has grown, and when the node stops.
    pub fn set_event_sourced(&self) {
        self.core().event_sourced.store(true, Relaxed);
    }

    /// Runs `work`, and lets the events that it emits be sent and acknowledged before their fsync.
    ///
    /// With a [data directory](crate::Builder::data), such an event is still written to the journal first, so
    /// it survives a crash of the process. The fsync starts within half a second. After a power loss in that
    /// time, the node gets the event back from any member that has it. If none has, the event is lost without
    /// a gap being reported.
    ///
    /// In the handler of a peer's event, the call defers the fsync of that event too, and its write by up to
    /// 5 ms. The events that a handler of another event emits are always fsynced first. The next event that
    /// is not deferred makes all earlier ones durable.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::{Context, Event, Node, Result};
    /// # #[derive(serde::Serialize, serde::Deserialize, Event)]
    /// # #[event("pages.viewed")]
    /// # struct Viewed;
    /// struct Views(u64);
    ///
    /// #[devts::node("views")]
    /// impl Node for Views {
    ///     #[on]
    ///     fn viewed(&mut self, _: Viewed, cx: &mut Context<Self>) {
    ///         cx.without_fsync(|_| self.0 += 1);
    ///     }
    /// }
    ///
    /// fn count_view(views: &mut Views, cx: &mut Context<Views>) -> Result {
    ///     cx.without_fsync(|cx| cx.emit(Viewed))?;
    ///     views.0 += 1;
    ///     Ok(())
    /// }
    /// ```
    pub fn without_fsync<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        match self.core().log.clone() {
            Some(log) => log.without_fsync(self.core().turn_counter.current(), || work(self)),
            None => work(self),
        }
    }
}

/// # Work outside of the turn
impl<N> Context<N> {
    /// Spawns a background task that runs concurrently with the node's handlers, and may therefore wait for
    /// other nodes. The task is aborted when the node stops.
    ///
    /// The future runs in the current `tracing` span, unless it is spawned inside [`untraced`].
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Task {
        Task::new(self.core().spawn(future))
    }

    /// Runs blocking work on the runtime's blocking thread pool, and returns its result.
    ///
    /// # Panics
    ///
    /// If `work` panics, the panic resumes where the result is awaited.
    ///
    /// # Cancel safety
    ///
    /// Once the future has been polled, dropping it does not cancel `work`. Only the result is discarded.
    ///
    /// # Examples
    ///
    /// ```
    /// # struct Adder { sum: u64 }
    /// # #[devts::node("adder")] impl devts::Node for Adder {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Adder { sum: 0 }).await?;
    /// let sum = node.call(|adder, cx| Box::pin(async move {
    ///     adder.sum = cx.unblock(|| (1..=10).sum()).await;
    ///     adder.sum
    /// })).await?;
    /// assert_eq!(sum, 55);
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn unblock<T, F>(&self, work: F) -> impl Future<Output = T> + Send + use<N, T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        unblock(self.core().runtime.clone(), work)
    }
}

/// # Later turns
impl<N: Send + 'static> Context<N> {
    /// Runs `future` in the background, then passes its output to the closure `turn`. Like a handler, the
    /// closure has exclusive access to the node.
    ///
    /// Use this to wait for other nodes without blocking this one.
    ///
    /// # Examples
    ///
    /// ```
    /// # struct Adder { sum: u64 }
    /// # #[devts::node("adder")] impl devts::Node for Adder {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Adder { sum: 1 }).await?;
    /// node.with(|_, cx| {
    ///     cx.then(async { 41 }, |adder, cx, found| {
    ///         adder.sum += found;
    ///         cx.stop();
    ///     });
    /// })
    /// .await?;
    /// node.stopped().await?;
    /// # Ok(()) }) }
    /// ```
    pub fn then<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
        turn: impl FnOnce(&mut N, &mut Context<N>, T) + Send + 'static,
    ) -> Task {
        let handle = self.handle();
        Task::new(self.core().spawn_with(|task| async move {
            let output = future.await;
            handle.push(Box::new(move |node, cx| {
                Box::pin(async move {
                    if !task.is_aborted() {
                        turn(node, cx, output);
                    }
                })
            }));
        }))
    }

    /// Runs the closure `turn` with exclusive access to the node once every `period`, until the returned task
    /// is cancelled or the node stops.
    ///
    /// Missed ticks are skipped: if the node was busy for several periods, the closure runs only once. The
    /// closure does not run as part of the current trace.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # struct Clock { ticks: u32 }
    /// # #[devts::node("clock")] impl devts::Node for Clock {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Clock { ticks: 0 }).await?;
    /// node.with(|_, cx| {
    ///     cx.every(Duration::from_millis(1), |clock, cx| {
    ///         clock.ticks += 1;
    ///         if clock.ticks == 3 {
    ///             cx.stop();
    ///         }
    ///     });
    /// })
    /// .await?;
    /// node.stopped().await?;
    /// # Ok(()) }) }
    /// ```
    pub fn every(
        &self,
        period: Duration,
        turn: impl FnMut(&mut N, &mut Context<N>) + Send + 'static,
    ) -> Task {
        let handle = self.handle();
        let turn = Arc::new(Mutex::new(turn));
        let timer = |task: AbortHandle| async move {
            let runtime = handle.core.runtime.clone();
            let mut next = runtime.now().saturating_add(period);
            loop {
                runtime.sleep(next.saturating_sub(runtime.now())).await;
                let (done, ended) = oneshot();
                let task = task.clone();
                let turn = turn.clone();
                let is_queued = handle.push(Box::new(move |node, cx| {
                    Box::pin(async move {
                        let _done = done;
                        if !task.is_aborted() {
                            lock(&turn)(node, cx);
                        }
                    })
                }));
                if !is_queued {
                    return; // the node has stopped
                }
                let _: Option<()> = ended.await;
                let now = runtime.now();
                let due = next.saturating_add(period);
                next = if due > now { due } else { now.saturating_add(period) };
            }
        };
        Task::new(untraced(|| self.core().spawn_with(timer)))
    }
}

impl<N> fmt::Debug for Context<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context {{ node: {:?}, from: {} }}", self.handle, self.turn.from)
    }
}
