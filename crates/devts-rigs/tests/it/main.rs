//! Runs the rigs briefly, as smoke tests.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "panicking is how tests fail")]

mod killed;
mod soak;
#[cfg(target_os = "linux")]
mod transfer;

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits until no other rig runs. Each can use all cores, and a starved joiner would queue more events
/// during its state transfer than the memory limit of that test allows for.
fn exclusive() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a command that starts a rig.
fn rig(name: &str) -> Command {
    let test = std::env::current_exe().unwrap();
    let program = test.parent().and_then(Path::parent).unwrap().join("examples").join(name);
    assert!(program.exists(), "{program:?} is not built: run `cargo build -p devts-rigs --examples`");
    Command::new(program)
}

/// Runs a rig to completion. Returns whether it succeeded, and its stdout followed by its stderr.
fn run(rig: &mut Command) -> (bool, String) {
    let _exclusive = exclusive();
    let output = rig.output().unwrap();
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    (output.status.success(), text.concat())
}
