//! Tests shutting down a runtime while a node is running on it. Callers on other runtimes must get an error
//! instead of hanging.

use crate::common::ArcRuntime;
use devts::errors::{ChannelError, JoinError, RequestError, StopError, TurnError};
use devts::handlers::{Answer, Events, Handler};
use devts::settings::Profile;
use devts::{Channel, Context, Event, Node, NodeHandle, NodeId, Smol, Tokio};
use devts_sim::{Fault, MachineId, World};
use futures_util::future::{Either, join_all, poll_immediate, select};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::fmt::Debug;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

/// Opens a channel that the receiver keeps open.
#[derive(Serialize, Deserialize, Event)]
#[event("test.open")]
struct Open;

/// A request that is never answered.
#[derive(Serialize, Deserialize, Event)]
#[event("test.ask", reply = u64)]
struct Ask(Vec<u8>);

/// A node that never replies. The reference count of `alive` shows whether the node has been dropped.
#[derive(Default)]
struct Silent {
    alive: Arc<()>,
    channels: Vec<Channel<u64, u64>>,
    pending: Vec<devts::handlers::Reply<u64>>,
}

impl Node for Silent {
    fn kind() -> &'static str {
        "silent"
    }
    fn events(on: &mut Events<Self>) {
        on.event::<Open>();
        on.event::<Ask>();
    }
}

impl Handler<Open> for Silent {
    async fn handle(&mut self, _: Open, cx: &mut Context<Self>) -> devts::Result<Answer<()>> {
        self.channels.push(cx.accept()?);
        Ok(().into())
    }
}

impl Handler<Ask> for Silent {
    async fn handle(&mut self, _: Ask, cx: &mut Context<Self>) -> devts::Result<Answer<u64>> {
        let (reply, later) = cx.defer();
        self.pending.push(reply);
        Ok(Answer::Later(later))
    }
}

type Waiting<'a> = Pin<Box<dyn Future<Output = String> + 'a>>;

/// Awaits a future and returns its name with its output.
fn output_of<'a, T: Debug>(name: &'a str, future: impl Future<Output = T> + 'a) -> Waiting<'a> {
    Box::pin(async move { format!("{name}: {:?}", future.await) })
}

/// Returns a request large enough that a few of them fill every queue.
fn large() -> Ask {
    Ask(vec![0; 16 * 1024])
}

/// Returns one future for each operation that can wait for the node, except joining.
fn waiting<'a>(
    node: &'a NodeHandle<Silent>,
    to: NodeId,
    channels: &'a [Channel<u64, u64>; 2],
) -> Vec<Waiting<'a>> {
    let mut membership = node.membership();
    vec![
        output_of("membership", async move { while membership.next().await.is_some() {} }),
        output_of("stopped", node.stopped()),
        output_of("with", node.with(|_, _| ())),
        output_of("call", node.call(|_, _| Box::pin(async {}))),
        output_of("open channel", channels[0].recv()),
        output_of("new channel", channels[1].recv()),
        output_of("channel's writer", async { while channels[0].send(1).await.is_ok() {} }),
        output_of("request", node.request(to, large())),
        output_of("own request", node.request(node.id(), large())),
        output_of("delivered", node.send(to, large()).delivered()),
        output_of("emit", async { while node.emit(large()).await.is_ok() {} }),
        output_of("send", async move { while node.send(to, large()).await.is_ok() {} }),
        output_of("own send", async { while node.send(node.id(), large()).await.is_ok() {} }),
        output_of("request under backpressure", node.request(to, large())),
    ]
}

fn expected_errors(to: NodeId) -> Vec<String> {
    let line = |name, output: &dyn Debug| format!("{name}: {output:?}");
    let turn = Err::<(), _>(TurnError::Stopped);
    let channel = Err::<Option<u64>, _>(ChannelError::Stopped);
    let request = Err::<u64, _>(RequestError::Stopped);
    vec![
        line("membership", &()),
        line("stopped", &Err::<(), _>(StopError::HostGone)),
        line("with", &turn),
        line("call", &turn),
        line("open channel", &channel),
        line("new channel", &channel),
        line("channel's writer", &()),
        line("request", &request),
        line("own request", &request),
        line("delivered", &Err::<(), _>(devts::errors::SendError::<Ask>::Unacknowledged { to })),
        line("emit", &()),
        line("send", &()),
        line("own send", &()),
        line("request under backpressure", &request),
    ]
}

/// A runtime and its `block_on` function. The runtime's tasks only make progress during calls to `run`.
struct Driven<'a> {
    runtime: ArcRuntime,
    run: &'a dyn Fn(Waiting<'_>) -> String,
}

/// Asserts that every waiting caller gets the expected error after `end` shuts down the runtime `ending`.
fn all_callers_get_an_error(ending: &Driven<'_>, surviving: &Driven<'_>, end: impl FnOnce()) {
    let join = |at: &Driven<'_>, seeds: Vec<String>, node| {
        devts::join(seeds, node).runtime(at.runtime.clone()).profile(Profile::Local).into_future()
    };
    let mut other = None;
    let mut started = None;
    (surviving.run)(output_of("join", async {
        other = Some(join(surviving, vec![], Silent::default()).await.unwrap());
    }));
    let other = other.unwrap();
    let silent = Silent::default();
    let alive = Arc::downgrade(&silent.alive);
    (ending.run)(output_of("join", async {
        let node = join(ending, vec![other.address().to_string()], silent).await.unwrap();
        let channel = node.open::<_, u64, u64>(other.id(), Open).await.unwrap();
        channel.send(1).await.unwrap();
        started = Some((node, channel));
    }));
    let (handle, opened) = started.unwrap();
    let to = other.id();
    let joining = join(ending, vec![], Silent::default());
    // The runtime is no longer driven, so all of these futures stay pending.
    let last = output_of("all", async {
        let channels = [opened, handle.open::<_, u64, u64>(to, Open).await.unwrap()];
        let mut waiting = waiting(&handle, to, &channels);
        waiting.push(output_of("join", joining));
        for future in &mut waiting {
            assert_eq!(poll_immediate(future).await, None);
        }
        end();
        let mut outputs = with_timeout(&surviving.runtime, join_all(waiting)).await;
        let join = outputs.pop().unwrap();
        assert_eq!(join, format!("join: Err({:?})", JoinError::Stopped));
        assert_eq!(outputs, expected_errors(to));
        assert_eq!(handle.with(|_, _| ()).await, Err(TurnError::Stopped));
        assert_eq!(handle.stop().await, Err(StopError::HostGone));
        assert_eq!(alive.strong_count(), 0, "the node is dropped");
        other.stop().await.unwrap();
    });
    (surviving.run)(last);
}

async fn with_timeout<T>(runtime: &ArcRuntime, future: impl Future<Output = T>) -> T {
    match select(pin!(future), runtime.sleep(Duration::from_secs(300))).await {
        Either::Left((output, _)) => output,
        Either::Right(_) => panic!("a caller still waits after the runtime shut down"),
    }
}

/// Runs the check with the surviving node on smol, which has its own thread.
fn all_callers_on_smol_get_an_error(ending: &Driven<'_>, end: impl FnOnce()) {
    let smol = Smol::with_threads(1).unwrap();
    let surviving = Driven { runtime: Arc::new(smol.clone()), run: &|future| smol.block_on(future) };
    all_callers_get_an_error(ending, &surviving, end);
}

#[test]
fn all_callers_get_an_error_when_the_executor_is_dropped() {
    let executor = Arc::new(async_executor::Executor::new());
    let runtime = Smol::with_executor(executor.clone()).unwrap();
    let ending = Driven { runtime: Arc::new(runtime.clone()), run: &|future| runtime.block_on(future) };
    all_callers_on_smol_get_an_error(&ending, || drop(executor));
}

#[test]
fn all_callers_get_an_error_when_the_runtime_shuts_down() {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let runtime = Arc::new(Tokio::from_handle(tokio.handle().clone()).unwrap());
    let tokio = RefCell::new(Some(tokio));
    let run = |future: Waiting<'_>| tokio.borrow().as_ref().unwrap().block_on(future);
    let ending = Driven { runtime, run: &run };
    all_callers_on_smol_get_an_error(&ending, || tokio.take().unwrap().shutdown_background());
}

#[test]
#[ignore = "slow"]
fn all_callers_get_an_error_when_the_machine_is_killed() {
    for (seed, off) in crate::common::seeds().flat_map(|seed| [(seed, false), (seed, true)]) {
        let world = World::new(seed);
        let run = |future: Waiting<'_>| world.block_on(future).unwrap();
        let [ending, surviving] =
            ["n1", "n2"].map(|name| Driven { runtime: Arc::new(world.machine(name)), run: &run });
        let node = MachineId(0);
        let fault = if off { Fault::power_off(node) } else { Fault::kill(node) };
        all_callers_get_an_error(&ending, &surviving, || world.apply(&fault).unwrap());
    }
}

#[test]
fn stop_returns_an_error_if_the_runtime_shuts_down_first() {
    let executor = Arc::new(async_executor::Executor::new());
    let driven = Smol::with_executor(executor.clone()).unwrap();
    let node = devts::join((), Silent::default()).runtime(driven.clone()).profile(Profile::Local);
    let node = driven.block_on(node.into_future()).unwrap();
    let mut stop = Box::pin(node.stop());
    on_this_thread(async {
        assert_eq!(poll_immediate(&mut stop).await, None);
        drop(executor);
        assert_eq!(stop.await, Err(StopError::HostGone));
    });
}

fn on_this_thread<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}
