//! Runs a plan, and records what callers, a load balancer and an operator can see.

use super::balancer::{Balancer, Probes};
use super::culprits::{self, Deeds};
use super::duties::Duties;
use super::plan::{Culprit, Plan, SECONDS};
use super::service::Service;
use super::trouble::GRACE;
use super::workload::{RoutedCall, parties};
use devts::sim::host::Mode;
use devts::sim::{Fault, MachineId, Settings, World};
use devts_fixtures::{SECOND, logs, slow_link};
use futures_util::future::{Either, join, join_all, select};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

pub(super) struct Runs {
    pub(super) without: Record,
    pub(super) with: Record,
    /// If the culprit is an ailment, a run in which its instance is killed instead, and stays down.
    pub(super) killed: Option<Record>,
}

pub(super) struct Record {
    /// The calls of each of the [`parties`].
    pub(super) parties: Vec<Vec<RoutedCall>>,
    pub(super) culprit: Deeds,
    pub(super) probes: Probes,
    pub(super) duties_before: Vec<Duties>,
    pub(super) duties_after: Vec<Duties>,
    /// The instances that a warning has blamed for late confirmations.
    pub(super) blamed: BTreeSet<usize>,
    pub(super) ended: Duration,
}

#[derive(Clone, Copy)]
enum Variant {
    Without,
    With,
    Killed { at: Duration },
}

impl Runs {
    pub(super) fn of(plan: &Plan) -> Runs {
        let killed = match plan.culprit {
            Culprit::Trouble { begins, .. } if plan.ailment().is_some() => {
                Some(Variant::Killed { at: begins })
            }
            _ => None,
        };
        Runs {
            without: run(plan, Variant::Without),
            with: run(plan, Variant::With),
            killed: killed.map(|variant| run(plan, variant)),
        }
    }
}

fn run(plan: &Plan, variant: Variant) -> Record {
    logs::capture();
    let mut settings = Settings::default();
    settings.limit = plan.duration() + 900 * SECOND;
    let world = World::with(plan.world_seed, settings, Mode::Hash);
    let record = world.block_on(record(&world, plan, variant));
    assert_eq!(world.take_panics(), [], "{plan}");
    record.unwrap_or_else(|stuck| panic!("{plan}\n{stuck}"))
}

async fn record(world: &World, plan: &Plan, variant: Variant) -> Record {
    let service = Service::start(world, plan).await.unwrap_or_else(|error| panic!("{plan}\n{error}"));
    if let Culprit::PausedReaders { from, .. } = plan.culprit {
        let [reader, sender] = [plan.origin, from].map(|index| service.instance(index).hardware.host.id());
        world.apply(&long_link(reader, sender)).unwrap();
    }
    let duties_before = service.duties().await;
    // A part of a long workload is enough to show the latencies with which the culprit's run is compared.
    let until = match variant {
        Variant::Without => SECONDS * SECOND,
        Variant::With => plan.duration(),
        Variant::Killed { at } => at + GRACE + SECONDS * SECOND,
    };
    let parties = parties(plan);
    let balancer = Balancer::default();
    let ordinary = join_all(parties.iter().map(|party| party.run(&service, &balancer, until)));
    let work = join(ordinary, deeds(&service, plan, variant));
    let (parties, culprit) = match select(pin!(work), pin!(balancer.probe(&service))).await {
        Either::Left((results, _)) => results,
        Either::Right(_) => unreachable!("the probes never end"),
    };
    let ended = service.now();
    let duties_after = service.duties().await;
    let probes = balancer.into_probes();
    Record { parties, culprit, probes, duties_before, duties_after, blamed: blamed(&service), ended }
}

async fn deeds(service: &Service, plan: &Plan, variant: Variant) -> Deeds {
    match variant {
        Variant::Without => {}
        Variant::With => return culprits::run(service, plan).await,
        Variant::Killed { at } => {
            service.sleep_until(at).await;
            service.instance(plan.origin).hardware.kill(&service.world);
        }
    }
    Deeds::default()
}

fn blamed(service: &Service) -> BTreeSet<usize> {
    let is_blamed = |index: &usize| {
        let address = service.instance(*index).shop.address();
        logs::count(&format!("at {address} keeps confirming")) > 0
    };
    (0..service.size()).filter(is_blamed).collect()
}

/// A link that a channel can fill only if its window grows.
fn long_link(from: MachineId, to: MachineId) -> Fault {
    slow_link(from, to, Duration::from_millis(25), Some(8_000_000))
}
