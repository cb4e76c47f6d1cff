//! Checks that an unusable runtime is rejected when the adapter is created, with an actionable error.

use devts_rt::{BoxFuture, Runtime};
use devts_tokio::{Missing, NoRuntime, Tokio};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime as TokioRuntime};

/// Returns the error for `runtime`, after asserting that it is the same inside and outside the runtime.
fn refused(runtime: &TokioRuntime) -> NoRuntime {
    let outside = Tokio::from_handle(runtime.handle().clone()).expect_err("the runtime must be rejected");
    let inside = runtime.block_on(async { Tokio::current() }).expect_err("the runtime must be rejected");
    assert_eq!(outside, inside);
    outside
}

fn assert_says(error: NoRuntime, missing: Missing, advice: &str) {
    assert_eq!(error.missing, missing);
    assert!(error.to_string().contains(advice), "{error}");
}

#[test]
fn a_runtime_without_timers_is_rejected() {
    for mut builder in [Builder::new_multi_thread(), Builder::new_current_thread()] {
        let runtime = builder.enable_io().build().expect("failed to build the runtime");
        assert_says(refused(&runtime), Missing::TimeDriver, "enable_time()");
    }
}

#[test]
fn a_runtime_without_sockets_is_rejected() {
    for mut builder in [Builder::new_multi_thread(), Builder::new_current_thread()] {
        let runtime = builder.enable_time().build().expect("failed to build the runtime");
        assert_says(refused(&runtime), Missing::IoDriver, "enable_io()");
    }
}

#[test]
fn a_call_outside_of_a_runtime_returns_an_error() {
    let error = Tokio::current().expect_err("there is no current runtime");
    assert_says(error, Missing::Context, "from_handle");
}

#[test]
fn shut_down_runtime_is_rejected() {
    for mut builder in [Builder::new_multi_thread(), Builder::new_current_thread()] {
        let runtime = builder.enable_all().build().expect("failed to build the runtime");
        let handle = runtime.handle().clone();
        drop(runtime);
        let error = Tokio::from_handle(handle).expect_err("the runtime has shut down");
        assert_says(error, Missing::Life, "has shut down");
    }
}

#[test]
fn blocking_work_never_completes_after_runtime_shutdown() {
    let runtime = Builder::new_current_thread().enable_all().build().expect("failed to build the runtime");
    let adapter = Tokio::from_handle(runtime.handle().clone()).expect("all drivers are enabled");
    drop(runtime);
    let mut work: BoxFuture<()> = adapter.blocking(Box::new(|| unreachable!("the runtime has shut down")));
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(work.as_mut().poll(&mut cx).is_pending());
}

#[test]
fn block_on_does_not_wait_for_blocking_work() {
    let (release, released) = std::sync::mpsc::channel::<()>();
    let output = devts_tokio::block_on(async {
        let adapter = Tokio::current().expect("`block_on` provides a usable runtime");
        let waits = move || assert!(released.recv_timeout(Duration::from_secs(600)).is_err());
        drop(adapter.blocking(Box::new(waits)));
        7
    });
    assert_eq!(output.expect("failed to build the runtime"), 7);
    drop(release);
}
