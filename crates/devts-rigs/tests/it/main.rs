//! Runs the rigs briefly, as smoke tests.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "panicking is how tests fail")]

mod killed;
#[cfg(target_os = "linux")]
mod soak;
mod transfer;

use std::process::Command;

/// Runs a rig to completion. Returns whether it succeeded, and its stdout followed by its stderr.
fn run(rig: &mut Command) -> (bool, String) {
    let output = rig.output().unwrap();
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (output.status.success(), text.concat())
}
