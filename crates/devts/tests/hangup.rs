//! Tests how a node handles `SIGHUP`, using a child process that re-executes this test binary.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "the tests wait for a real process")]
#![allow(clippy::print_stdout, reason = "the parent process reads the output")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use devts_fixtures::nodes::Quiet;
use devts_harness::{Child, wait_until};
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Selects the behaviour of the child: `plain` or `reloads`.
const MODE: &str = "DEVTS_TEST_HANGUP";

/// The entry point of the child process. Does nothing in a normal test run.
#[test]
fn child() -> devts::Result {
    let Ok(mode) = std::env::var(MODE) else { return Ok(()) };
    devts::block_on(async {
        let stop = devts::ctrl_c();
        let node = devts::join((), Quiet).await?;
        if mode == "reloads" {
            let mut hangups = signal(SignalKind::hangup())?;
            tokio::spawn(async move {
                while hangups.recv().await.is_some() {
                    println!("reloaded");
                }
            });
        }
        // `ctrl_c` has been polled by the time the parent reads this line.
        let announce = async { println!("\nrunning") };
        futures_util::future::join(stop, announce).await;
        node.stop().await?;
        println!("left");
        std::io::stdin().read_line(&mut String::new())?; // blocks until the parent continues
        Ok(())
    })
}

/// Starts the child through `launcher`, and waits until its node runs.
fn start(launcher: &str, mode: &str) -> Child {
    let mut command = Command::new(launcher);
    command.arg(std::env::current_exe().unwrap()).args(["child", "--exact", "--nocapture"]).env(MODE, mode);
    let child = Child::start("the child", &mut command).unwrap();
    expect_line(&child, "running");
    child
}

fn expect_line(child: &Child, wanted: &str) {
    while child.stdout().next_line().unwrap() != wanted {}
}

/// Waits until devts has decided to leave `SIGHUP` alone: its thread exits then. A new thread has the name of
/// its parent until it first runs, so the name must be absent for a while.
fn wait_for_decision(child: &Child) {
    let is_absent = |_| {
        std::thread::sleep(Duration::from_millis(10));
        let threads = std::fs::read_dir(format!("/proc/{}/task", child.id())).unwrap().flatten();
        let mut names = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("comm")));
        names.all(|name| name.trim() != "devts-hangup")
    };
    wait_until("the exit of the thread `devts-hangup`", || (0..10).all(is_absent)).unwrap();
}

/// Returns whether a signal mask of the process, such as `SigIgn:`, contains `SIGHUP`.
fn has_hangup(pid: u32, mask: &str) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let digits = status.lines().find_map(|line| line.strip_prefix(mask)).unwrap();
    u128::from_str_radix(digits.trim(), 16).unwrap() & 1 == 1
}

#[test]
fn hangup_stops_gracefully_and_a_second_one_does_not_abort_the_stop() {
    if has_hangup(std::process::id(), "SigIgn:") {
        return eprintln!("skipped: the tests run under `nohup`, which the child inherits");
    }
    let mut child = start("env", "plain");
    wait_until("a handler of SIGHUP", || has_hangup(child.id(), "SigCgt:")).unwrap();
    child.signal("HUP").unwrap();
    expect_line(&child, "left");
    for _ in 0..5 {
        std::thread::sleep(Duration::from_millis(50)); // signals within 100 ms would count as one anyway
        child.signal("HUP").unwrap();
    }
    child.stop().unwrap();
}

#[test]
fn hangup_stays_ignored_under_nohup() {
    let mut child = start("nohup", "plain");
    wait_for_decision(&child);
    assert!(has_hangup(child.id(), "SigIgn:"));
    child.signal("TERM").unwrap();
    expect_line(&child, "left");
    child.stop().unwrap();
}

#[test]
fn program_with_its_own_hangup_handler_keeps_running() {
    let mut child = start("env", "reloads");
    wait_for_decision(&child);
    for _ in 0..3 {
        child.signal("HUP").unwrap();
        assert_eq!(child.stdout().next_line().unwrap(), "reloaded");
    }
    child.signal("TERM").unwrap();
    expect_line(&child, "left");
    child.stop().unwrap();
}
