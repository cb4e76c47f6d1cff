//! Runs the conformance suite on both runtime flavours, from inside and from outside the runtime.

use devts_rt::conformance::park_on;
use devts_rt::{BoxFuture, Runtime};
use devts_tokio::Tokio;
use std::future::pending;
use std::sync::{Arc, LazyLock};
use std::thread;
use tokio::runtime::{Builder, Runtime as TokioRuntime};

fn adapter(runtime: &TokioRuntime) -> Arc<dyn Runtime> {
    Arc::new(Tokio::from_handle(runtime.handle().clone()).expect("all drivers are enabled"))
}

fn multi_thread() -> TokioRuntime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("failed to build the runtime")
}

fn current_thread() -> TokioRuntime {
    Builder::new_current_thread().enable_all().build().expect("failed to build the runtime")
}

mod multi_thread_inside {
    use super::*;

    static RUNTIME: LazyLock<TokioRuntime> = LazyLock::new(multi_thread);

    devts_rt::conformance_tests!(adapter(&RUNTIME), |future: BoxFuture<()>| RUNTIME.block_on(future));
}

/// The caller is outside of the runtime.
mod multi_thread_outside {
    use super::*;

    static RUNTIME: LazyLock<TokioRuntime> = LazyLock::new(multi_thread);

    devts_rt::conformance_tests!(adapter(&RUNTIME), park_on);
}

/// The test's own thread runs the runtime, as `block_on` in an application does.
mod current_thread_inside {
    use super::*;

    #[test]
    fn all_checks_pass_on_runtime_driven_only_by_block_on() {
        let runtime = current_thread();
        devts_rt::conformance::check_all(adapter(&runtime), |future| runtime.block_on(future));
    }

    static RUNTIME: LazyLock<TokioRuntime> = LazyLock::new(current_thread);

    devts_rt::conformance_tests!(adapter(&RUNTIME), |future: BoxFuture<()>| RUNTIME.block_on(future));
}

/// Another thread runs the runtime.
mod current_thread_outside {
    use super::*;

    static RUNTIME: LazyLock<Tokio> = LazyLock::new(|| {
        let runtime = current_thread();
        let adapter = Tokio::from_handle(runtime.handle().clone()).expect("all drivers are enabled");
        thread::spawn(move || runtime.block_on(pending::<()>()));
        adapter
    });

    devts_rt::conformance_tests!(Arc::new(RUNTIME.clone()), park_on);
}
