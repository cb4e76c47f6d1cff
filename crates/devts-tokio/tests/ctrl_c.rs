//! The test sends signals to its own process. If `ctrl_c` missed one, the signal would kill the test.
#![cfg(unix)]

use devts_harness::send_signal;

#[test]
fn ctrl_c_completes_on_sigint_and_sigterm() {
    for signal in ["INT", "TERM"] {
        let heard = devts_tokio::block_on(async {
            let asked = devts_tokio::ctrl_c();
            send_signal(signal, std::process::id()).expect("failed to send the signal");
            asked.await
        });
        heard.expect("failed to build the runtime").expect("failed to register signal handlers");
    }
}

#[test]
fn ctrl_c_outside_of_a_runtime_returns_an_error() {
    let error = devts_rt::conformance::park_on(devts_tokio::ctrl_c())
        .expect_err("`ctrl_c` must fail outside a runtime");
    assert!(error.to_string().contains("inside a tokio runtime"), "{error}");
}
