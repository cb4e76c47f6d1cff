//! [`Replicas`]: persistent nodes without `merge`, beside a worker that admits them on its side of a
//! partition.

use super::Index;
use crate::common::workers::Worker;
use devts::settings::OnMinority;
use devts::sim::{Fault, Machine, Shared, SimCluster, World};
use devts::{Config, Process};
use devts_fixtures::{Operate, SECOND};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const FORGET_AFTER: Duration = Duration::from_secs(200);
const MACHINES: usize = 8;

/// The settings with which nodes start from now on.
#[derive(Clone, Default)]
pub(super) struct Settings {
    pub(super) expect: usize,
    pub(super) bootstrap: bool,
    pub(super) start_alone: bool,
    /// These nodes behave like those of 0.1.6: they never stop, and keep and announce no roster.
    pub(super) without_rule: BTreeSet<usize>,
}

pub(super) struct Replicas {
    pub(super) cluster: SimCluster<Index>,
    pub(super) settings: Shared<Settings>,
    /// The errors with which nodes have stopped in a minority.
    pub(super) stops: Shared<Vec<String>>,
    processes: Shared<BTreeMap<usize, Process>>,
    worker: Machine,
}

fn config() -> Config {
    let mut config = Config::lan();
    config.engine.forget_after = FORGET_AFTER;
    config
}

impl Replicas {
    pub(super) async fn start(world: &World, len: usize, expect: usize) -> Replicas {
        Replicas::start_with(world, len, Settings { expect, ..Settings::default() }).await
    }

    /// Starts the first `len` nodes.
    pub(super) async fn start_with(world: &World, len: usize, settings: Settings) -> Replicas {
        let settings = Shared::new(Settings { bootstrap: true, ..settings });
        let processes = Shared::<BTreeMap<usize, Process>>::default();
        let current = settings.clone();
        let started = processes.clone();
        let cluster = SimCluster::new(world, MACHINES, move |place| {
            let Settings { expect, bootstrap, start_alone, without_rule } = current.get();
            let mut seeds = place.seeds();
            seeds.push("worker:4000".into());
            let process = Process::new(seeds).with_runtime(place.runtime());
            started.with(|started| started.insert(place.node(), process.clone()));
            let builder = process.join(Index::default()).config(config()).expect(expect).data("data");
            let builder = builder.bootstrap(bootstrap).start_alone(start_alone);
            match without_rule.contains(&place.node()) {
                true => builder.on_minority(OnMinority::Continue),
                false => builder,
            }
        });
        cluster.real_ids();
        let stops = Shared::<Vec<String>>::default();
        let recorded = stops.clone();
        cluster.restart_if(move |node, error| {
            if matches!(error.downcast_ref(), Some(devts::errors::StopError::Minority { .. })) {
                recorded.with(|stops| stops.push(format!("node {node}: {error}")));
            }
            true
        });
        let replicas = Replicas { cluster, settings, stops, processes, worker: world.machine("worker") };
        replicas.start_worker().await;
        replicas.cluster.start_together(0..len, 40 * SECOND).await;
        replicas.settings.with(|settings| settings.bootstrap = false);
        assert!((0..len).all(|node| replicas.serves(node)));
        replicas
    }

    async fn start_worker(&self) {
        let address = format!("{}:4000", self.worker.ip());
        let builder = devts::join((), Worker).config(config()).runtime(self.worker.start());
        std::mem::forget(builder.bind(address).await.unwrap()); // it runs until it is killed
    }

    /// While all nodes are down, this leaves no member that remembers them.
    pub(super) async fn restart_worker(&self) {
        self.cluster.world().apply(&Fault::kill(self.worker.id())).unwrap();
        self.start_worker().await;
    }

    pub(super) async fn wait(&self, seconds: u32) {
        self.cluster.world().sleep(seconds * SECOND).await;
    }

    pub(super) async fn stop(&self, node: usize) {
        self.cluster.handle(node).stop().await.unwrap();
    }

    pub(super) async fn restart(&self, node: usize) {
        self.stop(node).await;
        self.cluster.start_and_wait(node, 10 * SECOND).await;
    }

    pub(super) fn power_off(&self, node: usize) {
        self.cluster.apply(&Fault::power_off(self.cluster.machine(node).unwrap().id())).unwrap();
    }

    /// Separates these nodes from the worker and from all other nodes.
    pub(super) fn cut_off(&self, nodes: &[usize]) {
        let machine = |node: usize| self.cluster.machine(node).unwrap().id();
        let others = (0..MACHINES).filter(|node| !nodes.contains(node)).map(machine);
        let others = Vec::from_iter(others.chain([self.worker.id()]));
        let nodes = Vec::from_iter(nodes.iter().copied().map(machine));
        self.cluster.apply(&Fault::partition(nodes, others)).unwrap();
    }

    pub(super) fn serves(&self, node: usize) -> bool {
        self.cluster.node(node).is_some() && self.processes.with(|all| all[&node].can_serve().is_ok())
    }

    /// Lets failures be detected, and checks that exactly these nodes serve for some time after that.
    pub(super) async fn assert_only_serving(&self, expected: &[usize], seconds: u32) {
        self.wait(10).await;
        for step in 0..seconds * 4 {
            let serving = Vec::from_iter((0..MACHINES).filter(|node| self.serves(*node)));
            assert_eq!(serving, expected, "after {} s", step / 4);
            self.cluster.world().sleep(SECOND / 4).await;
        }
    }

    #[track_caller]
    pub(super) fn assert_no_stops(&self) {
        assert_eq!(self.stops.get(), Vec::<String>::new());
    }
}
