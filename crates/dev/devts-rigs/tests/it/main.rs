//! Runs the rigs briefly, as smoke tests.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "panicking is how tests fail")]

mod killed;
#[cfg(target_os = "linux")]
mod power_failures;
mod soak;
#[cfg(target_os = "linux")]
mod transfer;

use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Longer than the timeouts within a rig, whose errors say more.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Waits until no other rig runs. Each can use all cores, and a starved joiner would queue more events
/// during its state transfer than the memory limit of that test allows for.
fn exclusive() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a command that starts a rig.
fn rig(name: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rigs"));
    command.arg(name);
    command
}

/// Runs a rig to completion. Returns whether it succeeded, and its stdout followed by its stderr.
fn run(rig: &mut Command) -> (bool, String) {
    let _exclusive = exclusive();
    let output = devts_harness::run_with(rig, b"", TIMEOUT).unwrap();
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (output.status.success(), text.concat())
}
