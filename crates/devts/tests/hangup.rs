//! Tests how a node handles `SIGHUP`, using a child process that re-executes this test binary.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "the tests wait for a real process")]
#![allow(clippy::print_stdout, reason = "the parent process reads the output")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Selects the behaviour of the child: `plain` or `reloads`.
const MODE: &str = "DEVTS_TEST_HANGUP";

struct Quiet;

#[devts::node("quiet")]
impl devts::Node for Quiet {}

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
        node.run_until(futures_util::future::join(stop, announce)).await?;
        println!("left");
        std::io::stdin().read_line(&mut String::new())?; // blocks until the parent continues
        Ok(())
    })
}

struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Starts the child through `launcher`, and waits until its node runs.
    fn start(launcher: &str, mode: &str) -> Process {
        let mut child = Command::new(launcher)
            .arg(std::env::current_exe().unwrap())
            .args(["child", "--exact", "--nocapture"])
            .env(MODE, mode)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut process = Process { child, lines };
        process.expect_line("running");
        process
    }

    fn expect_line(&mut self, wanted: &str) {
        assert!(self.lines.by_ref().map_while(Result::ok).any(|line| line == wanted), "no line {wanted:?}");
    }

    fn signal(&self, name: &str) {
        assert!(Command::new("kill").args([name, &self.child.id().to_string()]).status().unwrap().success());
    }

    fn wait_until(&self, condition: impl Fn(u32) -> bool) {
        while !condition(self.child.id()) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until devts has decided to leave `SIGHUP` alone: its thread exits then. A new thread has the
    /// name of its parent until it first runs, so the name must be absent for a while.
    fn wait_for_decision(&self) {
        self.wait_until(|pid| {
            (0..10).all(|_| {
                std::thread::sleep(Duration::from_millis(10));
                let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
                let mut names =
                    threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("comm")));
                names.all(|name| name.trim() != "devts-hangup")
            })
        });
    }

    fn expect_clean_exit(mut self) {
        writeln!(self.child.stdin.take().unwrap()).unwrap();
        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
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
    let mut process = Process::start("env", "plain");
    process.wait_until(|pid| has_hangup(pid, "SigCgt:"));
    process.signal("-HUP");
    process.expect_line("left");
    for _ in 0..5 {
        std::thread::sleep(Duration::from_millis(50)); // signals within 100 ms would count as one anyway
        process.signal("-HUP");
    }
    process.expect_clean_exit();
}

#[test]
fn hangup_stays_ignored_under_nohup() {
    let mut process = Process::start("nohup", "plain");
    process.wait_for_decision();
    assert!(has_hangup(process.child.id(), "SigIgn:"));
    process.signal("-TERM");
    process.expect_line("left");
    process.expect_clean_exit();
}

#[test]
fn program_with_its_own_hangup_handler_keeps_running() {
    let mut process = Process::start("env", "reloads");
    process.wait_for_decision();
    for _ in 0..3 {
        process.signal("-HUP");
        assert_eq!(process.lines.next().unwrap().unwrap(), "reloaded");
    }
    process.signal("-TERM");
    process.expect_line("left");
    process.expect_clean_exit();
}
