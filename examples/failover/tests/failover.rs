//! Runs the demonstration as real processes, and checks that its comparison can fail.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../src/comparison.rs"]
mod comparison;

use comparison::{Mismatch, compare};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;
use std::{fs, io, process, thread};

const TIMEOUT: Duration = Duration::from_secs(180);

struct Demo {
    driver: Child,
    /// The lines of stdout and stderr. The instances inherit the pipe, so it closes when all have exited.
    lines: Receiver<String>,
    temporary: PathBuf,
}

impl Demo {
    fn start(name: &str, arguments: &[&str]) -> Demo {
        let temporary = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", process::id()));
        fs::create_dir_all(&temporary).unwrap();
        let (reader, writer) = io::pipe().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_devts-failover"));
        command.args(arguments).env("TMPDIR", &temporary).stdin(Stdio::null());
        let driver = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                eprintln!("{line}");
                _ = sender.send(line);
            }
        });
        Demo { driver, lines, temporary }
    }

    fn wait_for_line(&self, text: &str) -> String {
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) if line.contains(text) => return line,
                Ok(_) => {}
                Err(error) => panic!("no line contains {text:?}: {error}"),
            }
        }
    }

    /// Waits for a failover, and returns the number of writes that have survived it.
    fn wait_for_verdict(&self) -> u64 {
        for step in ["Killed the leader", "Writes resumed", "Restarted"] {
            self.wait_for_line(step);
        }
        let line = self.wait_for_line("OK: ");
        let (_, verdict) = line.split_once("OK: ").unwrap();
        let numbers: Vec<u64> = verdict.split(' ').filter_map(|word| word.parse().ok()).collect();
        assert_eq!(numbers, [numbers[0], numbers[0], 0, 0], "{line}");
        numbers[0]
    }

    /// Waits until the driver and all its instances have exited.
    fn wait_for_exit(&mut self) -> ExitStatus {
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(_) => {}
                Err(RecvTimeoutError::Disconnected) => return self.driver.wait().unwrap(),
                Err(RecvTimeoutError::Timeout) => panic!("a process is still running"),
            }
        }
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        _ = self.driver.kill();
        _ = self.driver.wait();
        _ = fs::remove_dir_all(&self.temporary);
    }
}

/// Returns the response to a request that a browser sends on behalf of `site`.
fn request(address: &str, method_and_path: &str, site: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers = format!("Host: {address}\r\nSec-Fetch-Site: {site}\r\nConnection: close\r\n");
    write!(stream, "{method_and_path} HTTP/1.1\r\n{headers}\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
#[ignore = "slow"]
fn two_demonstrations_lose_no_write_and_leave_no_process() {
    let mut once = Demo::start("failover-once", &["--once"]);
    let mut interactive = Demo::start("failover-interactive", &[]);
    let url = interactive.wait_for_line("http://");
    let (_, address) = url.split_once("http://").unwrap();

    assert!(once.wait_for_verdict() > 0);
    assert!(once.wait_for_exit().success());
    assert_eq!(fs::read_dir(&once.temporary).unwrap().count(), 0, "the data directory is removed");

    let first_count = interactive.wait_for_verdict();
    assert!(request(address, "GET /", "none").contains("Kill the leader"));
    assert!(request(address, "GET /page/live", "same-origin").contains("event: store"));
    assert!(request(address, "POST /kill", "cross-site").starts_with("HTTP/1.1 403"));
    assert!(request(address, "POST /kill", "same-origin").starts_with("HTTP/1.1 202"));
    assert!(interactive.wait_for_verdict() > first_count);
    assert!(request(address, "GET /report", "same-origin").contains(r#""lost":0,"duplicated":0"#));

    interactive.driver.kill().unwrap();
    interactive.wait_for_exit();
}

#[test]
fn comparison_reports_missing_changed_and_duplicated_writes() {
    let entry = |id: u64, text: &str| (id, text.to_owned());
    let acknowledged = [entry(1, "a"), entry(2, "b"), entry(3, "c")].into();
    assert_eq!(compare(&acknowledged, &[entry(2, "b"), entry(1, "a"), entry(3, "c"), entry(4, "d")]), None);
    assert_eq!(
        compare(&acknowledged, &[entry(2, "x"), entry(3, "c"), entry(3, "c")]),
        Some(Mismatch { lost: [1, 2].into(), duplicated: [3].into() })
    );
}
