//! Tests stop guards, and the propagation of errors to `main`.

use crate::common::{ArcRuntime, Ledger, ledger};
use devts::Process;
use devts::errors::StopError;
use devts_fixtures::SECOND;
use futures_util::future::join;
use std::future::{pending, ready};
use std::io;
use std::time::Duration;

in_virtual_time!(
    node_keeps_working_until_its_stop_guard_is_dropped,
    stop_guard_expires_after_its_grace_period,
    task_that_stops_its_node_does_not_wait_for_its_own_guard,
    all_nodes_keep_working_until_every_stop_guard_is_dropped,
    stop_with_error_skips_guards_and_is_returned,
    run_until_stops_the_nodes_and_returns_the_servers_error,
    run_until_returns_the_error_of_a_node_that_failed_before_the_server,
);

async fn node_keeps_working_until_its_stop_guard_is_dropped(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let guard = node.delay_stop(20 * SECOND);
    let started = runtime.now();
    let work = async {
        node.stop_requested().await;
        assert!(node.delay_stop(SECOND).is_none());
        runtime.sleep(3 * SECOND).await;
        node.with(|_, _| ()).await.unwrap();
        drop(guard);
    };
    join(node.stop(), work).await.0.unwrap();
    assert_eq!((runtime.now() - started).as_secs(), 3);
}

async fn stop_guard_expires_after_its_grace_period(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let _guards = [node.delay_stop(2 * SECOND), node.delay_stop(7 * SECOND)];
    runtime.sleep(10 * SECOND).await;
    let started = runtime.now();
    node.stop().await.unwrap();
    assert_eq!((runtime.now() - started).as_secs(), 7);
}

async fn task_that_stops_its_node_does_not_wait_for_its_own_guard(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    let started = runtime.now();
    let inner = node.clone();
    node.spawn(async move {
        let _guard = inner.delay_stop(20 * SECOND);
        inner.stop().await.unwrap();
    });
    node.stopped().await.unwrap();
    assert_eq!((runtime.now() - started).as_secs(), 0);
}

async fn all_nodes_keep_working_until_every_stop_guard_is_dropped(runtime: ArcRuntime) {
    let process = Process::new(()).with_runtime(runtime.clone());
    let first = process.join(Ledger::default()).await.unwrap();
    let second = process.join(Ledger::default()).name("second").await.unwrap();
    let guard = second.delay_stop(20 * SECOND);
    let work = async {
        runtime.sleep(3 * SECOND).await;
        first.with(|_, _| ()).await.unwrap();
        drop(guard);
    };
    join(process.run_until(ready(())), work).await.0.unwrap();
}

async fn stop_with_error_skips_guards_and_is_returned(runtime: ArcRuntime) {
    let process = Process::new(()).with_runtime(runtime.clone());
    let node = process.join(Ledger::default()).await.unwrap();
    let _guard = node.delay_stop(Duration::MAX);
    let fail = async {
        runtime.sleep(SECOND).await;
        node.stop_with_error("the device is gone");
    };
    let expected = StopError::Failed { text: "the device is gone".into() };
    assert_eq!(join(node.stop(), fail).await.0, Err(expected.clone()));
    let error = process.run_until(pending::<io::Result<()>>()).await.unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&expected));
}

async fn run_until_stops_the_nodes_and_returns_the_servers_error(runtime: ArcRuntime) {
    let process = Process::new(()).with_runtime(runtime.clone());
    let node = process.join(Ledger::default()).await.unwrap();
    let server = ready(io::Result::<()>::Err(io::ErrorKind::AddrInUse.into()));
    let error = process.run_until(server).await.unwrap_err();
    assert_eq!(error.downcast_ref::<io::Error>().unwrap().kind(), io::ErrorKind::AddrInUse);
    assert!(node.with(|_, _| ()).await.is_err());
}

async fn run_until_returns_the_error_of_a_node_that_failed_before_the_server(runtime: ArcRuntime) {
    let process = Process::new(()).with_runtime(runtime.clone());
    let node = process.join(Ledger::default()).await.unwrap();
    let server = async {
        node.stop_with_error("the device was unplugged");
        io::Result::<()>::Err(io::Error::other("the node has stopped"))
    };
    let error = process.run_until(server).await.unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&StopError::Failed { text: "the device was unplugged".into() }));
}
