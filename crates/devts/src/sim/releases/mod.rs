//! Tests two releases of a program against each other, on a simulated deployment platform.
//!
//! The releases have different node types, so the run's `SimCluster` stays empty, and a [`Fleet`] runs the
//! processes in its place.

mod clients;
mod deploy;
mod fleet;
mod hosts;
mod instance;
mod release;
mod script;

pub use release::Release;

use super::cluster::SimCluster;
use super::failure::Broken;
use super::recorder::Recorder;
use super::scenario::{Options, Sim};
use super::shared::Shared;
use crate::api::events::Events;
use crate::api::node::Node;
use crate::sync::erased::ErasedFuture;
use clients::Clients;
use devts_sim::{Plan, Rng, World};
use fleet::Fleet;
use hosts::Hosts;
use release::{Start, start};
use script::Rollout;
use std::time::Duration;

/// The default length of the fault injection phase.
const FAULT_TIME: Duration = Duration::from_secs(90);
/// A run has one random deployment for each such part of its fault injection phase.
const ROUND: Duration = Duration::from_secs(30);
/// The share of the runs in which all hosts are busy.
const BUSY_PERCENT: u64 = 33;

/// The type parameter of a [`Sim`] that tests [two releases](Sim::releases) instead of one type of node.
#[derive(Debug)]
pub enum Deployments {}

impl Node for Deployments {
    fn kind() -> &'static str {
        "deployments"
    }

    fn events(_: &mut Events<Self>) {}
}

impl Sim<Deployments> {
    /// Deploys two releases of a program in random order, while clients write to its instances.
    ///
    /// Each run starts on `Old` and ends on `New`. In between are rolling upgrades, rollbacks, and
    /// replacements with empty disks. The run fails if an instance exits unasked, a stop fails, a deployment
    /// stalls, an acknowledged write is lost, or the replicas end up different.
    ///
    /// ```no_run
    /// use devts::sim::Release;
    /// use devts::{NodeHandle, Process, Result};
    /// use std::collections::BTreeMap;
    /// # #[derive(serde::Serialize, serde::Deserialize, devts::Event)]
    /// # #[event("notes.put")]
    /// # struct Put(u64, String);
    /// # #[derive(Default)]
    /// # struct Notes(BTreeMap<u64, String>);
    /// # #[devts::node("notes")] impl devts::Node for Notes {}
    /// # type Old = New;
    ///
    /// struct New(NodeHandle<Notes>);
    ///
    /// impl Release for New {
    ///     async fn start(process: &Process) -> Result<New> {
    ///         Ok(New(process.join(Notes::default()).data(process.path("notes")?).await?))
    ///     }
    ///     async fn write(&self, key: u64) -> Result<String> {
    ///         self.0.emit(Put(key, "tea".into())).include_self().everywhere().await?;
    ///         Ok("tea".into())
    ///     }
    ///     async fn read(&self) -> Result<BTreeMap<u64, String>> {
    ///         Ok(self.0.with(|notes, _| notes.0.clone()).await?)
    ///     }
    /// }
    ///
    /// devts::sim::seeds(20).check(|sim| sim.releases::<Old, New>(3));
    /// ```
    ///
    /// Call it in place of [`Sim::nodes`]. [`Sim::faults`], [`Sim::plan`] and [`Sim::settling`] work as
    /// usual. [`Sim::lasting`] defaults to 90 s, and each 30 s of it add a deployment. Observers, workloads
    /// and the checks of delivery and gaps see no nodes.
    ///
    /// # Panics
    ///
    /// Panics if the nodes have already been set, or if `instances` is 0.
    pub fn releases<Old: Release, New: Release>(&mut self, instances: usize) {
        assert!(instances > 0, "a deployment needs at least one instance");
        let started = Shared::default();
        self.options.releases = Some(Releases {
            instances,
            old: start::<Old>,
            new: start::<New>,
            can_roll_back: New::CAN_ROLL_BACK,
            seed: self.random(),
            started: started.clone(),
        });
        self.shown.push(Box::new(move || started.get()));
        self.options.lasting.get_or_insert(FAULT_TIME);
        self.only_delivery();
        self.set_cluster(SimCluster::new(&self.world, 0, |_| unreachable!("the cluster has no nodes")));
    }
}

/// The arguments of [`Sim::releases`].
#[derive(Debug)]
pub(crate) struct Releases {
    pub(super) instances: usize,
    old: Start,
    new: Start,
    can_roll_back: bool,
    seed: u64,
    /// The deployments that have started, for the report.
    started: Shared<Vec<String>>,
}

impl Releases {
    /// Generates the usual faults. Those starve one host at a time, so some runs also get busy hosts
    /// throughout.
    pub(super) fn plan(&self, seed: u64, options: &Options) -> Plan {
        let lasting = options.lasting();
        let plan = options.faults.plan(seed, self.instances, lasting);
        let may_starve = options.faults.clone().starvation(true) == options.faults && !lasting.is_zero();
        let mut rng = Rng::new(self.seed).fork();
        if may_starve && rng.percent(BUSY_PERCENT) {
            let busy = hosts::all_busy(&mut rng, self.instances, lasting);
            // An outage excuses a failed handover, so it would hide those that fail from load alone.
            let others = if rng.percent(33) { plan } else { Plan::new() };
            return others.all_at(Duration::ZERO, busy);
        }
        plan
    }

    #[inline(never)]
    pub(super) fn run<'a>(
        &'a self,
        world: &'a World,
        recorder: &'a Recorder,
        options: &'a Options,
        plan: &'a Plan,
    ) -> ErasedFuture<'a, Result<(), Broken>> {
        ErasedFuture::new(async move {
            let mut rng = Rng::new(self.seed);
            let balancer = rng.fork();
            let rounds = options.lasting().as_secs() / ROUND.as_secs();
            let script = script::draw(&mut rng, rounds, self.instances, self.can_roll_back);
            let replacements =
                script.iter().filter(|rollout| matches!(rollout, Rollout::Replace { .. })).count();
            let mut fleet = Fleet {
                releases: self,
                world,
                recorder,
                hosts: Hosts::new(world, recorder, self.instances, self.instances * (1 + replacements)),
                instances: Default::default(),
                clients: Clients::default(),
                balancer,
                next_write_at: Some(Duration::ZERO),
                is_recovering: false,
                faults_end_at: options.lasting().max(plan.ends()),
                settling: options.settling(self.instances),
            };
            fleet.deploy(&script, plan, rng).await
        })
    }
}
