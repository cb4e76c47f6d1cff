//! Helpers that run cluster members in the test process, and `devts` as a child process.

use devts::{Builder, Cluster, Node, NodeHandle, NodeId};
use devts_fixtures::nodes::Quiet;
use devts_harness::{Child, run};
use serde_json::Value;
use std::net::SocketAddr;
use std::process::{Command, Output};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;
use tokio::runtime::Runtime;

/// Returns an address that no other test gets.
///
/// The peers of a killed member keep dialling its port. If the kernel gave that port to a member of another
/// test, the two clusters would merge.
pub(crate) fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], devts_harness::free_port().unwrap()).into()
}

/// A node that runs on a dedicated runtime, so that a test can kill it.
pub(crate) struct Member<N = Quiet> {
    runtime: Runtime,
    pub(crate) node: NodeHandle<N>,
}

impl<N> std::ops::Deref for Member<N> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.node
    }
}

impl Member {
    pub(crate) fn start(id: u64, seed: Option<&Member>) -> Member {
        Member::run(id, seed.map(|seed| seed.address()), Quiet)
    }
}

impl<N: Node> Member<N> {
    pub(crate) fn run(id: u64, seed: Option<SocketAddr>, node: N) -> Member<N> {
        Member::of(devts::join(seed, node).node_id(NodeId::new(id).unwrap()))
    }

    pub(crate) fn of(builder: Builder<N>) -> Member<N> {
        Member::bound(builder.bind(free_address()))
    }

    /// Like [`Member::of`], for a builder that already has its address.
    pub(crate) fn bound(builder: Builder<N>) -> Member<N> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let node = runtime.block_on(builder.into_future()).unwrap();
        Member { runtime, node }
    }

    /// Starts another node on this member's runtime, so that killing the member kills that node too.
    pub(crate) fn add<M: Node>(&self, builder: Builder<M>) -> NodeHandle<M> {
        self.runtime.block_on(builder.into_future()).unwrap()
    }

    pub(crate) fn port(&self) -> String {
        self.address().port().to_string()
    }

    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(future);
    }

    /// Waits until this member's view has exactly `members` entries, including itself.
    pub(crate) fn wait_for(&self, members: usize) {
        self.runtime.block_on(async {
            while self.view().len() != members {
                self.sleep(Duration::from_millis(10)).await;
            }
        });
    }

    /// Waits until all members in this member's view are ready.
    pub(crate) fn wait_until_ready(&self) {
        self.runtime.block_on(async {
            while self.view().iter().any(|member| !member.ready) {
                self.sleep(Duration::from_millis(10)).await;
            }
        });
    }

    /// Blocks the member's only worker thread until the returned sender is dropped. The OS still accepts
    /// connections on its port.
    pub(crate) fn freeze(&self) -> Sender<()> {
        let (frozen, until) = channel();
        let (begins, begun) = channel();
        self.spawn(async move {
            begins.send(()).unwrap();
            let _ = until.recv();
        });
        begun.recv().unwrap();
        frozen
    }

    /// Simulates a crash: stops the member without notifying its peers.
    pub(crate) fn kill(self) {
        self.runtime.shutdown_background();
    }
}

/// A `devts` command that keeps printing. Its methods panic on failure.
pub(crate) struct Running(Child);

impl Running {
    pub(crate) fn start(arguments: &[&str]) -> Running {
        Running(Child::start("devts", &mut command(arguments)).unwrap())
    }

    /// Like `start`, but returns once the command has subscribed to the changes that it prints.
    pub(crate) fn watch(arguments: &[&str]) -> Running {
        let running = Running::start(arguments);
        running.0.stderr().skip_to("watching").unwrap();
        running
    }

    /// Like `start`, but closes the process's stdout after the first line that contains `text`.
    pub(crate) fn start_and_read_until(arguments: &[&str], text: &str) -> Running {
        Running(Child::start_and_read_until("devts", &mut command(arguments), text).unwrap())
    }

    /// Returns the next line of output that contains `text`.
    pub(crate) fn wait_for(&mut self, text: &str) -> String {
        self.0.stdout().skip_to(text).unwrap()
    }

    /// Sends `SIGINT`, and expects a successful exit.
    #[cfg(unix)]
    pub(crate) fn stop(self) {
        self.0.signal("INT").unwrap();
        assert_eq!(self.wait(), 0);
    }

    /// Expects the process to be running, and kills it. Safe Rust cannot send ctrl-c on Windows.
    #[cfg(not(unix))]
    pub(crate) fn stop(mut self) {
        assert_eq!(self.0.exit_status(), None);
    }

    /// Waits for the process to exit on its own and returns the exit code.
    pub(crate) fn wait(self) -> i32 {
        self.0.with_timeout(Duration::from_secs(60)).wait().unwrap().code().unwrap()
    }
}

/// Builds a `devts` command that ignores any cluster settings in the environment.
pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts"));
    command.args(arguments);
    let certificates = ["DEVTS_CA_FILE", "DEVTS_CERT_FILE", "DEVTS_CERT_KEY_FILE"];
    for setting in ["DEVTS_KEYS", "DEVTS_KEY_FILE", "DEVTS_CLUSTER"].into_iter().chain(certificates) {
        command.env_remove(setting);
    }
    command
}

/// Runs `devts` with these arguments.
pub(crate) fn devts(arguments: &[&str]) -> Output {
    run(&mut command(arguments)).unwrap()
}

/// Runs `devts`, asserts that it succeeds, and returns its stdout.
pub(crate) fn text(arguments: &[&str]) -> String {
    let output = devts(arguments);
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{arguments:?}: {}{printed}", String::from_utf8_lossy(&output.stderr));
    printed
}

/// Runs `devts` with `--json` and parses its output.
pub(crate) fn json(arguments: &[&str]) -> Value {
    serde_json::from_str(&text(&[arguments, &["--json"]].concat())).unwrap()
}

/// Runs a command that is expected to fail, and returns its exit code and stderr.
pub(crate) fn failure(arguments: &[&str]) -> (i32, String) {
    let output = devts(arguments);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "", "{arguments:?}");
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}
