//! Child processes that a rig controls through lines of text, and the ports on which they listen.

mod ports;

pub use ports::free_ports;

use devts::{Error, Result};
use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The timeout for each wait, allowing for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A running process, which is killed on drop.
#[derive(Debug)]
pub struct Child {
    name: String,
    process: std::process::Child,
    lines: Receiver<String>,
}

impl Child {
    /// Starts a process with piped stdin and stdout. Errors refer to it as `name`.
    pub fn start(mut command: Command, name: String) -> Result<Child> {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            stdout.lines().map_while(io::Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Child { name, process, lines })
    }

    /// Returns the name that the process was started with.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Writes a line to stdin.
    pub fn send(&self, line: impl Display) {
        // A failed write means that the process has exited, which the end of its output reports.
        let _ = writeln!(self.process.stdin.as_ref().expect("stdin is open"), "{line}");
    }

    /// Returns the next line of stdout, or `None` at its end. Fails at the deadline.
    pub fn next_line(&self, deadline: Instant) -> Result<Option<String>> {
        let timed_out = || Error::msg(format!("{} did not respond in time", self.name));
        // Checked first, because a process that keeps printing would otherwise never time out.
        let remaining = deadline.checked_duration_since(Instant::now()).ok_or_else(timed_out)?;
        match self.lines.recv_timeout(remaining) {
            Ok(line) => Ok(Some(line)),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
            Err(RecvTimeoutError::Timeout) => Err(timed_out()),
        }
    }

    /// Closes stdin, which asks the process to stop.
    pub fn request_stop(&mut self) {
        drop(self.process.stdin.take());
    }

    /// Asks the process to stop, and returns the rest of its output.
    pub fn stop(&mut self) -> Result<Vec<String>> {
        self.request_stop();
        let deadline = Instant::now() + TIMEOUT;
        let lines = std::iter::from_fn(|| self.next_line(deadline).transpose()).collect::<Result<_>>()?;
        match self.process.wait()? {
            status if status.success() => Ok(lines),
            status => Err(Error::msg(format!("{} did not stop cleanly: {status}", self.name))),
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
