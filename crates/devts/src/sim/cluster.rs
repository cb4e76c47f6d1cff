//! Runs a cluster in a simulated world, one node per machine. A restarted node keeps its disk.

mod process;

use super::failure::Broken;
use super::place::Place;
use super::recorder::{Counts, ProcessObserver, Recorder};
use crate::api::handle::NodeHandle;
use crate::api::node::Node;
use crate::error::Error;
use crate::process::{Process, Settings};
use crate::start::builder::Builder;
use crate::sync::lock;
use devts_proto::Life;
use devts_rt::{BoxFuture, Runtime};
use devts_sim::{Fault, FaultError, Machine, MachineId, Plan, World};
use process::supervise;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The port that every node listens on.
pub(super) const PORT: u16 = 4000;
/// The delay before a failed node is restarted.
pub(super) const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The user's closure, called each time a machine starts its program.
type Make<N> = Box<dyn FnMut(&Place) -> Program<N> + Send>;

/// What a machine runs.
enum Program<N> {
    /// A single node.
    Node(Box<Builder<N>>),
    /// A process whose startup code joins its other nodes, and returns the builder of the observed node.
    Process(Process, BoxFuture<crate::error::Result<Builder<N>>>),
}

/// A callback that receives a node's index and its state after each turn, or `None` when its process exits.
pub(crate) type AfterTurn<N> = Box<dyn FnMut(usize, Option<&N>) + Send>;

/// Decides whether to restart a node that exited with the given error.
type RestartIf = Box<dyn FnMut(usize, &Error) -> bool + Send>;

/// A simulated cluster that runs one node on each of the machines `n1`, `n2`, ... of a [`World`].
///
/// Most tests should use [`super::Sim`], which is built on this type. Use `SimCluster` directly when a test
/// needs to drive the world itself.
///
/// ```
/// # use devts::sim::{Fault, MachineId, SimCluster, World};
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// let world = World::new(7);
/// let cluster = SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Quiet));
/// let cut = Fault::partition(MachineId(2), [MachineId(0), MachineId(1)]);
/// world
///     .block_on({
///         let cluster = cluster.clone();
///         async move {
///             cluster.form(std::time::Duration::from_secs(10)).await.expect("the cluster forms");
///             cluster.apply(&cut).expect("there are three machines");
///             cluster.world().sleep(std::time::Duration::from_secs(10)).await;
///             assert_eq!(cluster.node(2).expect("n3 is running").view().len(), 1);
///         }
///     })
///     .expect("the simulation does not deadlock");
/// ```
pub struct SimCluster<N>(Arc<Inner<N>>);

struct Inner<N> {
    world: World,
    recorder: Arc<Recorder>,
    make: Mutex<Make<N>>,
    after_turn: Mutex<Vec<AfterTurn<N>>>,
    /// Nodes whose exit has not been reported to the `after_turn` callbacks yet. Exits are queued because a
    /// callback may itself kill a node while `after_turn` is locked.
    ended: Mutex<Vec<usize>>,
    /// The restart policy set with [`SimCluster::restart_if`], if any.
    restart_if: Mutex<Option<RestartIf>>,
    slots: Mutex<Vec<Slot<N>>>,
    has_real_ids: AtomicBool,
}

/// A machine and the state of the node that runs on it.
struct Slot<N> {
    machine: Machine,
    /// How many times the node has been started.
    start: u16,
    state: State<N>,
    /// The observer of the running process.
    observer: Option<Arc<ProcessObserver>>,
    /// Whether the machine's clock runs too fast or too slow.
    skewed: bool,
    /// Whether the machine's disk is full.
    full: bool,
    /// The wall clock jumps applied so far, in milliseconds, so that `heal` can undo them.
    jumps: Vec<i64>,
}

enum State<N> {
    Down,
    Joining { since: Duration },
    Running { handle: NodeHandle<N>, life: Life, process: Option<Process> },
}

impl<N> Slot<N> {
    fn new(machine: Machine, start: u16) -> Slot<N> {
        Slot {
            machine,
            start,
            state: State::Down,
            observer: None,
            skewed: false,
            full: false,
            jumps: Vec::new(),
        }
    }

    fn address(&self) -> String {
        format!("{}:{PORT}", self.machine.ip())
    }

    /// Returns the current state, treating a stopped node as down.
    ///
    /// A stopping node wakes its waiters in arbitrary order, so another task can get here before `supervise`
    /// has updated `self.state`.
    fn state(&self) -> &State<N> {
        match &self.state {
            State::Running { handle, process: None, .. } if handle.core.has_stopped() => &State::Down,
            State::Running { process: Some(process), .. } if process.has_stopped() => &State::Down,
            state => state,
        }
    }
}

impl<N> Clone for SimCluster<N> {
    fn clone(&self) -> SimCluster<N> {
        SimCluster(self.0.clone())
    }
}

impl<N> fmt::Debug for SimCluster<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimCluster of {}", lock(&self.0.slots).len())
    }
}

impl<N: Node> SimCluster<N> {
    /// Adds `nodes` machines to the world, without starting any node.
    ///
    /// `make` is called each time a node starts. If the builder that it returns has no [`Builder::node_id`],
    /// the node uses [`Place::id`].
    pub fn new(
        world: &World,
        nodes: usize,
        mut make: impl FnMut(&Place) -> Builder<N> + Send + 'static,
    ) -> SimCluster<N> {
        SimCluster::with_programs(world, nodes, Box::new(move |place| Program::Node(Box::new(make(place)))))
    }

    /// Adds `instances` machines that each run a [`Process`]. See [`Sim::processes`](super::Sim::processes).
    pub fn of_processes<F>(
        world: &World,
        instances: usize,
        mut start: impl FnMut(Process, Place) -> F + Send + 'static,
    ) -> SimCluster<N>
    where
        F: Future<Output = crate::error::Result<Builder<N>>> + Send + 'static,
    {
        let make = move |place: &Place| {
            let address = place.instances[place.node].clone();
            let process = Process::with_settings(Settings::simulated(
                place.instances.to_vec(),
                address,
                place.runtime(),
            ));
            Program::Process(process.clone(), Box::pin(start(process, place.clone())))
        };
        let cluster = SimCluster::with_programs(world, instances, Box::new(make));
        cluster.recorder().allow_unobserved_nodes();
        cluster
    }

    fn with_programs(world: &World, nodes: usize, make: Make<N>) -> SimCluster<N> {
        let slot = |index| Slot::new(world.machine(&MachineId(index).to_string()), 0);
        let slots: Vec<Slot<N>> = (0..nodes).map(slot).collect();
        SimCluster(Arc::new(Inner {
            world: world.clone(),
            recorder: Recorder::new(world.tracer()),
            make: Mutex::new(make),
            after_turn: Mutex::default(),
            ended: Mutex::default(),
            restart_if: Mutex::default(),
            slots: Mutex::new(slots),
            has_real_ids: AtomicBool::new(false),
        }))
    }

    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.0.recorder
    }

    pub(crate) fn after_turns(&self, call_observers: AfterTurn<N>) {
        lock(&self.0.after_turn).push(call_observers);
    }

    /// Lets nodes choose their ids as in production. See [`Sim::real_ids`](super::Sim::real_ids).
    pub fn real_ids(&self) {
        self.0.has_real_ids.store(true, Relaxed);
    }

    /// Returns the world that the cluster runs in.
    pub fn world(&self) -> &World {
        &self.0.world
    }

    /// Returns the number of machines.
    pub fn len(&self) -> usize {
        lock(&self.0.slots).len()
    }

    /// Returns `true` if the cluster has no machines.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the machine that hosts `node`, as of its latest boot, or `None` if the index is out of range.
    pub fn machine(&self, node: usize) -> Option<Machine> {
        lock(&self.0.slots).get(node).map(|slot| slot.machine.clone())
    }

    /// Returns a handle to `node`, or `None` while the node is down or still joining.
    pub fn node(&self, node: usize) -> Option<NodeHandle<N>> {
        match lock(&self.0.slots).get(node).map(Slot::state) {
            Some(State::Running { handle, .. }) => Some(handle.clone()),
            _ => None,
        }
    }

    /// Returns the process of `node`, or `None` while it is down or starting, or if it runs a single node.
    pub fn process(&self, node: usize) -> Option<Process> {
        match lock(&self.0.slots).get(node).map(Slot::state) {
            Some(State::Running { process, .. }) => process.clone(),
            _ => None,
        }
    }

    /// Returns handles to all running nodes.
    pub fn running(&self) -> Vec<NodeHandle<N>> {
        self.lives().into_iter().map(|(_, _, handle)| handle).collect()
    }

    /// Returns the index, incarnation and handle of each running node.
    pub(crate) fn lives(&self) -> Vec<(usize, Life, NodeHandle<N>)> {
        let slots = lock(&self.0.slots);
        let running = slots.iter().enumerate().filter_map(|(node, slot)| match slot.state() {
            State::Running { handle, life, .. } => Some((node, *life, handle.clone())),
            _ => None,
        });
        running.collect()
    }

    /// Returns the nodes that are not running, each with the time at which it started joining, or `None` if
    /// it is down.
    pub(crate) fn absent(&self) -> Vec<(usize, Option<Duration>)> {
        let slots = lock(&self.0.slots);
        let absent = slots.iter().enumerate().filter_map(|(node, slot)| match slot.state() {
            State::Down => Some((node, None)),
            State::Joining { since } => Some((node, Some(*since))),
            State::Running { .. } => None,
        });
        absent.collect()
    }

    /// Returns the current values of the run's counters.
    pub fn counts(&self) -> Counts {
        self.0.recorder.counts()
    }

    /// Returns the first failure and the virtual time at which it occurred, if there has been one.
    pub fn broken(&self) -> Option<(Duration, Broken)> {
        self.0.recorder.panicked();
        self.0.recorder.first_failure.get()
    }

    /// Waits for the first failure.
    pub async fn breaks(&self) -> Broken {
        self.0.recorder.first_failure.wait().await
    }

    // ---- starting and stopping nodes ----------------------------------------------------------------------

    /// Sets the restart policy for nodes that fail to join or stop with an error.
    ///
    /// `restart` receives the node's index and the error. If it returns `true`, the node restarts one second
    /// later.
    ///
    /// By default a node restarts if it could not reach its cluster, its disk failed, or a newer process
    /// replaced it. Any other error is recorded as a [failure](SimCluster::broken). With a custom policy no
    /// error is recorded as a failure, so the test must check the errors itself.
    ///
    /// ```
    /// # use devts::sim::{SimCluster, World};
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// let world = World::new(7);
    /// let cluster = SimCluster::new(&world, 1, |_| devts::join("unknown:4000", Quiet).must_join());
    /// let (errors, seen) = std::sync::mpsc::channel();
    /// cluster.restart_if(move |node, error| {
    ///     errors.send((node, error.to_string())).expect("the receiver is alive");
    ///     false
    /// });
    /// cluster.start(0)?;
    /// world.block_on(world.sleep(Duration::from_secs(60)))?;
    /// assert_eq!(seen.try_iter().count(), 1); // the node was not restarted
    /// # Ok::<(), devts::Error>(())
    /// ```
    pub fn restart_if(&self, restart: impl FnMut(usize, &Error) -> bool + Send + 'static) {
        *lock(&self.0.restart_if) = Some(Box::new(restart));
    }

    /// Starts `node` unless it is already running, booting its machine first if necessary.
    ///
    /// # Errors
    ///
    /// Returns an error if the node's machine does not exist.
    pub fn start(&self, node: usize) -> Result<(), FaultError> {
        let machine = self.machine(node).map_or(MachineId(node), |machine| machine.id());
        self.apply(&Fault::start(machine))
    }

    /// Kills `node`, and starts it on a new machine with a new address and an empty disk, as a platform that
    /// replaces instances does. To model a deployment, stop the node gracefully first.
    ///
    /// The other nodes get the new address as a seed address at their next start. Faults refer to the new
    /// machine by its own id, which [`SimCluster::machine`] provides.
    ///
    /// ```
    /// # use devts::sim::{SimCluster, World};
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// let world = World::new(7);
    /// let cluster = SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Quiet));
    /// world.block_on(async {
    ///     cluster.form(Duration::from_secs(10)).await.expect("the cluster forms");
    ///     let before = cluster.node(0).expect("it is running").address();
    ///     cluster.replace(0).expect("there are three nodes");
    ///     world.sleep(Duration::from_secs(10)).await;
    ///     assert_ne!(cluster.node(0).expect("it has joined").address(), before);
    /// })?;
    /// # Ok::<(), devts::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the node's machine does not exist.
    pub fn replace(&self, node: usize) -> Result<(), FaultError> {
        let world = &self.0.world;
        let machines = (0..).take_while(|index| world.at(*index).is_some()).count();
        let old = self.machine(node).map_or(MachineId(node.max(machines)), |machine| machine.id());
        self.apply(&Fault::kill(old))?;
        let machine = world.machine(&MachineId(machines).to_string());
        let mut slots = lock(&self.0.slots);
        slots[node] = Slot::new(machine, slots[node].start);
        drop(slots);
        self.start(node)
    }

    /// Applies a fault to the world, and stops or starts the affected node if the fault calls for it.
    ///
    /// Faults refer to machines of the world, not to node indexes. The two differ if the world already had
    /// machines when this cluster was created. Use [`SimCluster::machine`] to look up a node's machine.
    ///
    /// # Errors
    ///
    /// Returns an error if the fault is invalid, for example because it names a machine that does not exist.
    /// See [`Fault`].
    pub fn apply(&self, fault: &Fault) -> Result<(), FaultError> {
        self.0.world.apply(fault)?;
        self.0.recorder.count(|counts| counts.faults += 1);
        let (Fault::Kill { node: machine }
        | Fault::PowerOff { node: machine }
        | Fault::Start { node: machine }
        | Fault::ClockRate { node: machine, .. }
        | Fault::DiskFull { node: machine, .. }
        | Fault::WallJump { node: machine, .. }) = fault
        else {
            return Ok(());
        };
        let Some(node) = self.0.node_on(*machine) else { return Ok(()) };
        match fault {
            Fault::Kill { .. } | Fault::PowerOff { .. } => self.0.down(node),
            Fault::Start { .. } => self.launch(node),
            Fault::ClockRate { per_mille, .. } => lock(&self.0.slots)[node].skewed = *per_mille != 0,
            Fault::DiskFull { full, .. } => lock(&self.0.slots)[node].full = *full,
            Fault::WallJump { by_ms, .. } => lock(&self.0.slots)[node].jumps.push(*by_ms),
            _ => {}
        }
        Ok(())
    }

    /// Applies each step of `plan` at its scheduled time.
    ///
    /// Times are measured from the start of the world. Steps whose time has already passed are applied
    /// immediately.
    ///
    /// # Errors
    ///
    /// Stops at the first invalid step and returns its error. See [`SimCluster::apply`].
    pub async fn play(&self, plan: &Plan) -> Result<(), FaultError> {
        for step in &plan.steps {
            let left = step.at.saturating_sub(self.0.world.now());
            if !left.is_zero() {
                self.0.world.sleep(left).await;
            }
            self.apply(&step.fault)?;
        }
        Ok(())
    }

    /// Clears all faults: repairs links, clocks and disks, and starts every node that is down.
    ///
    /// Pauses and CPU starvation are not cleared, because they expire on their own.
    pub fn heal(&self) {
        let mut faults = vec![Fault::Heal];
        for slot in lock(&self.0.slots).iter() {
            let node = slot.machine.id();
            faults.extend(slot.skewed.then_some(Fault::ClockRate { node, per_mille: 0 }));
            faults.extend(slot.jumps.iter().map(|by_ms| Fault::WallJump { node, by_ms: -by_ms }));
            faults.extend(slot.full.then_some(Fault::DiskFull { node, full: false }));
            faults.extend(matches!(slot.state(), State::Down).then_some(Fault::Start { node }));
        }
        faults.iter().for_each(|fault| self.apply(fault).expect("the cluster's machines exist"));
        lock(&self.0.slots).iter_mut().for_each(|slot| slot.jumps.clear());
    }

    /// Kills all nodes and drops the user's closures and tasks, which may hold this cluster in a reference
    /// cycle.
    ///
    /// The invariants are dropped first, because killing the nodes could violate them.
    pub(crate) fn close(&self) {
        self.0.recorder.close();
        let machines: Vec<MachineId> = lock(&self.0.slots).iter().map(|slot| slot.machine.id()).collect();
        machines
            .into_iter()
            .for_each(|machine| self.apply(&Fault::kill(machine)).expect("the cluster's machines exist"));
        lock(&self.0.after_turn).clear();
        drop(lock(&self.0.restart_if).take());
        *lock(&self.0.make) = Box::new(|_| unreachable!("no node starts after the cluster is closed"));
        self.0.world.drop_tasks();
    }

    /// Starts a new process for `node`, unless one is already joining or running.
    pub(crate) fn launch(&self, node: usize) {
        if !matches!(lock(&self.0.slots)[node].state(), State::Down) {
            return;
        }
        self.0.down(node); // `supervise` may not have recorded the previous exit yet
        let (place, observer) = {
            let mut slots = lock(&self.0.slots);
            let seeds = seeds_of(&slots, node);
            let instances = slots.iter().map(Slot::address).collect();
            let slot = &mut slots[node];
            slot.machine = slot.machine.start();
            slot.start += 1;
            slot.state = State::Joining { since: self.0.world.now() };
            let machine = slot.machine.with_own_clock();
            let start = slot.start;
            let observer = ProcessObserver::new(self.0.recorder.clone(), node as u16, start);
            slot.observer = Some(observer.clone());
            (Place { node, start, machine, seeds, instances }, observer)
        };
        self.0.recorder.count(|counts| counts.starts += 1);
        let machine = place.machine.clone();
        machine.spawn(Box::pin(supervise(Arc::downgrade(&self.0), place, observer)));
    }
}

/// Returns the seed addresses for the next start of `node`.
///
/// On its first start, node 0 gets none and bootstraps the cluster, and every other node gets node 0. After a
/// restart, a node gets the addresses of all other nodes.
fn seeds_of<N>(slots: &[Slot<N>], node: usize) -> Vec<String> {
    let first = slots[node].start == 0;
    let wanted = |other: usize| if first { node != 0 && other == 0 } else { other != node };
    slots.iter().enumerate().filter(|(other, _)| wanted(*other)).map(|(_, slot)| slot.address()).collect()
}
