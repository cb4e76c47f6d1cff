//! A child process that is controlled through lines of text and signals, and killed on drop.

use crate::output::{Capture, Output, TAIL};
use crate::{Error, Result, TIMEOUT, send_signal, wait_within};
use std::fmt::Display;
use std::io::Write;
use std::process::{self, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

/// How long to wait for the last output of a child that has exited. Its own children may keep the pipes open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A running process. Dropping it kills and reaps the process, and prints its output if the thread is
/// panicking.
///
/// The children of the process are not killed, so a shell that wraps a program must `exec` it.
#[derive(Debug)]
pub struct Child {
    name: String,
    process: process::Child,
    timeout: Duration,
    stdin: Option<Sender<String>>,
    stdout: Arc<Capture>,
    stderr: Arc<Capture>,
}

impl Child {
    /// Starts a process with a piped stdin, and captures its stdout and stderr. Errors refer to it as `name`.
    pub fn start(name: impl Display, command: &mut Command) -> Result<Child> {
        Child::start_with_stderr(name, command, Stdio::piped())
    }

    /// Like [`start`](Self::start), but sends stderr elsewhere, such as to a file or to `Stdio::inherit()`.
    pub fn start_with_stderr(
        name: impl Display,
        command: &mut Command,
        stderr: impl Into<Stdio>,
    ) -> Result<Child> {
        let process = spawn(&name, command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr))?;
        Ok(Child::adopt(name, process))
    }

    /// Like [`start`](Self::start), but closes the pipe of stdout after the first line that contains `text`,
    /// as `grep -m1` would.
    pub fn start_and_read_until(name: impl Display, command: &mut Command, text: &str) -> Result<Child> {
        let mut process =
            spawn(&name, command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let pipe = process.stdout.take();
        let mut child = Child::adopt(name, process);
        child.stdout = Capture::start_until("stdout", pipe, Some(text.to_owned()));
        Ok(child)
    }

    /// Takes over a process that the caller has spawned, with the pipes that the caller has left in it.
    pub fn adopt(name: impl Display, mut process: process::Child) -> Child {
        Child {
            name: name.to_string(),
            timeout: TIMEOUT,
            stdin: process.stdin.take().map(start_writer),
            stdout: Capture::start("stdout", process.stdout.take()),
            stderr: Capture::start("stderr", process.stderr.take()),
            process,
        }
    }

    /// Replaces [`TIMEOUT`] as the timeout of each wait for this child.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Child {
        self.timeout = timeout;
        self
    }

    /// Returns the name that the process was started with.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the captured stdout.
    pub fn stdout(&self) -> Output<'_> {
        Output { child: self, capture: &self.stdout }
    }

    /// Returns the captured stderr.
    pub fn stderr(&self) -> Output<'_> {
        Output { child: self, capture: &self.stderr }
    }

    /// Queues a line for stdin. This never blocks, not even if the process is paused. If the process has
    /// exited, the line is lost, and the next wait for its output fails.
    ///
    /// # Panics
    ///
    /// Panics if stdin is closed or not piped.
    pub fn send(&self, line: impl Display) {
        let _ = self.stdin.as_ref().expect("stdin is open").send(format!("{line}\n"));
    }

    /// Sends a line, and waits for the next line of stdout.
    pub fn query(&self, line: impl Display) -> Result<String> {
        self.send(line);
        self.stdout().next_line()
    }

    /// Closes stdin after the queued lines.
    pub fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Sends the named signal, such as `TERM` or `STOP`.
    ///
    /// Do not call this after a method has returned the exit status, because the process id may be reused.
    pub fn signal(&self, name: &str) -> Result {
        send_signal(name, self.id()).map_err(|error| self.error(error))
    }

    /// Sends `SIGKILL` and reaps the process. Does nothing if it has already been reaped.
    pub fn kill(&mut self) {
        self.start_kill();
        let _ = self.process.wait();
    }

    /// Sends `SIGKILL`, without waiting for the system calls in progress.
    pub fn start_kill(&mut self) {
        let _ = self.process.kill();
    }

    /// Sends `SIGTERM` and waits for the exit.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        if self.exit_status().is_none() {
            self.signal("TERM")?;
        }
        self.wait()
    }

    /// Closes stdin, waits for a successful exit, and returns the unconsumed lines of stdout.
    pub fn stop(&mut self) -> Result<Vec<String>> {
        self.close_stdin();
        self.wait_for_success()?;
        self.stdout().rest()
    }

    /// Returns the exit status, or `None` while the process is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().expect("only this value reaps the process")
    }

    /// Waits for the exit, and for the last lines of output.
    pub fn wait(&mut self) -> Result<ExitStatus> {
        let status = wait_within(self.timeout, "the exit", || self.exit_status());
        let status = status.map_err(|error| self.error(error))?;
        self.drain_output();
        Ok(status)
    }

    /// Like [`wait`](Self::wait), but an unsuccessful exit status is an error.
    pub fn wait_for_success(&mut self) -> Result {
        let status = self.wait()?;
        if status.success() { Ok(()) } else { Err(self.error(format!("failed with {status}"))) }
    }

    /// Builds an error from `message`, the name of this child and its latest output.
    pub fn error(&self, message: impl Display) -> Error {
        Error(format!("{} (process {}): {message}{}", self.name, self.id(), self.tail(TAIL)))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn drain_output(&self) {
        self.stderr.drain(DRAIN_TIMEOUT);
        self.stdout.drain(DRAIN_TIMEOUT);
    }

    fn tail(&self, count: usize) -> String {
        self.stderr.tail(count) + &self.stdout.tail(count)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!("=== {} (process {}){}", self.name, self.id(), self.tail(usize::MAX));
        }
    }
}

pub(crate) fn spawn(name: &impl Display, command: &mut Command) -> Result<process::Child> {
    command.spawn().map_err(|error| Error(format!("cannot start {name}: {error}")))
}

/// Writes to stdin on a thread, because a write to a full pipe cannot have a deadline.
fn start_writer(mut stdin: ChildStdin) -> Sender<String> {
    let (sender, lines) = channel::<String>();
    thread::spawn(move || lines.iter().try_for_each(|line| stdin.write_all(line.as_bytes())));
    sender
}

#[cfg(all(test, unix))]
pub(crate) mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    pub(crate) fn shell(script: &str) -> Child {
        Child::start("the shell", Command::new("sh").args(["-c", script])).expect("there is a shell")
    }

    #[test]
    fn queued_lines_arrive_before_stdin_closes() {
        let mut child = shell("exec cat");
        (0..20_000).for_each(|number| child.send(number));
        child.close_stdin();
        child.wait_for_success().unwrap();
        assert_eq!(child.stdout().rest().unwrap().len(), 20_000);
    }

    #[test]
    fn failure_shows_the_status_and_the_output() {
        let error = shell("echo no quorum >&2; exit 3").wait_for_success().unwrap_err().to_string();
        assert!(error.starts_with("the shell") && error.ends_with("3\n--- stderr\nno quorum"), "{error}");
    }

    #[test]
    fn child_that_does_not_exit_times_out_and_can_be_terminated() {
        let mut child = shell("read line").with_timeout(Duration::from_millis(10));
        assert!(child.wait().unwrap_err().to_string().contains("waiting for the exit"));
        assert_eq!(child.with_timeout(TIMEOUT).terminate().unwrap().signal(), Some(15));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn drop_kills_and_reaps_a_paused_child() {
        let child = shell("read line");
        child.signal("STOP").unwrap();
        let entry = format!("/proc/{}", child.id());
        drop(child);
        assert!(!std::fs::exists(entry).unwrap());
    }

    #[test]
    fn stop_returns_the_lines_after_the_last_response() {
        let mut child = shell("cat; echo stopped");
        assert_eq!(child.query("ping").unwrap(), "ping");
        assert_eq!(child.stop().unwrap(), ["stopped"]);
    }

    #[test]
    fn endless_writer_exits_once_its_stdout_is_closed() {
        let mut child = Child::start_and_read_until("yes", Command::new("yes").arg("more"), "more").unwrap();
        assert!(!child.wait().unwrap().success());
        assert_eq!(child.stdout().lines(), ["more"]);
    }

    #[test]
    fn missing_program_is_an_error() {
        let error = Child::start("the server", &mut Command::new("/no/such/program")).unwrap_err();
        assert!(error.to_string().starts_with("cannot start the server"), "{error}");
    }
}
