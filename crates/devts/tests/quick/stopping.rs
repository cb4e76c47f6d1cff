//! Tests stopping a node: queued turns still run, later calls fail, and no task is left behind.

use crate::common::{ArcRuntime, Count, Ledger, Note, ledger, ledgers, stop, until};
use devts::errors::{RequestError, SendError, StopError, TurnError};
use devts::handlers::{Deferred, Reply};
use devts::rt::{BoxFuture, Runtime, Transport};
use devts::{Config, Context, Event, Node, NodeHandle, NodeId, Process};
use devts_fixtures::forward;
use futures_util::future::{join, join_all, join3};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::runtime::Builder;

on_every_runtime!(
    a_stop_runs_queued_turns_first,
    a_delivered_event_is_handled_even_if_the_node_stops,
    messages_to_self_are_handled_before_the_node_stops,
    calls_after_a_stop_return_an_error,
    hanging_handler_is_dropped_at_the_stop_timeout,
    a_node_can_stop_itself,
    a_task_continues_after_it_has_stopped_its_node,
    run_until_stops_the_node_when_its_future_completes,
    a_stop_leaves_no_task_running,
);

in_virtual_time!(
    stop_waits_for_deferred_replies_to_accepted_requests,
    stop_gives_up_on_deferred_replies_at_its_timeout,
);

async fn a_stop_runs_queued_turns_first(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let ran = Arc::new(AtomicUsize::new(0));
    let hook_ran = Arc::new(AtomicUsize::new(0));
    let sleep = runtime.sleep(Duration::from_millis(50));
    let slow = nodes[0].call(move |_, _| Box::pin(sleep));
    let count = hook_ran.clone();
    let hook = nodes[0].with(move |ledger, _| {
        ledger.stopping = Some(Box::new(move |_| {
            count.fetch_add(1, SeqCst);
        }));
    });
    let queued = (0..10).map(|number| {
        let ran = ran.clone();
        nodes[0].with(move |_, cx| {
            ran.fetch_add(1, SeqCst);
            cx.emit(Note(number)).unwrap();
        })
    });
    let turns = join3(slow, hook, join_all(queued));
    let (.., stopped) = join(turns, nodes[0].stop()).await;
    stopped.unwrap();
    assert_eq!((ran.load(SeqCst), hook_ran.load(SeqCst)), (10, 1));
    // All events that were emitted before the leave have arrived.
    assert_eq!(nodes[1].with(|ledger, _| ledger.total()).await, Ok(10));
    nodes[1].stop().await.unwrap();
}

async fn a_delivered_event_is_handled_even_if_the_node_stops(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    for _ in 0..5 {
        let leaving = ledger(&runtime, nodes[0].address()).must_join().await.unwrap();
        let to = leaving.id();
        let handled = Arc::new(AtomicUsize::new(0));
        let last = handled.clone();
        let delivered = Cell::new(0);
        let hook = leaving.with(move |ledger, _| {
            ledger.stopping = Some(Box::new(move |ledger| last.store(ledger.total(), SeqCst)));
        });
        hook.await.unwrap();
        let sending = async {
            while nodes[0].send(to, Note(1)).delivered().await.is_ok() {
                delivered.update(|count| count + 1);
            }
        };
        let stopping = async {
            until(&runtime, async || delivered.get() > 5).await;
            leaving.stop().await.unwrap();
        };
        join(sending, stopping).await;
        assert_eq!(handled.load(SeqCst), delivered.get());
    }
    stop(nodes).await;
}

async fn messages_to_self_are_handled_before_the_node_stops(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let handled = Arc::new(AtomicUsize::new(0));
    let last = handled.clone();
    let sleep = runtime.sleep(Duration::from_millis(30));
    let turn = node.call(move |ledger, cx| {
        ledger.stopping = Some(Box::new(move |ledger| last.store(ledger.total(), SeqCst)));
        Box::pin(async move {
            sleep.await;
            let handle = cx.handle();
            cx.send(cx.id(), Note(1)).unwrap();
            handle.send(cx.id(), Note(2)).delivered().await.unwrap();
            handle.emit(Note(3)).include_self().await.unwrap();
        })
    });
    let (turn, stopped) = join(turn, node.stop()).await;
    turn.unwrap();
    stopped.unwrap();
    assert_eq!(handled.load(SeqCst), 3);
}

async fn calls_after_a_stop_return_an_error(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let node = &nodes[0];
    let other = nodes[1].id();
    let waiting = node.request(other, Count);
    drop(waiting);
    node.stop().await.unwrap();
    node.stop().await.unwrap();
    node.stopped().await.unwrap();
    assert!(matches!(node.emit(Note(1)).await, Err(devts::errors::EmitError::Stopped(_))));
    assert!(matches!(
        node.send(other, Note(1)).await,
        Err(SendError::Stopped(_) | SendError::NotMember { .. })
    ));
    let error = node.request(other, Count).await.unwrap_err();
    assert!(matches!(error, RequestError::Stopped | RequestError::NotMember { .. }), "{error}");
    assert_eq!(node.with(|_, _| ()).await, Err(TurnError::Stopped));
    assert_eq!(node.set_info(&1), Err(devts::errors::InfoError::Stopped));
    nodes[1].stop().await.unwrap();
}

async fn hanging_handler_is_dropped_at_the_stop_timeout(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.stop_timeout = Duration::from_millis(100);
    let node = ledger(&runtime, ()).config(config).await.unwrap();
    let dropped = Arc::new(());
    let held = dropped.clone();
    let endless = node.call(move |_, _| {
        Box::pin(async move {
            let _held = held;
            std::future::pending::<()>().await;
        })
    });
    let (endless, stopped) = join(endless, node.stop()).await;
    assert_eq!((endless, stopped), (Err(TurnError::Stopped), Err(StopError::TurnsDropped)));
    assert_eq!(Arc::strong_count(&dropped), 1);
}

/// The turn emits first, which wakes the driver on the same tokio worker that the turn then blocks.
#[test]
fn stop_completes_while_a_turn_blocks_its_thread() {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let adapter: ArcRuntime = Arc::new(devts::Tokio::from_handle(runtime.handle().clone()).unwrap());
    let mut config = Config::local();
    config.stop_timeout = Duration::from_millis(100);
    let node = runtime.block_on(async { ledger(&adapter, ()).config(config).await.unwrap() });
    let (release, released) = mpsc::channel::<()>();
    let (blocks, blocked) = mpsc::channel();
    let turn = node.clone();
    runtime.spawn(async move {
        let blocking = turn.with(move |_, cx| {
            cx.emit(Note(1)).unwrap();
            blocks.send(()).unwrap();
            released.recv_timeout(Duration::from_secs(30))
        });
        blocking.await
    });
    blocked.recv().unwrap();
    let stopped = runtime.block_on(node.stop());
    let in_time = release.send(()).is_ok();
    assert_eq!((stopped, in_time), (Err(StopError::TurnsDropped), true));
    runtime.shutdown_background();
}

async fn a_node_can_stop_itself(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    node.with(|_, cx| cx.stop()).await.unwrap();
    node.stopped().await.unwrap();
    let node = ledger(&runtime, ()).await.unwrap();
    let handle = node.clone();
    let inside = node.call(move |_, _| Box::pin(async move { handle.stop().await })).await.unwrap();
    assert_eq!(inside, Err(StopError::InTurn));
    node.stopped().await.unwrap();
}

/// Such a task might then exit the process, for example.
async fn a_task_continues_after_it_has_stopped_its_node(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let handle = node.clone();
    let continued = Arc::new(AtomicUsize::new(0));
    let count = continued.clone();
    node.spawn(async move {
        handle.stop().await.unwrap();
        count.fetch_add(1, SeqCst);
    });
    node.stopped().await.unwrap();
    until(&runtime, async || continued.load(SeqCst) == 1).await;
}

async fn run_until_stops_the_node_when_its_future_completes(runtime: ArcRuntime) {
    let process = Process::new(()).with_runtime(runtime.clone());
    let node = process.join(Ledger::default()).await.unwrap();
    process.run_until(runtime.sleep(Duration::from_millis(10))).await.unwrap();
    assert_eq!(node.with(|_, _| ()).await, Err(TurnError::Stopped));
    let process = Process::new(()).with_runtime(runtime.clone());
    let node = process.join(Ledger::default()).await.unwrap();
    let server = async {
        node.with(|_, cx| cx.stop()).await.unwrap();
        std::future::pending::<()>().await;
    };
    process.run_until(server).await.unwrap();
}

/// A request that is answered after a delay.
#[derive(Serialize, Deserialize, Event)]
#[event("test.later", reply = u64)]
enum Later {
    /// A spawned task forwards the request to another node.
    Task {
        other: u64,
    },
    /// A later turn sends the reply.
    Turn,
    Never,
}

struct Slow {
    runtime: ArcRuntime,
    kept: Vec<Reply<u64>>,
}

#[devts::node("slow")]
impl Node for Slow {
    #[on]
    fn later(&mut self, event: Later, cx: &mut Context<Self>) -> Deferred<u64> {
        let ((reply, later), sleep) = (cx.defer(), self.runtime.sleep(Duration::from_millis(100)));
        match event {
            Later::Task { other } => {
                let cluster = cx.handle();
                cx.spawn(async move {
                    sleep.await;
                    match cluster.request(NodeId::new(other).unwrap(), Count).await {
                        Ok(count) => reply.send(count),
                        Err(error) => reply.fail(error),
                    }
                });
            }
            Later::Turn => _ = cx.then(sleep, |_, _, ()| reply.send(0)),
            Later::Never => self.kept.push(reply),
        }
        later
    }
}

async fn slow(runtime: &ArcRuntime, other: &NodeHandle<Ledger>, stop_timeout: Duration) -> NodeHandle<Slow> {
    let mut config = Config::local();
    config.stop_timeout = stop_timeout;
    let slow = Slow { runtime: runtime.clone(), kept: Vec::new() };
    let slow = devts::join(other.address(), slow).runtime(runtime.clone()).config(config).must_join();
    let slow = slow.await.unwrap();
    until(runtime, async || other.view().member(slow.id()).is_some()).await;
    slow
}

async fn stop_waits_for_deferred_replies_to_accepted_requests(runtime: ArcRuntime) {
    let other = ledger(&runtime, ()).await.unwrap();
    let slow = slow(&runtime, &other, Duration::from_secs(20)).await;
    let event = |number| if number % 2 == 0 { Later::Turn } else { Later::Task { other: other.id().get() } };
    let requested = join_all((0..20).map(|number| other.request(slow.id(), event(number))));
    let own_response = slow.request(slow.id(), Later::Turn);
    let stopping = async {
        let accepted = async || slow.stats().await.unwrap().queue("requests").unwrap().held;
        until(&runtime, async || accepted().await == 20).await;
        slow.stop().await
    };
    let (answers, own_response, stopped) = join3(requested, own_response, stopping).await;
    assert_eq!((answers, own_response, stopped), (vec![Ok(0); 20], Ok(0), Ok(())));
    stop([other]).await;
}

async fn stop_gives_up_on_deferred_replies_at_its_timeout(runtime: ArcRuntime) {
    let other = ledger(&runtime, ()).await.unwrap();
    let slow = slow(&runtime, &other, Duration::from_millis(400)).await;
    let requested = other.request(slow.id(), Later::Never);
    let stopping = async {
        until(&runtime, async || slow.with(|slow, _| slow.kept.len()).await == Ok(1)).await;
        slow.stop().await
    };
    let (answer, stopped) = join(requested, stopping).await;
    assert!(matches!(answer, Err(RequestError::Remote { .. } | RequestError::PeerDown { .. })), "{answer:?}");
    assert_eq!(stopped, Ok(()));
    stop([other]).await;
}

/// A runtime wrapper that counts the running tasks.
#[derive(Clone, Debug)]
struct Counting {
    runtime: ArcRuntime,
    live: Arc<AtomicUsize>,
}

/// Decrements the task count on drop.
struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl Runtime for Counting {
    forward!(runtime: sleep, now, wall, blocking, fill_random, transport);

    fn name(&self) -> &'static str {
        "counting"
    }
    fn spawn(&self, future: BoxFuture<()>) {
        self.live.fetch_add(1, SeqCst);
        let counted = Counted(self.live.clone());
        self.runtime.spawn(Box::pin(async move {
            let _counted = counted;
            future.await;
        }));
    }
}

async fn a_stop_leaves_no_task_running(runtime: ArcRuntime) {
    let counting = Counting { runtime: runtime.clone(), live: Arc::default() };
    let other = ledger(&runtime, ()).await.unwrap();
    let node = ledger(&runtime, other.address()).runtime(counting.clone()).must_join().await.unwrap();
    node.with(|_, cx| {
        cx.every(Duration::from_millis(1), |_, _| ());
        cx.spawn(std::future::pending());
    })
    .await
    .unwrap();
    assert!(
        counting.live.load(SeqCst) >= 4,
        "dispatch, driver, acceptor, and the two tasks that the turn started"
    );
    node.stop().await.unwrap();
    until(&runtime, async || counting.live.load(SeqCst) == 0).await;
    let error = ledger(&runtime, 1).must_join().runtime(counting.clone()).timeout(Duration::from_millis(50));
    error.await.unwrap_err();
    until(&runtime, async || counting.live.load(SeqCst) == 0).await;
    other.stop().await.unwrap();
}
