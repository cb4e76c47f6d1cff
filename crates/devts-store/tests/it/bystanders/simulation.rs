//! Runs a plan once, and records what callers and a load balancer can see.

use super::balancer::{Balancer, Probes};
use super::culprits::{self, Deeds};
use super::plan::{Culprit, Plan, SECONDS};
use super::service::{Duties, Service};
use super::workload::{RoutedCall, parties};
use devts::sim::host::Mode;
use devts::sim::{Fault, MachineId, Settings, World};
use devts_fixtures::{SECOND, slow_link};
use futures_util::future::{Either, join, join_all, select};
use std::pin::pin;
use std::time::Duration;

pub(super) struct Record {
    /// The calls of each of the [`parties`].
    pub(super) parties: Vec<Vec<RoutedCall>>,
    pub(super) culprit: Deeds,
    pub(super) probes: Probes,
    pub(super) duties_before: Duties,
    pub(super) duties_after: Duties,
    pub(super) ended: Duration,
}

pub(super) fn run(plan: &Plan, culprit: Option<Culprit>) -> Record {
    let mut settings = Settings::default();
    settings.limit = plan.duration() + 900 * SECOND;
    let world = World::with(plan.world_seed, settings, Mode::Hash);
    let record = world.block_on(record(&world, plan, culprit));
    assert_eq!(world.take_panics(), [], "{plan}");
    record.unwrap_or_else(|stuck| panic!("{plan}\n{stuck}"))
}

async fn record(world: &World, plan: &Plan, culprit: Option<Culprit>) -> Record {
    let service = Service::start(world, plan).await.unwrap_or_else(|error| panic!("{plan}\n{error}"));
    if let Culprit::PausedReaders { from, .. } = plan.culprit {
        let [reader, sender] = [plan.origin, from].map(|index| service.instance(index).hardware.host.id());
        world.apply(&long_link(reader, sender)).unwrap();
    }
    let duties_before = service.duties().await;
    // Without the culprit, the start of a long workload is enough to show the usual latencies.
    let until = if culprit.is_some() { plan.duration() } else { SECONDS * SECOND };
    let parties = parties(plan);
    let balancer = Balancer::default();
    let ordinary = join_all(parties.iter().map(|party| party.run(&service, &balancer, until)));
    let deeds = async {
        match culprit {
            Some(culprit) => culprits::run(&service, plan, culprit).await,
            None => Deeds::default(),
        }
    };
    let (parties, culprit) = match select(pin!(join(ordinary, deeds)), pin!(balancer.probe(&service))).await {
        Either::Left((results, _)) => results,
        Either::Right(_) => unreachable!("the probes never end"),
    };
    let ended = service.now();
    let duties_after = service.duties().await;
    Record { parties, culprit, probes: balancer.into_probes(), duties_before, duties_after, ended }
}

/// A link that a channel can fill only if its window grows.
fn long_link(from: MachineId, to: MachineId) -> Fault {
    slow_link(from, to, Duration::from_millis(25), Some(8_000_000))
}
