//! Tests `ctrl_c` with real signals, sent to a child process that re-executes this test binary.

#![cfg(unix)]
#![allow(clippy::print_stdout, reason = "the parent process reads the output")]

use devts_harness::{Child, TIMEOUT, run, wait_for};
use std::process::Command;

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
    let mut command = Command::new(program);
    command.args(["child", "--exact", "--nocapture"]).env(IS_CHILD, "");
    let mut child = Child::start("the child", &mut command).expect("a process can be started");
    assert!(prints(&child, "waiting"));
    // One shell sends both, to keep them close together. The kernel could coalesce two identical signals.
    let sent = run(Command::new("sh").args(["-c", "kill -INT $0; kill -TERM $0", &child.id().to_string()]));
    assert!(sent.expect("there is a shell").status.success());
    let survived = prints(&child, "stopping") && {
        child.send("");
        prints(&child, "stopped")
    };
    let status = wait_for("a signal that counts as the second one", || {
        let status = child.exit_status();
        if status.is_none() {
            child.signal("TERM").expect("the child is not reaped yet");
        }
        status
    });
    let status = status.expect("the child exits");
    assert!([Some(128 + 2), Some(128 + 15)].contains(&status.code()), "{status}");
    survived
}

/// Returns whether the child prints this line before it exits.
fn prints(child: &Child, wanted: &str) -> bool {
    #[expect(clippy::disallowed_types, reason = "the test waits for a real process")]
    let deadline = std::time::Instant::now() + TIMEOUT;
    let next_line = || child.stdout().next_line_before(deadline).expect("the child prints or exits");
    std::iter::from_fn(next_line).any(|line| line == wanted)
}
