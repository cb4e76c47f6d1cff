//! `Context`: the interface of a turn. Only methods that return a future wait.

use crate::api::channel::{Channel, ChannelError};
use crate::api::cluster::Cluster;
use crate::api::emit::{self, EmitError};
use crate::api::event_reader::EventReader;
use crate::api::handle::NodeHandle;
use crate::api::node::Deferred;
use crate::api::reply::{Replier, Reply, UNTYPED};
use crate::api::send::{self, SendError};
use crate::node_core::Core;
use crate::queues::command::Command;
use crate::queues::endpoint::Endpoint;
use crate::queues::mailbox::PeerCall;
use crate::shape::{Check, ReadBack};
use crate::sync::oneshot::oneshot;
use crate::sync::scope::untraced;
use crate::sync::{lock, unblock};
use crate::{Codec, Event};
use devts_proto::engine::Outcome;
use devts_proto::rng::Rng;
use devts_proto::{Instant, Life, NodeId, RequestId};
use futures_util::future::AbortHandle;
use serde::{Serialize, de::DeserializeOwned};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The context of a handler or hook. Dereferences to the node's [`Cluster`].
///
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
/// # #[event("tick")]
/// # struct Tick(u32);
/// # struct Clock { ticks: u32 }
/// # #[devts::node("clock")] impl devts::Node for Clock { #[on] fn tick(&mut self, Tick(by): Tick) { self.ticks += by; } }
/// # fn main() -> devts::Result { devts::block_on(async {
/// let node = devts::join((), Clock { ticks: 0 }).await?;
/// node.with(|clock, cx| {
///     clock.ticks += 1;
///     cx.emit(Tick(1))?; // in one turn with the change, so that a state never has the one without the other
///     cx.send(cx.id(), Tick(1))?;
///     let cluster = cx.handle();
///     cx.spawn(async move {
///         let _ = cluster.emit(Tick(1)).include_self().await; // waits for room, if it must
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
}

/// The state of the running turn.
pub(crate) struct Turn {
    pub(crate) from: Life,
    /// The codec of the events.
    pub(crate) codec: Codec,
    pub(crate) reader: EventReader,
    /// When it began, and when it must end, although it has more events.
    pub(crate) began: Duration,
    pub(crate) until: Duration,
    pub(crate) replier: Option<Replier>,
    /// How replies are read back.
    pub(crate) reply: (ReadBack, Check),
    /// The calls after this one.
    pub(crate) calls: VecDeque<PeerCall>,
    /// No task followed such calls when tasks followed so many types.
    pub(crate) unfollowed: usize,
    /// The request whose reply token was taken.
    pub(crate) deferred: Option<(Life, RequestId)>,
    pub(crate) opened: Option<Arc<Endpoint>>,
    /// Why the first event that could not be decoded was not.
    pub(crate) undecodable: Option<String>,
    /// The hook `rejected` gets something that needs no warning.
    pub(crate) as_usual: bool,
}

impl Turn {
    pub(crate) fn new(from: Life) -> Turn {
        Turn {
            from,
            codec: Codec::Postcard,
            reader: EventReader::default(),
            began: Duration::ZERO,
            until: Duration::MAX,
            replier: None,
            reply: UNTYPED,
            calls: VecDeque::new(),
            unfollowed: 0,
            deferred: None,
            opened: None,
            undecodable: None,
            as_usual: false,
        }
    }

    /// Sets how replies are read back.
    pub(crate) fn set_reply(&mut self, reply: (ReadBack, Check)) {
        self.reply = reply;
        self.replier.iter_mut().for_each(|replier| replier.read = reply);
    }

    /// Goes on to a call. Returns `false`, and refuses it, if its requester no longer waits.
    pub(crate) fn begin_call(&mut self, core: &Arc<Core>, call: PeerCall) -> bool {
        let PeerCall { request, body, .. } = call;
        if let Some((request, deadline)) = request {
            let mut replier = Replier::to_peer(core.clone(), self.codec, (self.from, request), deadline);
            if Instant::from_origin(self.began) >= deadline {
                core.counted().expired += 1;
                replier.refuse(Outcome::Remote, "its deadline passed before its turn came");
                return false;
            }
            replier.read = self.reply;
            self.replier = Some(replier);
        }
        self.reader = EventReader::single(body);
        true
    }

    /// Goes on to the next call, if there is one. Each call that tasks follow has a turn of its own, after which they get it, and so has each call of a
    /// node with a log, which holds back what a turn emits until its end.
    pub(crate) fn next_call(&mut self, core: &Arc<Core>) -> bool {
        while core.log.is_none()
            && self.unfollowed == core.followers.types()
            && let Some(call) = self.calls.pop_front()
        {
            self.end_call(core);
            if self.begin_call(core, call) {
                return true;
            }
        }
        false
    }

    /// The handler of a request has ended. If its reply comes later, the requester's turn no longer waits for this node's turns.
    pub(crate) fn end_call(&mut self, core: &Core) {
        if let Some((to, request)) = self.deferred.take() {
            core.command(Command::Deferred { to, request });
        }
    }
}

impl<N> Deref for Context<N> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.handle
    }
}

impl<N> Context<N> {
    pub(crate) fn new(handle: NodeHandle<N>, life: Life, seed: u64) -> Context<N> {
        Context { handle, turn: Turn::new(life), rng: Rng::new(seed) }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }

    /// Whether this turn must end before its next event: the log needs the last one, or other tasks have waited for long enough.
    #[inline]
    pub(crate) fn must_yield(&self) -> bool {
        let core = self.core();
        core.log.as_ref().is_some_and(|log| log.has_reacted())
            || ((self.turn.reader.may_yield() || !self.turn.calls.is_empty())
                && core.runtime.now() >= self.turn.until)
    }

    /// The next event of this turn: of its run, or that of the next call.
    #[inline]
    pub(crate) fn next<T>(&mut self, read: impl Fn(&mut EventReader) -> Option<T>) -> Option<T> {
        loop {
            // One call of `read`, so that the compiler puts it into the handler's loop.
            let event = read(&mut self.turn.reader);
            if event.is_some() || !self.turn.next_call(&self.handle.core) {
                return event;
            }
        }
    }

    /// The node that sent the event. In hooks and the node's own turns, this node itself.
    pub fn from(&self) -> NodeId {
        self.turn.from.node
    }

    /// The same as [`Context::from`], with the boot number of the sender's process.
    pub fn origin(&self) -> Life {
        self.turn.from
    }

    /// The node's handle, for use after the turn.
    pub fn handle(&self) -> NodeHandle<N> {
        self.handle.clone()
    }

    /// Emits an event to every other node, without waiting.
    ///
    /// # Errors
    ///
    /// `Full` if the outgoing buffer is full. A turn never waits for room, because nodes whose turns wait for each
    /// other would wait forever.
    pub fn emit<E: Event>(&mut self, event: E) -> Result<(), EmitError<E>> {
        emit::now(self.core(), event)
    }

    /// Sends an event to one node, without waiting.
    ///
    /// # Errors
    ///
    /// The same as [`Context::emit`], or `NotMember` if no live member has this id.
    pub fn send<E: Event>(&mut self, to: NodeId, event: E) -> Result<(), SendError<E>> {
        send::now(self.core(), to, event)
    }

    /// Takes the token to answer this turn's request later. The handler returns the second value.
    ///
    /// Take it after everything that can fail: an error that the handler returns afterwards does not reach the requester.
    ///
    /// ```
    /// # use devts::{Context, Deferred, Event, Node, Result};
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
        let replier = self.turn.replier.take();
        if let Some(replier) = &replier {
            self.turn.deferred = replier.request();
        }
        (Reply::new(replier), Deferred(PhantomData))
    }

    /// Takes this node's end of the channel that the event opens.
    ///
    /// The types are those of the opener: it sends `Up`, so this end receives `Up` and sends `Down`.
    ///
    /// # Errors
    ///
    /// If the event was not given to `open`, or the channel was taken already.
    pub fn accept<Up, Down>(&mut self) -> Result<Channel<Down, Up>, ChannelError>
    where
        Up: DeserializeOwned,
        Down: Serialize,
    {
        let endpoint = self.turn.opened.take().ok_or(ChannelError::NotOpened)?;
        Ok(Channel::new(self.core().clone(), endpoint))
    }

    /// Runs a future beside the node's turns, until it ends or the node stops. It may wait for other nodes.
    ///
    /// The future runs in the current `tracing` span, unless it is spawned inside [`untraced`].
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Task {
        Task(self.core().spawn(future))
    }

    /// Runs blocking work on a thread for such work. A panic of the work continues where the result is awaited.
    ///
    /// ```
    /// # struct Adder { sum: u64 }
    /// # #[devts::node("adder")] impl devts::Node for Adder {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Adder { sum: 0 }).await?;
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

    /// Whether the turn repeats one of an earlier process, to bring the node to the state on its disk ([`crate::Builder::data`]).
    ///
    /// `emit`, `send`, `spawn` and `stop` do nothing then, since they had their effect. Only handlers with other effects need to ask, such as those
    /// that print or call a web service.
    pub fn is_replay(&self) -> bool {
        self.core().is_replay()
    }

    /// Declares that every change of this node's state follows from an event. Call it in the hook `joined`.
    ///
    /// Then the state on disk ([`crate::Builder::data`]) is written at checkpoints only, and not a second after a turn that may have changed it
    /// without an event.
    pub fn set_event_sourced(&self) {
        self.core().event_sourced.store(true, Relaxed);
    }

    /// Monotonic time since a fixed point that the runtime chooses. Simulated in a simulator.
    ///
    /// It means nothing to other nodes, nor to the next process of this one. Send and store [`wall`](crate::Cluster::wall).
    pub fn now(&self) -> Duration {
        self.core().runtime.now()
    }

    /// 64 random bits. Not for secrets: they follow from a random seed of the runtime.
    pub fn random(&mut self) -> u64 {
        self.rng.next_u64()
    }

    /// Asks the node to stop after its queued turns. See [`NodeHandle::stop`].
    pub fn stop(&self) {
        self.core().request_stop();
    }
}

impl<N: Send + 'static> Context<N> {
    /// Runs a future beside the node's turns, then a new turn with its output.
    ///
    /// This is how to wait for other nodes without blocking this one.
    ///
    /// ```
    /// # struct Adder { sum: u64 }
    /// # #[devts::node("adder")] impl devts::Node for Adder {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Adder { sum: 1 }).await?;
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
        Task(self.core().spawn_with(|task| async move {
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

    /// Runs a turn periodically, until the task is cancelled or the node stops.
    ///
    /// A late turn runs once, not once for each missed period. The turns are not part of the current trace.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # struct Clock { ticks: u32 }
    /// # #[devts::node("clock")] impl devts::Node for Clock {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let node = devts::join((), Clock { ticks: 0 }).await?;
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
        let (handle, turn) = (self.handle(), Arc::new(Mutex::new(turn)));
        let timer = |task: AbortHandle| async move {
            let runtime = handle.core.runtime.clone();
            let mut next = runtime.now().saturating_add(period);
            loop {
                runtime.sleep(next.saturating_sub(runtime.now())).await;
                let (done, ended) = oneshot();
                let (task, turn) = (task.clone(), turn.clone());
                let is_queued = handle.push(Box::new(move |node, cx| {
                    Box::pin(async move {
                        let _done = done;
                        if !task.is_aborted() {
                            lock(&turn)(node, cx);
                        }
                    })
                }));
                if !is_queued {
                    return; // the node has no more turns
                }
                let _: Option<()> = ended.await;
                let (now, due) = (runtime.now(), next.saturating_add(period));
                next = if due > now { due } else { now.saturating_add(period) };
            }
        };
        Task(untraced(|| self.core().spawn_with(timer)))
    }
}

impl<N> fmt::Debug for Context<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context {{ node: {:?}, from: {} }}", self.handle, self.turn.from)
    }
}

/// A future or timer that runs beside the node's turns. Dropping the handle does not stop it.
#[derive(Clone, Debug)]
pub struct Task(AbortHandle);

impl Task {
    pub(crate) fn new(handle: AbortHandle) -> Task {
        Task(handle)
    }

    /// Cancels the task: its future is dropped, and a turn that it has queued does not run.
    pub fn cancel(&self) {
        self.0.abort();
    }
}
