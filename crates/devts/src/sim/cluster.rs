//! The nodes of a simulated world, one on each machine. Restarted nodes keep their id and disk.

mod process;

use super::failure::Broken;
use super::place::Place;
use super::recorder::{Counts, ProcessObserver, Recorder};
use crate::sync::lock;
use crate::{Builder, Error, Life, Node, NodeHandle};
use devts_rt::Runtime;
use devts_sim::{Fault, FaultError, Machine, MachineId, Plan, World};
use process::supervise;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The port of every node.
const PORT: u16 = 4000;

/// Makes the builder of a node that is about to join.
pub(crate) type Make<N> = Box<dyn FnMut(&Place) -> Builder<N> + Send>;

/// Called with a node after a turn, and with `None` when its process has ended.
pub(crate) type AfterTurn<N> = Box<dyn FnMut(usize, Option<&N>) + Send>;

/// Whether a node that ended with this error starts again.
type RestartIf = Box<dyn FnMut(usize, &Error) -> bool + Send>;

/// The nodes of a [`World`], one on each of its machines `n1`, `n2` and so on.
///
/// [`super::Sim`] uses this. It is for tests that need the world itself.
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
///             cluster.form(std::time::Duration::from_secs(10)).await.expect("three nodes find each other");
///             cluster.apply(&cut).expect("there are three machines");
///             cluster.world().sleep(std::time::Duration::from_secs(10)).await;
///             assert_eq!(cluster.node(2).expect("it runs").view().len(), 1);
///         }
///     })
///     .expect("something goes on all the time");
/// ```
pub struct SimCluster<N>(Arc<Inner<N>>);

struct Inner<N> {
    world: World,
    recorder: Arc<Recorder>,
    make: Mutex<Make<N>>,
    after_turn: Mutex<Vec<AfterTurn<N>>>,
    /// Ended processes that the observers do not know yet: an observer itself may end one.
    ended: Mutex<Vec<usize>>,
    /// The rule of the test, if it has one.
    restart_if: Mutex<Option<RestartIf>>,
    slots: Mutex<Vec<Slot<N>>>,
}

/// The node of one machine.
struct Slot<N> {
    machine: Machine,
    start: u16,
    state: State<N>,
    /// The observer of the running process.
    observer: Option<Arc<ProcessObserver>>,
    /// Whether its clock runs wrong.
    skewed: bool,
    full: bool,
    /// By how many milliseconds its wall clock has jumped each time.
    jumps: Vec<i64>,
}

enum State<N> {
    Down,
    Joining { since: Duration },
    Running { handle: NodeHandle<N>, life: Life },
}

impl<N> Slot<N> {
    /// The state now. The end of a process wakes its waiters in any order, and `supervise` may not be the first.
    fn state(&self) -> &State<N> {
        match &self.state {
            State::Running { handle, .. } if handle.core.has_stopped() => &State::Down,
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
    /// Adds `nodes` machines to the world. `make` makes the node at each start. Nothing runs yet.
    ///
    /// A builder without a [`Builder::node_id`] gets [`Place::id`].
    pub fn new(
        world: &World,
        nodes: usize,
        make: impl FnMut(&Place) -> Builder<N> + Send + 'static,
    ) -> SimCluster<N> {
        let slot = |index| Slot {
            machine: world.machine(&MachineId(index).to_string()),
            start: 0,
            state: State::Down,
            observer: None,
            skewed: false,
            full: false,
            jumps: Vec::new(),
        };
        SimCluster(Arc::new(Inner {
            world: world.clone(),
            recorder: Recorder::new(world.tracer()),
            make: Mutex::new(Box::new(make)),
            after_turn: Mutex::default(),
            ended: Mutex::default(),
            restart_if: Mutex::default(),
            slots: Mutex::new((0..nodes).map(slot).collect()),
        }))
    }

    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.0.recorder
    }

    pub(crate) fn after_turns(&self, call_observers: AfterTurn<N>) {
        lock(&self.0.after_turn).push(call_observers);
    }

    /// The world.
    pub fn world(&self) -> &World {
        &self.0.world
    }

    /// The number of machines.
    pub fn len(&self) -> usize {
        lock(&self.0.slots).len()
    }

    /// Whether there are no machines.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// A machine, in its current life.
    pub fn machine(&self, node: usize) -> Option<Machine> {
        lock(&self.0.slots).get(node).map(|slot| slot.machine.clone())
    }

    /// The running process of a node. `None` while it is down or joins.
    pub fn node(&self, node: usize) -> Option<NodeHandle<N>> {
        match lock(&self.0.slots).get(node).map(Slot::state) {
            Some(State::Running { handle, .. }) => Some(handle.clone()),
            _ => None,
        }
    }

    /// All running nodes.
    pub fn running(&self) -> Vec<NodeHandle<N>> {
        self.lives().into_iter().map(|(_, _, handle)| handle).collect()
    }

    /// Index, life and handle of all running nodes.
    pub(crate) fn lives(&self) -> Vec<(usize, Life, NodeHandle<N>)> {
        let slots = lock(&self.0.slots);
        let running = slots.iter().enumerate().filter_map(|(node, slot)| match slot.state() {
            State::Running { handle, life } => Some((node, *life, handle.clone())),
            _ => None,
        });
        running.collect()
    }

    /// The nodes that do not run, and since when they join, if they do.
    pub(crate) fn absent(&self) -> Vec<(usize, Option<Duration>)> {
        let slots = lock(&self.0.slots);
        let absent = slots.iter().enumerate().filter_map(|(node, slot)| match slot.state() {
            State::Down => Some((node, None)),
            State::Joining { since } => Some((node, Some(*since))),
            State::Running { .. } => None,
        });
        absent.collect()
    }

    /// The counters until now.
    pub fn counts(&self) -> Counts {
        self.0.recorder.counts()
    }

    /// The first failure and its time.
    pub fn broken(&self) -> Option<(Duration, Broken)> {
        self.0.recorder.panicked();
        self.0.recorder.first_failure.get()
    }

    /// Waits for the first failure.
    pub async fn breaks(&self) -> Broken {
        self.0.recorder.first_failure.wait().await
    }

    // ---- coming and going ------------------------------------------------------------------------------------

    /// Sets which nodes start again, a second after they could not join or stopped with an error. `restart` gets the index of the node.
    ///
    /// By default a node starts again if it did not find its cluster, its disk failed, or a newer process replaced it. Any other error is a
    /// [failure](SimCluster::broken). With a rule of its own, the test must judge the errors itself.
    ///
    /// ```
    /// # use devts::sim::{SimCluster, World};
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// let world = World::new(7);
    /// let cluster = SimCluster::new(&world, 1, |_| devts::join("nobody:4000", Quiet).must_join());
    /// let (errors, seen) = std::sync::mpsc::channel();
    /// cluster.restart_if(move |node, error| {
    ///     errors.send((node, error.to_string())).expect("the test reads them");
    ///     false
    /// });
    /// cluster.start(0)?;
    /// world.block_on(world.sleep(Duration::from_secs(60)))?;
    /// assert_eq!(seen.try_iter().count(), 1); // it stays down
    /// # Ok::<(), devts::Error>(())
    /// ```
    pub fn restart_if(&self, restart: impl FnMut(usize, &Error) -> bool + Send + 'static) {
        *lock(&self.0.restart_if) = Some(Box::new(restart));
    }

    /// Starts a node that does not run, and its machine if that is down.
    pub fn start(&self, node: usize) -> Result<(), FaultError> {
        let machine = self.machine(node).map_or(MachineId(node), |machine| machine.id());
        self.apply(&Fault::start(machine))
    }

    /// Applies a fault to the world, and to the nodes that it stops or starts.
    ///
    /// Faults name machines of the world. If it had some before this cluster, the one of a node is [`SimCluster::machine`]`(node)`.
    ///
    /// # Errors
    ///
    /// If the fault is invalid, for example because it names a machine that does not exist. See [`Fault`].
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

    /// Applies the steps of a plan at their times, which count from the start of the world. Steps in the past apply
    /// at once.
    ///
    /// # Errors
    ///
    /// The error of the first invalid step. See [`SimCluster::apply`].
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

    /// Ends all faults: repairs links, clocks and disks, and starts every node that does not run. Pauses and
    /// starvation end by themselves.
    pub fn heal(&self) {
        let mut faults = vec![Fault::Heal];
        for slot in lock(&self.0.slots).iter() {
            let node = slot.machine.id();
            faults.extend(slot.skewed.then_some(Fault::ClockRate { node, per_mille: 0 }));
            faults.extend(slot.jumps.iter().map(|by_ms| Fault::WallJump { node, by_ms: -by_ms }));
            faults.extend(slot.full.then_some(Fault::DiskFull { node, full: false }));
            faults.extend(matches!(slot.state(), State::Down).then_some(Fault::Start { node }));
        }
        faults.iter().for_each(|fault| self.apply(fault).expect("it names machines that exist"));
        lock(&self.0.slots).iter_mut().for_each(|slot| slot.jumps.clear());
    }

    /// Stops everything and drops the closures, which may hold this cluster. The invariants go first: they do not hold of killed nodes.
    pub(crate) fn close(&self) {
        self.0.recorder.close();
        let machines: Vec<MachineId> = lock(&self.0.slots).iter().map(|slot| slot.machine.id()).collect();
        machines
            .into_iter()
            .for_each(|machine| self.apply(&Fault::kill(machine)).expect("it names a machine that exists"));
        lock(&self.0.after_turn).clear();
        drop(lock(&self.0.restart_if).take());
        *lock(&self.0.make) = Box::new(|_| unreachable!("nothing is started at the end"));
    }

    /// Starts the node on a running machine, if it has none.
    pub(crate) fn launch(&self, node: usize) {
        if !matches!(lock(&self.0.slots)[node].state(), State::Down) {
            return;
        }
        self.0.down(node); // if `supervise` has not recorded it yet
        let (place, observer) = {
            let mut slots = lock(&self.0.slots);
            let seeds = seeds_of(&slots, node);
            let slot = &mut slots[node];
            slot.machine = slot.machine.start();
            slot.start += 1;
            slot.state = State::Joining { since: self.0.world.now() };
            let (machine, start) = (slot.machine.with_own_clock(), slot.start);
            let observer = ProcessObserver::new(self.0.recorder.clone(), node as u16, start);
            slot.observer = Some(observer.clone());
            (Place { node, start, machine, seeds }, observer)
        };
        self.0.recorder.count(|counts| counts.starts += 1);
        let machine = place.machine.clone();
        machine.spawn(Box::pin(supervise(Arc::downgrade(&self.0), place, observer)));
    }
}

/// The seed addresses: none at the first start of the first node, the first node for other first starts, later all
/// others.
fn seeds_of<N>(slots: &[Slot<N>], node: usize) -> Vec<String> {
    let address = |slot: &Slot<N>| format!("{}:{PORT}", slot.machine.ip());
    let first = slots[node].start == 0;
    let wanted = |other: usize| if first { node != 0 && other == 0 } else { other != node };
    slots.iter().enumerate().filter(|(other, _)| wanted(*other)).map(|(_, slot)| address(slot)).collect()
}
