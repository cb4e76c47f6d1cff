//! Signals to a process that waits for `ctrl_c`. It is this test program, started a second time.

#![cfg(unix)]
#![allow(clippy::print_stdout, reason = "the parent process reads it")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

const IS_CHILD: &str = "DEVTS_TEST_CTRL_C";

/// The process that gets the signals. As a test of its own it does nothing.
#[test]
fn child() {
    if std::env::var_os(IS_CHILD).is_none() {
        return;
    }
    let ended: devts::Result = devts::block_on(async {
        let stop = devts::ctrl_c();
        println!("\nwaiting");
        stop.await;
        println!("stopping");
        std::io::stdin().read_line(&mut String::new())?; // as long as the parent wants
        println!("stopped");
        std::future::pending().await
    });
    ended.expect("it never ends by itself");
}

/// As `timeout` sends them. On a busy machine they can arrive at different moments, so it is tried again.
#[test]
fn signals_at_one_moment_count_once_and_a_later_one_ends_the_process() {
    assert!((0..20).any(|_| two_signals_at_one_moment_count_once()), "each time the second one ended it");
}

fn two_signals_at_one_moment_count_once() -> bool {
    let program = std::env::current_exe().expect("it runs");
    let mut child = Command::new(program)
        .args(["child", "--exact", "--nocapture"])
        .env(IS_CHILD, "")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("a process can be started");
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let mut says = |wanted: &str| lines.by_ref().map_while(Result::ok).any(|line| line == wanted);
    let id = child.id().to_string();
    let run = |line: &str| {
        let sent = Command::new("sh").args(["-c", line, &id]).status();
        assert!(sent.expect("there is a shell").success());
    };
    assert!(says("waiting"));
    run("kill -INT $0; kill -TERM $0"); // the system can merge two that are the same
    let goes_on =
        says("stopping") && writeln!(child.stdin.take().expect("it is piped")).is_ok() && says("stopped");
    let status = loop {
        match child.try_wait().expect("it is a child") {
            Some(status) => break status,
            None => run("kill -TERM $0"), // until one comes late enough
        }
    };
    assert!([Some(128 + 2), Some(128 + 15)].contains(&status.code()), "{status}");
    goes_on
}
