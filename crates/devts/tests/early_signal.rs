//! Tests signals that arrive before `Process::run_until`, with a child that re-executes this test binary.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "the tests wait for a real process")]
#![allow(clippy::print_stdout, reason = "the parent process reads the output")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use devts::{Context, Node, Process, Result};
use devts_harness::{Child, wait_for};
use signal_hook::consts::{SIGINT, SIGTERM};
use std::future::pending;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Selects the program of the child.
const MODE: &str = "DEVTS_TEST_EARLY_SIGNAL";
/// Longer than devts waits for a program that does not react to the signal.
const LONG_SHUTDOWN: Duration = Duration::from_secs(7);

struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {
    async fn stopping(&mut self, _: &mut Context<Self>) {
        println!("node stops");
    }
}

struct Stuck;

#[devts::node("stuck")]
impl Node for Stuck {
    async fn joined(&mut self, _: &mut Context<Self>) -> Result {
        println!("\nwaiting");
        pending().await
    }
}

/// The entry point of the child process. Does nothing in a normal test run.
#[test]
fn child() -> Result {
    let Ok(mode) = std::env::var(MODE) else { return Ok(()) };
    devts::block_on(program(&mode))?;
    if mode == "outlives its runtime" {
        println!("\nwaiting");
        std::thread::sleep(Duration::MAX);
    }
    Ok(())
}

async fn program(mode: &str) -> Result {
    let earlier_handler =
        (mode == "has an earlier handler").then(|| signal(SignalKind::terminate()).unwrap());
    let process = Process::from_env()?.with_drain_timeout(Duration::ZERO);
    if mode == "waits in its first join" {
        process.join(Stuck).await?;
    }
    let node = process.join(Quiet).await?;
    let work_until_signalled = async || {
        println!("\nwaiting");
        node.draining().await;
    };
    match mode {
        "reaches run_until" => {
            work_until_signalled().await;
            process.run_until(async { panic!("the server must not start") as () }).await
        }
        "calls ctrl_c late" => {
            work_until_signalled().await;
            devts::ctrl_c().await;
            Ok(node.stop().await?)
        }
        "waits in a later join" => {
            println!("{}", process.join(Stuck).await.err().unwrap());
            Ok(())
        }
        "has an earlier handler" | "has a later handler" => {
            let mut handler = earlier_handler.map_or_else(|| signal(SignalKind::terminate()), Ok)?;
            println!("\nwaiting");
            handler.recv().await;
            if mode == "has a later handler" {
                process.drain();
            }
            tokio::time::sleep(LONG_SHUTDOWN).await;
            println!("requests are done");
            process.stop().await
        }
        "outlives its runtime" => process.stop().await,
        "blocks its thread" => {
            println!("\nwaiting");
            std::thread::sleep(Duration::MAX);
            Ok(())
        }
        _ => {
            println!("\nwaiting");
            pending().await
        }
    }
}

/// Starts the child, waits until it expects a signal, and sends that signal.
fn start_and_signal(mode: &str, signal: &str) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["child", "--exact", "--nocapture"]).envs([(MODE, mode), ("DEVTS_BIND", "127.0.0.1:0")]);
    let child = Child::start(format!("the child that {mode}"), &mut command).unwrap();
    while child.stdout().next_line().unwrap() != "waiting" {}
    child.signal(signal).unwrap();
    child
}

/// Returns the exit status and the rest of the output.
fn outcome(mut child: Child) -> (ExitStatus, String) {
    (child.wait().unwrap(), child.stdout().rest().unwrap().join("\n"))
}

#[test]
fn sigterm_after_a_join_stops_the_nodes_gracefully() {
    for mode in ["reaches run_until", "calls ctrl_c late", "waits in a later join"] {
        let (status, output) = outcome(start_and_signal(mode, "TERM"));
        assert!(status.success() && output.starts_with("node stops"), "{mode}: {status}: {output}");
    }
}

#[test]
fn sigterm_during_the_first_join_terminates_the_program() {
    let (status, _) = outcome(start_and_signal("waits in its first join", "TERM"));
    assert_eq!(status.signal(), Some(SIGTERM));
}

#[test]
fn ctrl_c_terminates_a_program_without_run_until() {
    // A shell makes its background jobs ignore the signal, and the child would inherit that.
    signal_hook::flag::register_conditional_default(SIGINT, std::sync::Arc::new(true.into())).unwrap();
    let (status, _) = outcome(start_and_signal("waits forever", "INT"));
    assert_eq!(status.signal(), Some(SIGINT));
}

#[test]
fn second_sigterm_terminates_a_program_without_run_until() {
    let mut child = start_and_signal("waits forever", "TERM");
    let status = wait_for("a signal that counts as the second one", || {
        let status = child.exit_status();
        if status.is_none() {
            child.signal("TERM").unwrap();
        }
        status
    });
    assert_eq!(status.unwrap().code(), Some(128 + SIGTERM));
}

#[test]
#[ignore = "slow"]
fn sigterm_ends_a_program_that_does_not_react_unless_it_handles_the_signal() {
    let modes = [
        "waits forever",
        "blocks its thread",
        "outlives its runtime",
        "has an earlier handler",
        "has a later handler",
    ];
    let children = modes.map(|mode| start_and_signal(mode, "TERM"));
    let [waits, blocks, outlives, earlier, later] = children.map(outcome);
    for (status, output) in [waits, blocks] {
        assert_eq!((status.signal(), &*output), (Some(SIGTERM), "node stops"));
    }
    assert_eq!(outlives.0.signal(), Some(SIGTERM));
    for (status, output) in [earlier, later] {
        assert!(
            status.success() && output.starts_with("requests are done\nnode stops"),
            "{status}: {output}"
        );
    }
}
