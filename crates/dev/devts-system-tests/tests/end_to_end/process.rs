//! Starts an example on a chosen runtime, and reads what examples print. Every failure panics.

use devts_harness::{Child, wait_for};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

/// The timeout for an example that runs simulations. Those take minutes in a build without optimisation.
pub(crate) const SIMULATION_TIMEOUT: Duration = Duration::from_secs(3600);

/// What an instance reports while it waits for `devts init`.
#[cfg(target_os = "linux")]
pub(crate) const NOT_CREATED: &str = "the cluster has not been created, or its data is missing";

/// The token of the live page, for the examples that read `PAGE_TOKEN`.
pub(crate) const PAGE_TOKEN: &str = "token-of-the-tests";

/// The runtime of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Runtime {
    Smol,
    Tokio,
}

impl Runtime {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Runtime::Smol => "smol",
            Runtime::Tokio => "tokio",
        }
    }
}

/// A running example, which is killed on drop.
pub(crate) struct Process(Child);

impl Process {
    /// Starts `example` with `directory` as its working directory.
    pub(crate) fn start(runtime: Runtime, example: &str, arguments: &[&str], directory: &Path) -> Process {
        let mut command = Command::new(program(example));
        command.args(arguments).current_dir(directory);
        Process::run(runtime, command, &format!("{example} {arguments:?}"))
    }

    /// Spawns `command`, selecting the runtime through `DEVTS_RUNTIME`.
    pub(crate) fn run(runtime: Runtime, mut command: Command, what: &str) -> Process {
        command.env("DEVTS_RUNTIME", runtime.name());
        command.env("RUST_LOG", "info,devts::membership=debug"); // also logs the members found at join
        Process(Child::start(format!("{what} on {}", runtime.name()), &mut command).unwrap())
    }

    /// Waits until the process logs its cluster port, and returns it.
    pub(crate) fn port(&self) -> String {
        let line = self.wait_log("cluster port 127.0.0.1:");
        let (_, port) = line.rsplit_once("127.0.0.1:").unwrap();
        assert!(port.parse::<u16>().is_ok(), "{line:?} ends in a port");
        port.to_owned()
    }

    /// Waits for a log line that contains `text`, and returns it.
    #[track_caller]
    pub(crate) fn wait_log(&self, text: &str) -> String {
        self.0.stderr().wait_for_line(text).unwrap()
    }

    /// Waits until `count` log lines contain `text`.
    #[track_caller]
    pub(crate) fn wait_logs(&self, text: &str, count: usize) {
        let enough = |lines: &[String]| lines.iter().filter(|line| line.contains(text)).count() >= count;
        self.0
            .stderr()
            .wait_for(&format!("{count} times {text:?}"), |lines| enough(lines).then_some(()))
            .unwrap();
    }

    /// Waits for a line on stdout that contains `text`, and returns it.
    #[track_caller]
    pub(crate) fn wait_out(&self, text: &str) -> String {
        self.0.stdout().wait_for_line(text).unwrap()
    }

    /// Waits until the last number on stdout is at least `least`, and returns it.
    #[track_caller]
    pub(crate) fn wait_value(&self, least: i64) -> i64 {
        let value = |lines: &[String]| lines.last().map(|line| number(line)).filter(|value| *value >= least);
        self.0.stdout().wait_for(&format!("{least} or more"), value).unwrap()
    }

    /// Returns the numbers printed so far.
    pub(crate) fn values(&self) -> Vec<i64> {
        self.printed().iter().map(|line| number(line)).collect()
    }

    /// Returns the lines printed to stdout so far.
    pub(crate) fn printed(&self) -> Vec<String> {
        self.0.stdout().lines()
    }

    /// Returns the lines logged so far.
    pub(crate) fn logged(&self) -> Vec<String> {
        self.0.stderr().lines()
    }

    /// Returns whether any line on stdout so far contains `text`.
    pub(crate) fn has_out(&self, text: &str) -> bool {
        self.0.stdout().contains(text)
    }

    /// Writes a line to the process's stdin.
    pub(crate) fn type_line(&mut self, line: &str) {
        self.0.send(line);
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.0.kill();
    }

    /// Sends SIGTERM and waits for the exit status.
    #[track_caller]
    pub(crate) fn terminate(&mut self) -> ExitStatus {
        self.0.terminate().unwrap()
    }

    /// Sends the named signal, such as `STOP`.
    #[track_caller]
    pub(crate) fn signal(&self, name: &str) {
        self.0.signal(name).unwrap();
    }

    /// Sends SIGINT repeatedly until the process exits, and returns its exit code. Two signals may not be
    /// enough, because signals within 100 ms count as one.
    pub(crate) fn interrupt_until_exit(&mut self) -> Option<i32> {
        let interrupt = || {
            self.signal("INT");
            self.0.exit_status()
        };
        wait_for("the exit after SIGINT", interrupt).unwrap().code()
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub(crate) fn wait_exit(&mut self) -> ExitStatus {
        self.0.wait().unwrap()
    }
}

/// What `/proc` knows about the process.
#[cfg(target_os = "linux")]
impl Process {
    /// Returns the resident set size.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// Returns the largest resident set size so far.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.memory("VmHWM:")
    }

    fn memory(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
    }

    /// Returns the number of open file descriptors.
    pub(crate) fn descriptors(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.0.id())).unwrap().count()
    }

    /// Sends the named signal to the process's only child.
    pub(crate) fn signal_child(&self, name: &str) {
        let [child] = self.children().try_into().expect("the process has one child");
        devts_harness::send_signal(name, child).unwrap();
    }

    /// Returns the PIDs of the process's children.
    pub(crate) fn children(&self) -> Vec<u32> {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.0.id())).unwrap();
        // Ignore errors: a thread may exit while we iterate.
        let read = |task: std::fs::DirEntry| std::fs::read_to_string(task.path().join("children"));
        let children: String = tasks.filter_map(|task| Some(read(task.ok()?).ok()? + " ")).collect();
        children.split_whitespace().map(|id| id.parse().unwrap()).collect()
    }
}

fn number(line: &str) -> i64 {
    line.parse().unwrap_or_else(|_| panic!("{line:?} is not an integer"))
}

/// Returns the path of an example's binary.
pub(crate) fn program(example: &str) -> PathBuf {
    devts_harness::example(example).unwrap()
}

/// Returns the path of the `devts` command.
#[cfg(target_os = "linux")]
pub(crate) fn devts() -> PathBuf {
    devts_harness::binary("devts").unwrap()
}

/// Reserves a port for the rest of the test run.
pub(crate) fn free_port() -> u16 {
    devts_harness::free_port().unwrap()
}

/// Returns a loopback address with a reserved port.
///
/// The peers of a killed node keep dialling its port. If the kernel gave that port to a node of another
/// test, the two clusters would merge.
pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}
