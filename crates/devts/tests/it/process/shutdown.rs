//! Readiness, and the order and result of a process's shutdown.

use super::{Cache, Chat, Instance};
use crate::common::{ArcRuntime, Count, Fail, Ledger};
use devts::errors::JoinError;
use devts::{Context, Node, Process};
use futures_util::FutureExt;
use futures_util::future::join;
use std::future::{pending, ready};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

in_virtual_time!(
    guarded_work_finishes_first_and_then_nodes_stop_in_reverse_order,
    run_until_returns_the_error_of_the_server_after_stopping_all_nodes,
    run_until_returns_the_error_of_a_node_that_joined_later,
    process_is_ready_only_while_all_its_nodes_are,
    join_that_overlaps_a_stop_leaves_no_node_running,
    stop_ends_a_join_that_waits_for_a_majority,
);

type Log = Arc<Mutex<Vec<&'static str>>>;

/// Records its name when it stops.
struct Part(&'static str, Log);

#[devts::node("part")]
impl Node for Part {
    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.1.lock().unwrap().push(self.0);
    }
}

struct SlowStarter;

#[devts::node("slow-starter")]
impl Node for SlowStarter {
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        cx.sleep(Duration::from_secs(2)).await;
        Ok(())
    }
}

async fn guarded_work_finishes_first_and_then_nodes_stop_in_reverse_order(runtime: ArcRuntime) {
    let log = Log::default();
    let process = Process::new(());
    let first = process.join(Part("first", log.clone())).runtime(runtime.clone()).await.unwrap();
    process.join(Part("second", log.clone())).await.unwrap();
    let last = process.join(Ledger::default()).await.unwrap();

    let guard = first.delay_stop(Duration::from_secs(20)).unwrap();
    let job = async {
        runtime.sleep(Duration::from_secs(10)).await;
        assert_eq!(process.ready().unwrap_err().to_string(), "the process is stopping");
        assert!(!first.is_stopping());
        first.request(last.id(), Count).await.unwrap();
        log.lock().unwrap().push("job");
        drop(guard);
    };
    let (stopped, ()) = join(process.run_until(ready(())), job).await;
    stopped.unwrap();
    assert_eq!(*log.lock().unwrap(), ["job", "second", "first"]);
}

async fn run_until_returns_the_error_of_the_server_after_stopping_all_nodes(runtime: ArcRuntime) {
    let instance = Instance::start(Process::new(()), |first| first.runtime(runtime.clone())).await;
    let mut signal = Box::pin(instance.process.shutdown_signal());
    assert_eq!(signal.as_mut().now_or_never(), None);
    let server = ready(Err::<(), _>(io::Error::other("port 8080 is in use")));
    let error = instance.process.run_until(server).await.unwrap_err();
    assert_eq!(error.to_string(), "port 8080 is in use");
    signal.await;
    instance.process.shutdown_signal().await;
    for node in instance.nodes() {
        node.stats().await.unwrap_err();
    }
    let error = instance.process.run_until(pending::<()>()).await.unwrap_err();
    assert!(error.to_string().contains("no running node"), "{error}");
}

async fn run_until_returns_the_error_of_a_node_that_joined_later(runtime: ArcRuntime) {
    let process = Process::new(());
    let first = process.join(Cache).runtime(runtime.clone()).await.unwrap();
    let server = async {
        let ledger = process.join(Ledger::default()).await.unwrap();
        first.request(ledger.id(), Fail { panic: true }).await.unwrap_err();
        pending::<()>().await;
    };
    let error = process.run_until(server).await.unwrap_err();
    assert!(error.to_string().contains("on purpose"), "{error}");
    first.stopped().await.unwrap();
}

async fn process_is_ready_only_while_all_its_nodes_are(runtime: ArcRuntime) {
    let process = Process::new(());
    let reason = || process.ready().unwrap_err().to_string();
    assert_eq!(reason(), "the process has no running node");
    let started = runtime.now();
    let cache = process.join(Cache).runtime(runtime.clone()).await.unwrap();
    assert!(runtime.now() - started < Duration::from_millis(100), "a single instance waits for no other");

    let during_join = async {
        runtime.sleep(Duration::from_secs(1)).await;
        reason()
    };
    let (slow, during_join) = join(process.join(SlowStarter).into_future(), during_join).await;
    assert_eq!(during_join, "a node of the process is still joining");
    assert_eq!(process.ready(), Ok(()));

    let slow = slow.unwrap();
    slow.mark_not_ready("warming up");
    assert_eq!(reason(), "node `slow-starter` is not ready: warming up");
    assert_eq!(process.ready().unwrap_err().kind(), Some("slow-starter"));
    cache.mark_not_ready("empty");
    assert_eq!(process.ready().unwrap_err().kind(), None, "tolerating one node must not hide the other");
    cache.mark_ready();
    slow.mark_ready();
    assert_eq!(process.ready(), Ok(()));

    slow.stop_with_error("broken");
    slow.stopped().await.unwrap_err();
    assert_eq!(process.ready().unwrap_err().kind(), Some("slow-starter"));
    assert!(process.stop().await.unwrap_err().to_string().contains("broken"));
}

async fn stop_ends_a_join_that_waits_for_a_majority(runtime: ArcRuntime) {
    let address = runtime.transport().listen(([127, 0, 0, 1], 0).into()).await.unwrap().address();
    let process = Process::new(address);
    let stop = async {
        runtime.sleep(Duration::from_secs(1)).await;
        process.stop().await.unwrap();
        runtime.transport().listen(address).await.unwrap();
    };
    let waiting = process.join(Cache).runtime(runtime.clone()).bind(address).expect(3);
    let (joined, ()) = join(waiting.into_future(), stop).await;
    assert!(matches!(joined, Err(JoinError::Stopped)), "{joined:?}");
}

async fn join_that_overlaps_a_stop_leaves_no_node_running(runtime: ArcRuntime) {
    let process = Process::new(());
    let first = process.join(Cache).runtime(runtime.clone()).await.unwrap();
    let stop = async {
        runtime.sleep(Duration::from_secs(1)).await;
        process.stop().await.unwrap();
    };
    let (slow, ()) = join(process.join(SlowStarter).into_future(), stop).await;
    assert!(matches!(slow, Err(JoinError::Stopped)));
    assert!(matches!(process.join(Chat).await, Err(JoinError::Stopped)));
    runtime.transport().listen(first.address()).await.unwrap();
}
