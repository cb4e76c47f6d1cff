//! Nodes built from closures instead of a `Node` impl. They use the same handler table and turns as any other
//! node.

use crate::api::cluster::Cluster;
use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::events::{Entry, Events, Runner};
use crate::api::node::{IntoReply, Node};
use crate::api::outcome::{Failure, reject};
use crate::api::task::Task;
use crate::api::turn::BoxTurn;
use crate::config::OnPanic;
use crate::message::bytes::Bytes;
use crate::message::event::{Event, Older};
use crate::node_core::outcomes::RunningHandler;
use crate::node_core::turn::{Guarded, TurnMarker, guard};
use crate::node_core::{Cause, Core};
use crate::start::builder::Builder;
use crate::start::seeds::ToSeeds;
use crate::start::state_slot::{Permit, State, StateSlot};
use devts_codec::encode::{Codec, DecodeError};
use devts_proto::engine::Outcome;
use devts_proto::{Life, NodeId};
use serde::Serialize;
use std::borrow::Cow;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

/// Starts building a node from closures. Set its state first, then add handlers.
///
/// ```
/// use devts::closures::{Cx, State, app};
/// use devts::{Event, Result};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize, Event)]
/// #[event("add", reply = i64)]
/// struct Add(i64);
///
/// fn main() -> Result {
///     devts::block_on(async {
///         let sum = app("sum")
///             .state(0i64)
///             .on(async |mut sum: State<i64>, Add(number): Add, _cx: Cx| {
///                 *sum += number;
///                 *sum
///             })
///             .join(())
///             .await?;
///         assert_eq!(sum.request(sum.id(), Add(42)).await?, 42);
///         Ok(sum.stop().await?)
///     })
/// }
/// ```
///
/// A closure that uses `?` must declare its return type, such as `-> devts::Result<i64>`. A closure that
/// captures a value must clone it for each turn:
///
/// ```
/// # use devts::{Event, closures::{Cx, State, app}};
/// # #[derive(serde::Serialize, serde::Deserialize, Event)]
/// # #[event("line")]
/// # struct Line(String);
/// # let path = std::path::PathBuf::new();
/// let writer = app("writer").state(()).on(move |_: State<()>, Line(text): Line, cx: Cx| {
///     let path = path.clone();
///     async move { Ok::<(), std::io::Error>(cx.unblock(move || std::fs::write(path, text)).await?) }
/// });
/// ```
pub fn app(kind: impl Into<String>) -> NewApp {
    NewApp { kind: kind.into() }
}

/// An app whose state has not been set yet. Created by [`app`].
#[derive(Debug)]
#[must_use = "an app does nothing until it joins"]
pub struct NewApp {
    kind: String,
}

impl NewApp {
    /// Sets the state that all handlers share. Use `()` for a stateless app.
    pub fn state<S: Send + 'static>(self, state: S) -> App<S> {
        App { kind: self.kind, state_slot: StateSlot::exclusive(state), events: Events::new() }
    }
}

/// A builder for a node made of closures. See [`app`].
#[must_use = "an app does nothing until it joins"]
pub struct App<S> {
    kind: String,
    state_slot: StateSlot<S>,
    events: Events<AppNode<S>>,
}

impl<S: Send + 'static> App<S> {
    /// Adds the handler for events of type `E`.
    ///
    /// The closure receives the state, the event and a [`Cx`]. It returns `()`, the event's reply, or a
    /// `Result` of either.
    pub fn on<E, F, T>(mut self, handler: F) -> App<S>
    where
        E: Event,
        F: Fn(State<S>, E, Cx) -> T + Send + Sync + 'static,
        T: Future<Output: IntoReply<E::Reply>> + Send + 'static,
    {
        let mut closure = Closure { events: &mut self.events, handler: Arc::new(handler) };
        closure.register::<E, E, T>(EventReader::next::<E>);
        E::older(&mut closure);
        self
    }

    /// Adds a fallback handler for all versions of the event `name` that have no typed handler.
    ///
    /// The closure receives the encoded bytes, which it can decode with [`Cx::codec`].
    pub fn on_named<F, T>(mut self, name: impl Into<String>, handler: F) -> App<S>
    where
        F: Fn(State<S>, Bytes, Cx) -> T + Send + Sync + 'static,
        T: Future<Output: IntoReply<()>> + Send + 'static,
    {
        let name: Cow<'static, str> = Cow::Owned(name.into());
        let next = |reader: &mut EventReader| reader.shared().map(|body| Ok(Bytes::from(body)));
        let handler = Arc::new(handler);
        let on = ClosureRunner { name: name.clone(), next, handler, reply: PhantomData::<fn(())> };
        self.events.add(Entry { name, typed: None, ty: None }, Box::new(on));
        self
    }

    /// Allows up to `turns` handlers to run concurrently, each with a clone of the state, which is typically
    /// an `Arc`.
    ///
    /// By default, handlers run one at a time with exclusive access to the state. Concurrent handlers may
    /// finish in any order, and a cycle of requests fails with `Timeout` instead of `Deadlock`. As in any
    /// turn, `emit`, `send` and `request` return `Full` rather than wait for capacity.
    pub fn concurrent(mut self, turns: usize) -> App<S>
    where
        S: Clone,
    {
        self.state_slot = self.state_slot.concurrent(turns);
        self
    }

    /// Joins a cluster. See [`join`](crate::join).
    pub fn join(self, seeds: impl ToSeeds) -> Builder<AppNode<S>> {
        Builder::new(seeds.to_seeds(), AppNode { state_slot: self.state_slot }, self.kind, self.events)
    }
}

impl<S> fmt::Debug for App<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "App {{ kind: {:?}, events: {:?} }}", self.kind, self.events)
    }
}

/// The [`Node`] implementation that runs an [`App`].
pub struct AppNode<S> {
    state_slot: StateSlot<S>,
}

impl<S> fmt::Debug for AppNode<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AppNode")
    }
}

impl<S: Send + 'static> Node for AppNode<S> {
    /// Unused, because each app provides its own kind and handler table.
    fn kind() -> &'static str {
        "app"
    }

    fn events(_: &mut Events<Self>) {}

    /// Waits for concurrent handlers that are still running.
    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.state_slot.wait_for_turns().await;
    }
}

/// The context passed to an app's handlers. It dereferences to the [`Cluster`], and can be cloned and kept
/// after the turn.
#[derive(Clone)]
pub struct Cx {
    cluster: Cluster,
    from: Life,
    codec: Codec,
}

impl Cx {
    /// Returns the event's codec, for handlers that receive raw bytes. See [`App::on_named`].
    pub fn codec(&self) -> Codec {
        self.codec
    }

    /// Returns the id of the node that sent the event.
    pub fn from(&self) -> NodeId {
        self.from.node
    }

    /// Like [`Cx::from`], but also returns the boot number, which identifies the sender's process.
    pub fn origin(&self) -> Life {
        self.from
    }

    /// Spawns a background task, which is aborted when the node stops.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Task {
        self.cluster.spawn(future)
    }

    /// Runs blocking work on the runtime's blocking thread pool. See [`Context::unblock`].
    pub fn unblock<T, W>(&self, work: W) -> impl Future<Output = T> + Send + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        crate::sync::unblock(self.cluster.core.runtime.clone(), work)
    }

    /// Requests the node to stop after its queued turns, without waiting.
    pub fn stop(&self) {
        self.cluster.core.request_stop();
    }
}

impl Deref for Cx {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl fmt::Debug for Cx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cx {{ node: {:?}, from: {} }}", self.cluster, self.from)
    }
}

/// Registers one closure for each version of `E`.
struct Closure<'a, S, F> {
    events: &'a mut Events<AppNode<S>>,
    handler: Arc<F>,
}

impl<S, F> Closure<'_, S, F> {
    /// Registers the closure for events of type `O`, converted to `E`.
    fn register<E, O, T>(&mut self, next: NextEvent<E>)
    where
        S: Send + 'static,
        E: Event,
        O: Event,
        F: Fn(State<S>, E, Cx) -> T + Send + Sync + 'static,
        T: Future<Output: IntoReply<E::Reply>> + Send + 'static,
    {
        let name = Cow::Borrowed(O::NAME);
        let handler = self.handler.clone();
        self.events.typed::<O>(Box::new(ClosureRunner {
            name,
            next,
            handler,
            reply: PhantomData::<fn(E::Reply)>,
        }));
    }
}

impl<S, E, F, T> Older<E> for Closure<'_, S, F>
where
    S: Send + 'static,
    E: Event,
    F: Fn(State<S>, E, Cx) -> T + Send + Sync + 'static,
    T: Future<Output: IntoReply<E::Reply>> + Send + 'static,
{
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.register::<E, O, T>(|reader| reader.next::<O>().map(|old| old.map(E::from)));
    }
}

type NextEvent<E> = fn(&mut EventReader) -> Option<std::result::Result<E, DecodeError>>;

/// The runner for one closure: it decodes each event, calls the closure and sends the reply.
struct ClosureRunner<E, F, R> {
    name: Cow<'static, str>,
    next: NextEvent<E>,
    handler: Arc<F>,
    reply: PhantomData<R>,
}

impl<S, E, F, T, R> Runner<AppNode<S>> for ClosureRunner<E, F, fn(R)>
where
    S: Send + 'static,
    E: Send + 'static,
    R: Serialize + Send + 'static,
    F: Fn(State<S>, E, Cx) -> T + Send + Sync + 'static,
    T: Future<Output: IntoReply<R>> + Send + 'static,
{
    fn run<'a>(&'a self, node: &'a mut AppNode<S>, cx: &'a mut Context<AppNode<S>>) -> BoxTurn<'a> {
        Box::pin(async move {
            while let Some(event) = cx.next(self.next) {
                cx.core().turn_counter.beat();
                let result = match event {
                    Ok(event) => self.handle(node, cx, event).await,
                    Err(error) => cx.settle::<R>(Err(Failure::Decode(error))),
                };
                if let Err(failure) = result {
                    reject(node, cx, self.name.to_string(), failure).await;
                }
                if cx.must_yield() {
                    return;
                }
            }
        })
    }
}

impl<E, F, R> ClosureRunner<E, F, fn(R)> {
    async fn handle<S, T>(
        &self,
        node: &mut AppNode<S>,
        cx: &mut Context<AppNode<S>>,
        event: E,
    ) -> std::result::Result<(), Failure>
    where
        S: Send + 'static,
        R: Serialize + Send + 'static,
        F: Fn(State<S>, E, Cx) -> T,
        T: Future<Output: IntoReply<R>> + Send + 'static,
    {
        let (state, permit) = node.state_slot.take().await;
        let cluster = Cluster { core: cx.core().clone() };
        let turn = (self.handler)(state, event, Cx { cluster, from: cx.origin(), codec: cx.turn.codec });
        match permit {
            Some(permit) => {
                run_concurrently::<R, _>(cx, turn, permit, self.name.to_string());
                Ok(())
            }
            None => {
                let answer = turn.await.into_reply();
                cx.settle(answer.map_err(Failure::Handler))
            }
        }
    }
}

/// Spawns a concurrent turn as a task, which holds `permit` until it finishes.
fn run_concurrently<R, T>(cx: &mut Context<impl Sized>, turn: T, permit: Permit, name: String)
where
    R: Serialize + Send + 'static,
    T: Future<Output: IntoReply<R>> + Send + 'static,
{
    let replier = cx.turn.replier.take();
    cx.turn.deferred = replier.as_ref().and_then(crate::api::reply::Replier::request);
    let core = cx.core().clone();
    let mark = TurnMarker::concurrent(&core);
    let running = cx.turn.event(&core).map(|event| core.outcomes.running(event));
    cx.spawn(async move {
        let _permit = permit;
        // Send the reply right away instead of holding it across an await, because it need not be `Sync`.
        let future = Box::pin(async { turn.await.into_reply() });
        let mut now = core.runtime.now();
        let answer = Guarded::new(&core, &mut now, (&name, mark), future).await;
        let text = match answer {
            Ok(Ok(crate::api::node::Answer::Now(reply))) => {
                running.into_iter().for_each(RunningHandler::succeed);
                let answered = guard(mark, || replier.into_iter().for_each(|to| to.answer(&reply)));
                return answered.err().into_iter().for_each(|text| _ = panicked(&core, text));
            }
            Ok(Ok(crate::api::node::Answer::Later(_))) => {
                "the handler returned the `Deferred` of another request".into()
            }
            Ok(Err(error)) => {
                core.counted().failed += 1;
                error.line()
            }
            Err(text) => panicked(&core, text),
        };
        match replier {
            Some(replier) => replier.refuse(Outcome::Remote, &text),
            None => {
                let kind = format!("failed {name}");
                let text = format!("the handler of event `{name}` failed: {text}");
                core.log_problem(log::Level::Warn, "devts::node", &kind, text);
            }
        }
    });
}

fn panicked(core: &Arc<Core>, text: String) -> String {
    core.counted().panicked += 1;
    core.log_problem(log::Level::Error, "devts::node", "panicked", format!("a turn panicked: {text}"));
    if core.on_panic == OnPanic::Stop {
        core.stop(Cause::Panicked(text.clone()));
    }
    format!("panicked: {text}")
}
