//! The test sends signals to its own process. If `ctrl_c` missed one, the signal would kill the test.
#![cfg(unix)]

use std::process::Command;

#[test]
fn ctrl_c_completes_on_sigint_and_sigterm() {
    for signal in ["-INT", "-TERM"] {
        let asked = devts_smol::ctrl_c();
        let me = std::process::id().to_string();
        assert!(Command::new("kill").args([signal, &me]).status().expect("failed to run kill").success());
        devts_smol::block_on(asked)
            .expect("failed to start async-io")
            .expect("failed to register signal handlers");
    }
}
