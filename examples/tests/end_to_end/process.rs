//! Runs an example as a child process, captures its output, sends it signals, and kills it when the test
//! ends.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The timeout for every wait. It is generous enough that only a hanging test reaches it, even on a busy
/// machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// The runtime of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Runtime {
    Smol,
    Tokio,
}

impl Runtime {
    fn name(self) -> &'static str {
        match self {
            Runtime::Smol => "smol",
            Runtime::Tokio => "tokio",
        }
    }
}

/// A running example.
pub(crate) struct Process {
    what: String,
    child: Child,
    out: Arc<Lines>,
    log: Arc<Lines>,
}

impl Process {
    /// Starts `example` with `directory` as its working directory.
    pub(crate) fn start(runtime: Runtime, example: &str, arguments: &[&str], directory: &Path) -> Process {
        let mut command = Command::new(program(example));
        command.args(arguments).current_dir(directory);
        Process::run(runtime, command, &format!("{example} {arguments:?}"))
    }

    /// Spawns `command`, selecting the runtime through `DEVTS_RUNTIME`.
    pub(crate) fn run(runtime: Runtime, mut command: Command, what: &str) -> Process {
        let mut child = command
            .env("DEVTS_RUNTIME", runtime.name())
            .env("RUST_LOG", "info,devts::membership=debug") // also logs the members found at join
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {what}: {error}"));
        let out = Lines::read(child.stdout.take().unwrap());
        let log = Lines::read(child.stderr.take().unwrap());
        let what = format!("{what} on {}, process {}", runtime.name(), child.id());
        Process { what, child, out, log }
    }

    /// Waits until the process logs its cluster port, and returns it.
    pub(crate) fn port(&self) -> String {
        let line = self.wait_log("cluster port 127.0.0.1:");
        let (_, port) = line.rsplit_once("127.0.0.1:").unwrap();
        assert!(port.parse::<u16>().is_ok(), "{line:?} ends in a port");
        port.to_owned()
    }

    /// Waits for a log line that contains `text`, and returns it.
    pub(crate) fn wait_log(&self, text: &str) -> String {
        self.log.wait(&self.what, &format!("{text:?} in the log"), |lines| find(lines, text))
    }

    /// Waits until `count` log lines contain `text`.
    pub(crate) fn wait_logs(&self, text: &str, count: usize) {
        let enough = |lines: &[String]| lines.iter().filter(|line| line.contains(text)).count() >= count;
        self.log.wait(&self.what, &format!("{count} times {text:?} in the log"), |lines| {
            enough(lines).then_some(())
        });
    }

    /// Waits for a line on stdout that contains `text`, and returns it.
    pub(crate) fn wait_out(&self, text: &str) -> String {
        self.out.wait(&self.what, &format!("{text:?} on stdout"), |lines| find(lines, text))
    }

    /// Waits until the last number on stdout is at least `least`, and returns it.
    pub(crate) fn wait_value(&self, least: i64) -> i64 {
        self.out.wait(&self.what, &format!("{least} or more"), |lines| {
            lines.last().map(|line| number(line)).filter(|value| *value >= least)
        })
    }

    /// Returns the numbers printed so far.
    pub(crate) fn values(&self) -> Vec<i64> {
        self.out.lines().iter().map(|line| number(line)).collect()
    }

    /// Returns the lines printed to stdout so far.
    pub(crate) fn printed(&self) -> Vec<String> {
        self.out.lines()
    }

    /// Returns the lines logged so far.
    pub(crate) fn logged(&self) -> Vec<String> {
        self.log.lines()
    }

    /// Writes a line to the process's stdin.
    pub(crate) fn type_line(&mut self, line: &str) {
        let stdin = self.child.stdin.as_mut().unwrap();
        stdin.write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    pub(crate) fn close_stdin(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Returns whether any line on stdout so far contains `text`.
    pub(crate) fn has_out(&self, text: &str) -> bool {
        find(&self.out.lines(), text).is_some()
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Returns the resident set size.
    #[cfg(target_os = "linux")]
    pub(crate) fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
    }

    /// Returns the number of open file descriptors.
    #[cfg(target_os = "linux")]
    pub(crate) fn descriptors(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.child.id())).unwrap().count()
    }

    /// Sends SIGTERM and waits for the exit status.
    pub(crate) fn terminate(&mut self) -> ExitStatus {
        self.signal("TERM");
        self.wait_exit()
    }

    /// Sends the named signal, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        send_signal(name, &self.child.id().to_string());
    }

    /// Sends SIGINT repeatedly until the process exits, and returns its exit code. Two signals may not be
    /// enough, because signals within 100 ms count as one.
    pub(crate) fn interrupt_until_exit(&mut self) -> Option<i32> {
        self.wait_exit_while(|process| process.signal("INT")).code()
    }

    /// Sends the named signal to the process's only child.
    #[cfg(target_os = "linux")]
    pub(crate) fn signal_child(&self, name: &str) {
        send_signal(name, &self.children().concat());
    }

    /// Returns the PIDs of the process's children.
    #[cfg(target_os = "linux")]
    pub(crate) fn children(&self) -> Vec<String> {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).unwrap();
        // Ignore errors: a thread may exit while we iterate.
        let read = |task: std::fs::DirEntry| std::fs::read_to_string(task.path().join("children"));
        let children: String = tasks.filter_map(|task| Some(read(task.ok()?).ok()? + " ")).collect();
        children.split_whitespace().map(str::to_owned).collect()
    }

    /// Waits for the process to exit.
    pub(crate) fn wait_exit(&mut self) -> ExitStatus {
        self.wait_exit_while(|_| {})
    }

    fn wait_exit_while(&mut self, act: impl Fn(&Process)) -> ExitStatus {
        let start = Instant::now();
        loop {
            act(self);
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(start.elapsed() < TIMEOUT, "{} did not exit; its log:\n{}", self.what, self.log.text());
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            eprintln!("--- {}\n{}\n--- stdout\n{}", self.what, self.log.text(), self.out.text());
        }
    }
}

fn send_signal(name: &str, process: &str) {
    assert!(Command::new("kill").args([&format!("-{name}"), process]).status().unwrap().success());
}

/// The lines captured so far from one output stream of a process.
#[derive(Default)]
struct Lines {
    lines: Mutex<Vec<String>>,
    more: Condvar,
}

impl Lines {
    fn read(pipe: impl Read + Send + 'static) -> Arc<Lines> {
        let lines = Arc::new(Lines::default());
        let shared = lines.clone();
        thread::spawn(move || {
            for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                shared.lines.lock().unwrap().push(line);
                shared.more.notify_all();
            }
        });
        lines
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().clone()
    }

    fn text(&self) -> String {
        self.lines().join("\n")
    }

    fn wait<T>(&self, who: &str, what: &str, look: impl Fn(&[String]) -> Option<T>) -> T {
        let end = Instant::now() + TIMEOUT;
        let mut lines = self.lines.lock().unwrap();
        loop {
            if let Some(found) = look(&lines) {
                return found;
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                drop(lines);
                panic!("{who}: no {what} within {TIMEOUT:?}; output so far:\n{}", self.text());
            }
            lines = self.more.wait_timeout(lines, left).unwrap().0;
        }
    }
}

fn find(lines: &[String], text: &str) -> Option<String> {
    lines.iter().find(|line| line.contains(text)).cloned()
}

fn number(line: &str) -> i64 {
    line.parse().unwrap_or_else(|_| panic!("{line:?} is not an integer"))
}

/// Returns the path of an example's binary in the target directory.
pub(crate) fn program(example: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let program = test.parent().and_then(Path::parent).unwrap().join("examples").join(example);
    let program = program.with_extension(std::env::consts::EXE_EXTENSION);
    assert!(
        program.exists(),
        "{program:?} is not built: `cargo build --examples` (`cargo test` alone builds all)"
    );
    program
}

/// Returns an unused port below the ephemeral range, so that no outgoing connection can take it before the
/// test binds it.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let ports = || 20_000 + ((std::process::id() + NEXT.fetch_add(1, Relaxed)) % 10_000) as u16;
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok();
    // A child that another test is spawning inherits that listener, and keeps it open until its `exec`.
    let is_closed = |port: &u16| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err();
    std::iter::repeat_with(ports).filter(is_free).find(is_closed).unwrap()
}

/// An empty temporary directory, removed on drop.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new(name: &str) -> Directory {
        let path = std::env::temp_dir().join(format!("devts-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Directory(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
