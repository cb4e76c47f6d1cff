//! Tests `ctrl_c` with real signals, sent to a child process that re-executes this test binary.

#![cfg(unix)]
#![allow(clippy::print_stdout, reason = "the parent process reads the output")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

const IS_CHILD: &str = "DEVTS_TEST_CTRL_C";

/// The entry point of the child process. Does nothing in a normal test run.
#[test]
fn child() {
    if std::env::var_os(IS_CHILD).is_none() {
        return;
    }
    let outcome: devts::Result = devts::block_on(async {
        let stop = devts::ctrl_c();
        println!("\nwaiting");
        stop.await;
        println!("stopping");
        std::io::stdin().read_line(&mut String::new())?; // blocks until the parent continues
        println!("stopped");
        std::future::pending().await
    });
    outcome.expect("the child only exits on a signal");
}

/// Sends two signals back to back, as `timeout` does. On a busy machine they can arrive too far apart to
/// count as one, so the test retries.
#[test]
fn simultaneous_signals_count_once_and_a_later_one_exits_the_process() {
    assert!((0..20).any(|_| simultaneous_signals_count_once()), "the second signal always killed it");
}

fn simultaneous_signals_count_once() -> bool {
    let program = std::env::current_exe().expect("the path of the test binary");
    let mut child = Command::new(program)
        .args(["child", "--exact", "--nocapture"])
        .env(IS_CHILD, "")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("a process can be started");
    let mut lines = BufReader::new(child.stdout.take().expect("the stream is piped")).lines();
    let mut prints = |wanted: &str| lines.by_ref().map_while(Result::ok).any(|line| line == wanted);
    let id = child.id().to_string();
    let run = |line: &str| {
        let sent = Command::new("sh").args(["-c", line, &id]).status();
        assert!(sent.expect("there is a shell").success());
    };
    assert!(prints("waiting"));
    run("kill -INT $0; kill -TERM $0"); // the kernel could coalesce two identical signals
    let survived = prints("stopping")
        && writeln!(child.stdin.take().expect("the stream is piped")).is_ok()
        && prints("stopped");
    let status = loop {
        match child.try_wait().expect("the child can be polled") {
            Some(status) => break status,
            None => run("kill -TERM $0"), // repeat until one counts as a second signal
        }
    };
    assert!([Some(128 + 2), Some(128 + 15)].contains(&status.code()), "{status}");
    survived
}
