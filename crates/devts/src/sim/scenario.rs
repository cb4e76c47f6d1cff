//! Defines `Sim`, with which a test configures the nodes, faults, workload and invariants of a run.

use super::cluster::SimCluster;
use super::invariants::{Check, Verdict};
use super::observe::Observed;
use super::place::Place;
use super::recorder::Recorder;
use super::releases::Releases;
use super::run::{Run, RunData};
use crate::api::node::Node;
use crate::error::Result;
use crate::process::Process;
use crate::start::builder::Builder;
use devts_sim::{Faults, Plan, Rng, World};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// XORed into the seed so that the scenario and the workload do not share a random sequence with the world
/// and the plan.
const SCENARIO: u64 = 0x5ce7_a210;
/// The default length of the fault injection phase.
const FAULT_TIME: Duration = Duration::from_secs(60);
/// The default time limit for settling. Disconnected nodes redial each other at least once a minute.
const SETTLE_TIME: Duration = Duration::from_secs(120);
/// The default time limit for settling with more than nine nodes, where flap damping can keep a node out for
/// ten minutes (`Config::engine.steady_after`).
const LARGE_CLUSTER_SETTLE_TIME: Duration = Duration::from_secs(720);

pub(crate) type Workload<N> = Box<dyn FnOnce(Run<N>) -> Pin<Box<dyn Future<Output = Result> + Send>> + Send>;

/// Whether a gap (a reported loss of events) fails the test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gaps {
    /// Gaps are tolerated. Nodes are expected to handle them in their `gap` hook.
    #[default]
    Allowed,
    /// A gap fails the test.
    Forbidden,
}

/// Configures one run: its nodes, faults, workload and invariants.
///
/// ```
/// use devts::sim::{Faults, Sim};
/// use std::time::Duration;
/// # struct Started(u64);
/// # #[devts::node("started")] impl devts::Node for Started {}
/// devts::sim::seeds(2).check(|sim: &mut Sim<Started>| {
///     let nodes = 3 + (sim.seed() % 3) as usize;
///     let run = sim.nodes(nodes, |place| Started(place.start()));
///     let starts = sim.observe(|node: &Started| node.0);
///     sim.faults(Faults::only_crashes().every(Duration::from_secs(5)));
///     let also = run.clone();
///     sim.sometimes("a node is down", move || also.down() > 0);
///     sim.always("a majority is up", move || match run.down() {
///         down if 2 * down < nodes => Ok(()),
///         down => Err(format!("{down} of {nodes} are down")),
///     });
///     sim.eventually("a node has restarted", Duration::ZERO, move || starts.any(|starts| *starts > 1));
/// });
/// ```
pub struct Sim<N> {
    seed: u64,
    pub(super) world: World,
    rng: Rng,
    pub(crate) cluster: Option<SimCluster<N>>,
    pub(crate) run: Option<Run<N>>,
    pub(crate) options: Options,
    pub(crate) workloads: Vec<Workload<N>>,
    /// Callbacks that format the observed values for the report.
    pub(crate) shown: Vec<Box<dyn Fn() -> Vec<String> + Send>>,
}

/// The settings of a run.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) faults: Faults,
    pub(crate) plan: Option<Plan>,
    pub(crate) lasting: Option<Duration>,
    pub(crate) settling: Option<Duration>,
    pub(crate) cold: bool,
    pub(crate) only_delivery: bool,
    pub(crate) releases: Option<Releases>,
}

impl<N> fmt::Debug for Sim<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sim of seed {}: {:?}, {:?}", self.seed, self.cluster, self.options)
    }
}

impl<N: Node> Sim<N> {
    pub(crate) fn new(seed: u64, world: World) -> Sim<N> {
        let options = Options {
            faults: Faults::all(),
            plan: None,
            lasting: None,
            settling: None,
            cold: false,
            only_delivery: false,
            releases: None,
        };
        Sim {
            seed,
            world,
            rng: Rng::new(seed ^ SCENARIO),
            cluster: None,
            run: None,
            options,
            workloads: Vec::new(),
            shown: Vec::new(),
        }
    }

    /// Returns the random seed of this run.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns a random number derived from the seed, for example to choose the size of the cluster.
    pub fn random(&mut self) -> u64 {
        self.rng.next_u64()
    }

    // ---- nodes --------------------------------------------------------------------------------------------

    /// Sets the number of nodes and the closure that constructs a node on every start and restart.
    ///
    /// The [`Place`] provides the start number and the machine's disk. Invariants can use the returned
    /// [`Run`] to find out which nodes are running.
    ///
    /// # Panics
    ///
    /// Panics if the nodes have already been set, or if `count` is 0.
    pub fn nodes(&mut self, count: usize, mut make: impl FnMut(&Place) -> N + Send + 'static) -> Run<N> {
        self.joining(count, move |place| crate::start::builder::join(place.seeds(), make(place)))
    }

    /// Like [`Sim::nodes`], but the closure returns a [`Builder`], so that it can set the configuration or
    /// the member info.
    ///
    /// The simulator sets the address and the runtime. It also sets the node id unless the builder has one.
    ///
    /// ```
    /// # use devts::sim::Sim;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// devts::sim::seeds(1).check(|sim: &mut Sim<Quiet>| {
    ///     let run = sim.joining(3, |place| {
    ///         let mut config = devts::Config::lan();
    ///         config.engine.history = 1 << 20;
    ///         devts::join(place.seeds(), Quiet).config(config).info(&place.node())
    ///     });
    ///     sim.always("at most three nodes are down", move || run.down() <= 3);
    /// });
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if the nodes have already been set, or if `count` is 0.
    pub fn joining(
        &mut self,
        count: usize,
        make: impl FnMut(&Place) -> Builder<N> + Send + 'static,
    ) -> Run<N> {
        self.set_cluster(SimCluster::new(&self.world, count, make))
    }

    /// Runs a [`Process`] with several nodes on each of `count` machines.
    ///
    /// `start` is the program's startup code, and runs on every start and restart. Its process knows the
    /// addresses and number of the instances, and keeps its data on the simulated disk. `start` joins the
    /// nodes that the program depends on, and returns the builder of the last node, not yet awaited.
    /// Observers, workloads and the delivery check see that node. If any node stops, the whole process does.
    ///
    /// ```
    /// # use devts::sim::Sim;
    /// # struct Stock;
    /// # #[devts::node("stock")] impl devts::Node for Stock {}
    /// struct Shop { stock: devts::NodeHandle<Stock> }
    /// # #[devts::node("shop")] impl devts::Node for Shop {}
    ///
    /// devts::sim::seeds(1).check(|sim: &mut Sim<Shop>| {
    ///     sim.processes(3, async |process, _place| {
    ///         let stock = process.join(Stock).await?;
    ///         Ok(process.join(Shop { stock }))
    ///     });
    ///     let sizes = sim.observe(|shop: &Shop| shop.stock.view().instances().len());
    ///     sim.always("at most three instances", move || sizes.all(|size| *size <= 3));
    /// });
    /// ```
    ///
    /// # Panics
    ///
    /// Panics if the nodes have already been set, or if `count` is 0.
    pub fn processes<F>(
        &mut self,
        count: usize,
        start: impl FnMut(Process, Place) -> F + Send + 'static,
    ) -> Run<N>
    where
        F: Future<Output = Result<Builder<N>>> + Send + 'static,
    {
        self.set_cluster(SimCluster::of_processes(&self.world, count, start))
    }

    /// Lets nodes choose their ids as in production: each start takes a new random id, unless they use
    /// [`Builder::data`] or [`Builder::keep_id`]. Call it if your nodes place data or keep state by node id.
    ///
    /// By default, `n1` always has the id 1, which is easier to read but hides a dependence on stable ids.
    ///
    /// # Panics
    ///
    /// Panics if the nodes have not been set yet.
    pub fn real_ids(&mut self) {
        self.cluster().real_ids();
    }

    pub(super) fn set_cluster(&mut self, cluster: SimCluster<N>) -> Run<N> {
        assert!(
            self.cluster.is_none(),
            "call `nodes`, `joining` or `processes` once: all nodes of a run have one type"
        );
        assert!(!cluster.is_empty() || self.options.releases.is_some(), "a cluster needs at least one node");
        let run = Run { cluster: cluster.clone(), shared: RunData::new(self.rng.fork()) };
        (self.cluster, self.run) = (Some(cluster), Some(run.clone()));
        run
    }

    fn cluster(&self) -> &SimCluster<N> {
        self.cluster.as_ref().expect("`nodes` comes first: call `sim.nodes(3, |_| ..)` before this method")
    }

    fn recorder(&self) -> &Arc<Recorder> {
        self.cluster().recorder()
    }

    /// Samples a value from each node after every turn, for use in invariants and in the failure report.
    ///
    /// # Panics
    ///
    /// Panics if the nodes have not been set yet. The same applies to the methods that add invariants, and to
    /// [`Sim::gaps`] and [`Sim::allow_panics`].
    pub fn observe<T, F>(&mut self, mut see: F) -> Observed<T>
    where
        T: fmt::Debug + Send + 'static,
        F: FnMut(&N) -> T + Send + 'static,
    {
        let observed = Observed::new();
        let writer = observed.clone();
        let reader = observed.clone();
        self.cluster().after_turns(Box::new(move |node, seen| match seen {
            Some(seen) => writer.set(node, see(seen)),
            None => writer.clear(node),
        }));
        self.shown.push(Box::new(move || reader.lines()));
        observed
    }

    // ---- faults -------------------------------------------------------------------------------------------

    /// Sets the kinds of faults to inject. The seed determines which faults occur and when.
    ///
    /// Defaults to [`Faults::all`].
    pub fn faults(&mut self, faults: Faults) {
        self.options.faults = faults;
    }

    /// Replaces the random faults with a fixed plan, which is the same for every seed. Times in the plan are
    /// measured from the start of the run.
    ///
    /// Unless [`Sim::lasting`] is set, faults are healed after the last step of the plan or after the default
    /// 60 s, whichever is later. A shrunk plan from a failure report therefore runs against the same workload
    /// as the original run.
    ///
    /// ```
    /// # use devts::sim::{Plan, Sim};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// let plan = Plan::parse("at 5s cut n1 from others\nat 20s heal", 3)?;
    /// devts::sim::seeds(1).check(|sim: &mut Sim<Quiet>| {
    ///     let run = sim.nodes(3, |_| Quiet);
    ///     sim.plan(plan.clone());
    ///     sim.sometimes("n1 is alone", move || run.node(0).is_some_and(|node| node.view().len() == 1));
    /// });
    /// # Ok::<(), devts::sim::PlanError>(())
    /// ```
    pub fn plan(&mut self, plan: Plan) {
        self.options.plan = Some(plan);
    }

    /// Sets the length of the fault injection phase, measured from the start of the run. Defaults to 60 s of
    /// virtual time.
    ///
    /// Afterwards all faults are healed, all stopped nodes are restarted, and the cluster must settle.
    pub fn lasting(&mut self, time: Duration) {
        self.options.lasting = Some(time);
    }

    /// Sets how long the cluster may take to settle after the faults are healed.
    ///
    /// The cluster has settled when the workload has finished, every node has every other node in its view,
    /// and every event has been handled or reported as part of a gap.
    ///
    /// Defaults to 2 minutes of virtual time, because disconnected nodes may redial each other only once a
    /// minute. With more than nine nodes the default is 12 minutes, because flap damping delays the return of
    /// nodes that failed repeatedly.
    pub fn settling(&mut self, time: Duration) {
        self.options.settling = Some(time);
    }

    /// Starts the faults and the workload immediately, while the nodes are still joining. By default both
    /// wait until the cluster has formed.
    pub fn cold_start(&mut self) {
        self.options.cold = true;
    }

    // ---- workload -----------------------------------------------------------------------------------------

    /// Adds a workload, which starts once the cluster has formed.
    ///
    /// The workload runs outside of the simulated machines, so faults never interrupt it. It must expect
    /// nodes to be down and calls to fail, because returning an error fails the run. Multiple workloads run
    /// concurrently.
    ///
    /// ```
    /// # use devts::sim::{Run, Sim};
    /// # use std::time::Duration;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// devts::sim::seeds(1).check(|sim: &mut Sim<Quiet>| {
    ///     sim.nodes(3, |_| Quiet);
    ///     sim.workload(async |run: Run<Quiet>| {
    ///         while !run.is_over() {
    ///             if let Some(node) = run.pick() {
    ///                 let _ = node.with(|_quiet, _cx| ()).await; // fails if the node is killed
    ///             }
    ///             run.sleep(Duration::from_secs(1)).await;
    ///         }
    ///         Ok(())
    ///     });
    ///     sim.only_delivery();
    /// });
    /// ```
    pub fn workload<F, W>(&mut self, work: W)
    where
        W: FnOnce(Run<N>) -> F + Send + 'static,
        F: Future<Output = Result> + Send + 'static,
    {
        self.workloads.push(Box::new(move |run| Box::pin(work(run))));
    }

    // ---- invariants ---------------------------------------------------------------------------------------

    /// Adds an invariant that must hold from the time the cluster has formed until the end of the run.
    ///
    /// The invariant is checked after each turn and whenever a node starts or stops. Consecutive events or
    /// calls with the same type and origin are handled in a single turn.
    pub fn always<V: Verdict>(&mut self, name: &str, mut holds: impl FnMut() -> V + Send + 'static) {
        let check: Check = Box::new(move || holds().verdict());
        self.recorder().invariants().always(name, check);
    }

    /// Adds an invariant that must become true no later than `within` (in virtual time) after the cluster has
    /// settled.
    pub fn eventually<V: Verdict>(
        &mut self,
        name: &str,
        within: Duration,
        mut holds: impl FnMut() -> V + Send + 'static,
    ) {
        let check: Check = Box::new(move || holds().verdict());
        self.recorder().invariants().eventually(name, within, check);
    }

    /// Adds a condition that must be true at least once in at least one run.
    ///
    /// Use it to confirm that the test reaches the situation that it is meant to cover. The condition is not
    /// enforced when the environment selects a single seed, or fewer seeds than the test specifies.
    pub fn sometimes<V: Verdict>(&mut self, name: &str, mut holds: impl FnMut() -> V + Send + 'static) {
        let check: Check = Box::new(move || holds().verdict());
        self.recorder().invariants().sometimes(name, check);
    }

    /// Sets whether gaps fail the test. Defaults to [`Gaps::Allowed`].
    ///
    /// ```
    /// # use devts::sim::{Faults, Gaps, Sim};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// devts::sim::seeds(1).check(|sim: &mut Sim<Quiet>| {
    ///     sim.nodes(3, |_| Quiet);
    ///     sim.faults(Faults::none());
    ///     sim.gaps(Gaps::Forbidden);
    ///     sim.only_delivery();
    /// });
    /// ```
    pub fn gaps(&mut self, gaps: Gaps) {
        self.recorder().allowed().gaps = gaps == Gaps::Allowed;
    }

    /// Keeps panics in nodes from failing the run. Use this to test nodes that recover from panics.
    pub fn allow_panics(&mut self) {
        self.recorder().allowed().panics = true;
    }

    /// Declares that this test has no invariants of its own, which is otherwise an error.
    ///
    /// The run still checks that the nodes form one cluster, deliver all events and do not panic.
    pub fn only_delivery(&mut self) {
        self.options.only_delivery = true;
    }
}

impl Options {
    /// Returns the length of the fault injection phase.
    pub(crate) fn lasting(&self) -> Duration {
        let plan = self.plan.as_ref().map_or(Duration::ZERO, Plan::ends);
        self.lasting.unwrap_or_else(|| plan.max(FAULT_TIME))
    }

    /// Returns the time limit for a cluster of this size to settle.
    pub(crate) fn settling(&self, nodes: usize) -> Duration {
        self.settling.unwrap_or(if nodes > 9 { LARGE_CLUSTER_SETTLE_TIME } else { SETTLE_TIME })
    }
}
