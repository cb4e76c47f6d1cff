//! Defines `Run`, the handle through which a workload reaches nodes, sleeps, draws random numbers and injects
//! faults.

use super::cluster::SimCluster;
use super::failure::Broken;
use super::history::History;
use super::panics;
use super::recorder::Recorder;
use crate::api::handle::NodeHandle;
use crate::api::node::Node;
use crate::error::{self, Result};
use crate::sync::lock;
use devts_sim::check::register;
use devts_sim::{Fault, FaultError, MachineId, Rng};
use futures_util::FutureExt;
use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The number of `is_over` calls in one virtual instant above which the workload is considered to be in a
/// busy loop. Such a loop keeps virtual time from advancing.
const MAX_POLLS_PER_INSTANT: u32 = 1_000_000;

/// A handle to the current run, for workloads and invariants. It is cheap to clone.
///
/// Nodes are indexed from 0, so index 0 is `n1` in reports and plans.
///
/// ```
/// use devts::sim::{Faults, Run, Sim};
/// use std::time::Duration;
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// devts::sim::seeds(1).check(|sim: &mut Sim<Quiet>| {
///     let run = sim.nodes(3, |_| Quiet);
///     sim.faults(Faults::none());
///     sim.workload(async |run: Run<Quiet>| {
///         let second = run.node(1).expect("all nodes are still running");
///         run.note("n2 is killed");
///         run.kill(1);
///         assert!(second.with(|_, _| ()).await.is_err()); // calls to a killed process fail
///         let helper = run.clone();
///         run.spawn(async move {
///             helper.sleep(Duration::from_millis(1000 + helper.below(1000))).await;
///             helper.start(1);
///             Ok(())
///         });
///         while !run.is_over() {
///             let node = run.pick().expect("at least two nodes are running");
///             let _ = node.with(|_, _| ()).await;
///             run.sleep(Duration::from_secs(1)).await;
///         }
///         assert_eq!(run.running().len(), 3);
///         Ok(())
///     });
///     sim.always("at most one node is down", move || run.down() <= 1);
/// });
/// ```
pub struct Run<N> {
    pub(crate) cluster: SimCluster<N>,
    pub(crate) shared: Arc<RunData>,
}

/// The data that all clones of a run share.
#[derive(Debug)]
pub(crate) struct RunData {
    /// A separate RNG for the workload, so that faults do not affect its choices.
    rng: Mutex<Rng>,
    lasting: Mutex<Duration>,
    tasks: Mutex<Tasks>,
    history: register::History,
    has_history: AtomicBool,
    /// The virtual time of the latest `is_over` call, and the number of calls made at that time.
    polls: Mutex<(Duration, u32)>,
}

#[derive(Debug, Default)]
struct Tasks {
    count: usize,
    /// The numbers of the tasks that have not completed.
    running: BTreeSet<usize>,
}

impl RunData {
    pub(crate) fn new(rng: Rng) -> Arc<RunData> {
        let (lasting, tasks, history, has_history, polls) = Default::default();
        Arc::new(RunData { rng: Mutex::new(rng), lasting, tasks, history, has_history, polls })
    }

    /// Returns whether the workload called `Run::history`. The history can still be empty if faults prevented
    /// every operation.
    pub(crate) fn has_history(&self) -> bool {
        self.has_history.load(Relaxed)
    }

    /// Checks that the recorded operations are linearizable.
    pub(crate) fn check_history(&self) -> std::result::Result<(), Broken> {
        let verdict = self.history.check();
        let found = verdict.to_string();
        if verdict.is_linearizable() { Ok(()) } else { Err(Broken::History { found }) }
    }

    /// Returns the time at which fault injection stops.
    pub(crate) fn lasting(&self) -> MutexGuard<'_, Duration> {
        lock(&self.lasting)
    }

    /// Returns the names of the workload tasks that are still running.
    pub(crate) fn running(&self) -> Vec<String> {
        let name = |&number: &usize| match number {
            1 => "the workload".into(),
            _ => format!("part {number} of the workload"),
        };
        lock(&self.tasks).running.iter().map(name).collect()
    }

    /// Registers a task of the workload, and returns its number.
    fn add_task(&self) -> usize {
        let mut tasks = lock(&self.tasks);
        tasks.count += 1;
        let number = tasks.count;
        tasks.running.insert(number);
        number
    }

    /// Removes a task that has completed, and records its failure.
    fn end_task(&self, number: usize, result: std::thread::Result<Result>, recorder: &Recorder) {
        lock(&self.tasks).running.remove(&number);
        match result {
            Ok(Ok(())) => {}
            Ok(Err(error)) => recorder.fail(Broken::Workload { error: error::line(error.as_ref()) }),
            Err(_) => recorder.fail(Broken::Panicked { text: panics::take().join("; then ") }),
        }
    }
}

impl<N> Clone for Run<N> {
    fn clone(&self) -> Run<N> {
        Run { cluster: self.cluster.clone(), shared: self.shared.clone() }
    }
}

impl<N> fmt::Debug for Run<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Run of {:?}", self.cluster)
    }
}

impl<N: Node> Run<N> {
    /// Returns a handle to `node`, or `None` while the node is down or still joining.
    ///
    /// The handle refers to the current process. Once that process is killed, calls on the handle return an
    /// error.
    pub fn node(&self, node: usize) -> Option<NodeHandle<N>> {
        self.cluster.node(node)
    }

    /// Returns the process of `node` in a run set up with [`Sim::processes`](super::Sim::processes), or
    /// `None` while it is down or starting.
    pub fn process(&self, node: usize) -> Option<crate::process::Process> {
        self.cluster.process(node)
    }

    /// Returns handles to all running nodes.
    pub fn running(&self) -> Vec<NodeHandle<N>> {
        self.cluster.running()
    }

    /// Returns a random running node, or `None` if no node is running.
    ///
    /// If the chosen node is down, the next running node is returned. A crash therefore affects only the
    /// picks that would have chosen the crashed node, which lets shrinking remove unrelated faults from a
    /// plan.
    pub fn pick(&self) -> Option<NodeHandle<N>> {
        let len = self.len();
        let first = self.below(self.len() as u64) as usize;
        (first..first + len).find_map(|node| self.node(node % len))
    }

    /// Returns the number of nodes, including nodes that are down.
    pub fn len(&self) -> usize {
        self.cluster.len()
    }

    /// Returns `true` if the run has no nodes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of nodes that are down or still joining.
    pub fn down(&self) -> usize {
        self.cluster.absent().len()
    }

    /// Sleeps for `time` in virtual time.
    pub async fn sleep(&self, time: Duration) {
        self.cluster.world().sleep(time).await;
    }

    /// Returns the virtual time since the start of the run.
    pub fn now(&self) -> Duration {
        self.cluster.world().now()
    }

    /// Returns `true` once the fault injection phase is over. A looping workload should then exit.
    ///
    /// # Panics
    ///
    /// Panics if it is called more than a million times without virtual time advancing, which indicates a
    /// loop that never sleeps.
    pub fn is_over(&self) -> bool {
        let now = self.now();
        let polls = {
            let mut polls = lock(&self.shared.polls);
            *polls = if polls.0 == now { (now, polls.1 + 1) } else { (now, 1) };
            polls.1
        };
        assert!(
            polls <= MAX_POLLS_PER_INSTANT,
            "a loop of the workload never waits: let it `sleep` in each round, also while all nodes are down"
        );
        now >= *self.shared.lasting()
    }

    /// Returns a random number, determined by the seed and the number of previous calls.
    pub fn random(&self) -> u64 {
        lock(&self.shared.rng).next_u64()
    }

    /// Returns a random number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&self, bound: u64) -> u64 {
        ((u128::from(self.random()) * u128::from(bound)) >> 64) as u64
    }

    /// Kills the node's process. See [`Fault::Kill`].
    ///
    /// The node stays down until it is restarted by [`Run::start`], by a step of the plan, or at the end of
    /// the fault injection phase.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    pub fn kill(&self, node: usize) {
        self.apply_or_panic(Fault::kill(self.machine_of(node)));
    }

    /// Powers off the node's machine. See [`Fault::PowerOff`].
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    pub fn power_off(&self, node: usize) {
        self.apply_or_panic(Fault::power_off(self.machine_of(node)));
    }

    /// Restarts a node that is down, with the same id and disk.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    pub fn start(&self, node: usize) {
        self.apply_or_panic(Fault::start(self.machine_of(node)));
    }

    /// Returns the node's current machine, which changes with [`SimCluster::replace`].
    fn machine_of(&self, node: usize) -> MachineId {
        self.cluster.machine(node).map_or(MachineId(node), |machine| machine.id())
    }

    fn apply_or_panic(&self, fault: Fault) {
        self.apply(&fault).unwrap_or_else(|error| panic!("`{fault}`: {error}"));
    }

    /// Applies an arbitrary fault.
    ///
    /// # Errors
    ///
    /// Returns an error if the fault is invalid. See [`SimCluster::apply`].
    pub fn apply(&self, fault: &Fault) -> std::result::Result<(), FaultError> {
        self.cluster.apply(fault)
    }

    /// Adds a line to the trace, the timeline and the report.
    pub fn note(&self, text: impl fmt::Display) {
        self.cluster.recorder().note(&text.to_string());
    }

    /// Returns the run's history of reads and writes, which is checked for linearizability at the end of the
    /// run.
    pub fn history(&self) -> History {
        self.shared.has_history.store(true, Relaxed);
        History::new(self.shared.history.clone(), self.cluster.world().clone())
    }

    /// Returns the underlying cluster, for operations that `Run` does not provide.
    pub fn cluster(&self) -> &SimCluster<N> {
        &self.cluster
    }

    /// Spawns a task as part of the workload.
    ///
    /// The run waits for the task to finish, and fails if the task returns an error or panics.
    pub fn spawn(&self, work: impl Future<Output = Result> + Send + 'static) {
        let number = self.shared.add_task();
        let run = self.clone();
        self.cluster.world().spawn(async move {
            let result = AssertUnwindSafe(work).catch_unwind().await;
            run.shared.end_task(number, result, run.cluster.recorder());
        });
    }
}
