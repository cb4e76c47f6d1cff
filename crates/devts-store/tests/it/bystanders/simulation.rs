//! Runs a plan once, and records what callers and a load balancer can see.

use super::culprits;
use super::instance::{Service, with_store};
use super::plan::{Culprit, Operation, Plan, SECONDS};
use super::workload::parties;
use crate::hosts::SECOND;
use crate::load::{Calls, Outcome};
use devts::sim::host::Mode;
use devts::sim::{Fault, MachineId, Settings, World};
use futures_util::future::{join_all, join3};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct Record {
    /// The calls of each of the [`parties`].
    pub(super) parties: Vec<Calls>,
    pub(super) culprit: Calls,
    /// The instances that have failed `can_serve`, each with its first reason.
    pub(super) left: BTreeMap<usize, String>,
    /// The instance that led the store at the start.
    pub(super) leader: usize,
    pub(super) elections: u64,
}

pub(super) fn run(plan: &Plan, culprit: Option<&Culprit>) -> Record {
    let mut settings = Settings::default();
    settings.limit = 900 * SECOND;
    let world = World::with(plan.world_seed, settings, Mode::Hash);
    let record = world.block_on(record(&world, plan, culprit));
    assert_eq!(world.take_panics(), [], "{plan}");
    record.unwrap_or_else(|stuck| panic!("{plan}\n{stuck}"))
}

async fn record(world: &World, plan: &Plan, culprit: Option<&Culprit>) -> Record {
    let service = Service::start(world, plan).await.unwrap_or_else(|error| panic!("{plan}\n{error}"));
    if let Culprit::PausedReaders { from, .. } = plan.culprit {
        let [reader, sender] = [plan.origin, from].map(|index| service.instances[index].host.id());
        world.apply(&long_link(reader, sender)).unwrap();
    }
    while service.instances.iter().any(|instance| instance.process.ready().is_err()) {
        world.sleep(SECOND / 10).await;
    }
    world.sleep(SECOND).await;
    if plan.is_warm {
        for origin in 0..plan.instances() {
            assert_eq!(service.call(origin, Operation::Command, None).await, Outcome::Served, "{plan}");
        }
    }
    let (leader, first_term) = leadership(&service).await;
    let parties = parties(plan);
    let ordinary = join_all(parties.iter().map(|party| party.run(&service)));
    let excess = async {
        match culprit {
            Some(culprit) => culprits::run(&service, plan.origin, *culprit).await,
            None => Calls(Vec::new()),
        }
    };
    let (parties, culprit, left) = join3(ordinary, excess, probe(&service)).await;
    let (_, last_term) = leadership(&service).await;
    Record { parties, culprit, left, leader, elections: last_term - first_term }
}

/// A link that a channel can fill only if its window grows.
fn long_link(from: MachineId, to: MachineId) -> Fault {
    let latency = Duration::from_millis(25);
    let rate = Some(8_000_000);
    Fault::Slow { from: from.into(), to: to.into(), both: true, latency, jitter: Duration::ZERO, rate }
}

/// Waits for a leader, and returns its index and its term.
async fn leadership(service: &Service) -> (usize, u64) {
    loop {
        for (index, instance) in service.instances.iter().enumerate() {
            let known = with_store!(&instance.store, |store| store.leader());
            if let Some(leader) = known.filter(|leader| leader.is_local) {
                return (index, leader.term);
            }
        }
        service.world.sleep(SECOND / 10).await;
    }
}

async fn probe(service: &Service) -> BTreeMap<usize, String> {
    let mut left = BTreeMap::new();
    for second in 1..=SECONDS {
        service.world.sleep(SECOND).await;
        for (index, instance) in service.instances.iter().enumerate() {
            if let Err(reason) = instance.process.can_serve() {
                left.entry(index).or_insert_with(|| format!("after {second} s: {reason}"));
            }
        }
    }
    left
}
