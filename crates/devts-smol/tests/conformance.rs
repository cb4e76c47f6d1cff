//! The conformance suite, run for each constructor of the adapter.

use async_executor::Executor;
use devts_rt::conformance::park_on;
use devts_rt::{BoxFuture, Runtime};
use devts_smol::Smol;
use std::future::pending;
use std::sync::{Arc, LazyLock, mpsc};
use std::thread;
use std::time::Duration;

fn shared(runtime: &Smol) -> Arc<dyn Runtime> {
    Arc::new(runtime.clone())
}

fn block_on(future: BoxFuture<()>) {
    devts_smol::block_on(future).expect("failed to start async-io");
}

mod global {
    use super::*;

    devts_rt::conformance_tests!(shared(&Smol::global().expect("failed to start the runtime")), block_on);
}

mod two_threads {
    use super::*;

    static RUNTIME: LazyLock<Smol> =
        LazyLock::new(|| Smol::with_threads(2).expect("failed to start the runtime"));

    devts_rt::conformance_tests!(shared(&RUNTIME), park_on);
}

/// Each test runs the user's executor on its own thread.
mod external_executor {
    use super::*;

    static EXECUTOR: LazyLock<Arc<Executor<'static>>> = LazyLock::new(Arc::default);
    static RUNTIME: LazyLock<Smol> =
        LazyLock::new(|| Smol::with_executor(Arc::clone(&EXECUTOR)).expect("failed to start async-io"));

    devts_rt::conformance_tests!(shared(&RUNTIME), |future| RUNTIME.block_on(future));
}

/// The user's executor runs on a different thread from the caller.
mod external_executor_on_other_thread {
    use super::*;

    static RUNTIME: LazyLock<Smol> = LazyLock::new(|| {
        let executor = Arc::new(smol::Executor::new());
        let runtime = Smol::with_executor(Arc::clone(&executor)).expect("failed to start async-io");
        thread::spawn(move || smol::block_on(executor.run(pending::<()>())));
        runtime
    });

    devts_rt::conformance_tests!(shared(&RUNTIME), park_on);
}

#[test]
fn dropping_last_clone_stops_threads_and_drops_tasks() {
    let runtime = Smol::with_threads(2).expect("failed to start the runtime");
    let (held, dropped) = mpsc::channel::<()>();
    runtime.spawn(Box::pin(async move {
        pending::<()>().await;
        drop(held);
    }));
    drop(runtime);
    let ended = dropped.recv_timeout(Duration::from_secs(60));
    assert_eq!(ended, Err(mpsc::RecvTimeoutError::Disconnected));
}

#[test]
fn dropping_external_executor_drops_its_tasks() {
    let executor = Arc::new(Executor::new());
    let runtime = Smol::with_executor(Arc::clone(&executor)).expect("failed to start async-io");
    let (held, dropped) = mpsc::channel::<()>();
    let kept = runtime.clone();
    runtime.spawn(Box::pin(async move {
        pending::<()>().await;
        drop((held, kept));
    }));
    smol::block_on(executor.run(async {}));
    drop(executor);
    assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    runtime.spawn(Box::pin(async { panic!("a task ran on a dropped executor") }));
    assert_eq!(runtime.block_on(async { 1 }), 1);
}

#[test]
fn tasks_keep_running_after_block_on_returns() {
    let runtime = Smol::with_threads(1).expect("failed to start the runtime");
    for _ in 0..200 {
        let (done, ended) = mpsc::channel();
        let sleep = runtime.sleep(Duration::from_micros(300));
        runtime.block_on(async {
            runtime.spawn(Box::pin(async move {
                sleep.await;
                done.send(()).expect("the receiver was dropped");
            }));
        });
        ended.recv_timeout(Duration::from_secs(60)).expect("the worker thread did not resume");
    }
}

#[test]
fn zero_threads_is_an_error() {
    let error = Smol::with_threads(0).expect_err("zero threads must be rejected");
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);
}
