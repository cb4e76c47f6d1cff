//! The test sends signals to its own process. If `ctrl_c` missed one, the signal would kill the test.
#![cfg(unix)]

use devts_harness::send_signal;

#[test]
fn ctrl_c_completes_on_sigint_and_sigterm() {
    for signal in ["INT", "TERM"] {
        let asked = devts_smol::ctrl_c();
        send_signal(signal, std::process::id()).expect("failed to send the signal");
        devts_smol::block_on(asked)
            .expect("failed to start async-io")
            .expect("failed to register signal handlers");
    }
}
