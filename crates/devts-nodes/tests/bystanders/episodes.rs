//! Brings a [`Trouble`] about, and records when each instance has caught up after it.

use super::draws::{between, millis, seconds};
use super::hardware::SYNC_MILLIS;
use super::plan::Plan;
use super::service::Service;
use super::shop::Query;
use super::store::AnyStore;
use super::trouble::{Ailment, Trouble};
use super::ways::{Operation, Way};
use devts::sim::host::Rng;
use devts::sim::{Fault, Nodes};
use devts_fixtures::load::Outcome;
use devts_fixtures::store::ledger::POISON;
use devts_fixtures::{SECOND, timeout};
use futures_util::future::{join, join_all};
use std::time::Duration;

/// The time after the end of a trouble by which an instance has worked off any backlog of the workload.
pub(super) const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);
/// For how long the caches of an engine are cold after a restart.
const COLD_FOR: Duration = Duration::from_secs(30);

/// A period in which one instance has a reason to leave the load balancer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Episode {
    pub(super) instance: usize,
    pub(super) began: Duration,
    /// When its cause ended.
    pub(super) ended: Duration,
    /// When its calls, and those to it, were quick again, unless that took longer than [`CATCH_UP_LIMIT`].
    pub(super) caught_up: Option<Duration>,
}

pub(super) async fn run(service: &Service, plan: &Plan, trouble: Trouble) -> Vec<Episode> {
    let instance = plan.origin;
    match trouble {
        Trouble::Ailing { ailment: Ailment::CrashLoop, lasts } => {
            vec![episode(service, instance, crash_loop(service, plan, lasts)).await]
        }
        Trouble::Ailing { ailment, lasts } => {
            vec![episode(service, instance, ail(service, instance, ailment, lasts)).await]
        }
        Trouble::Stalls { lasts, pause, rounds } => {
            let mut episodes: Vec<Episode> = Vec::new();
            for _ in 0..rounds {
                if let Some(previous) = episodes.last() {
                    service.sleep_until(previous.ended + pause).await;
                }
                let stall = ail(service, instance, Ailment::HungEngine, lasts);
                episodes.push(episode(service, instance, stall).await);
            }
            episodes
        }
        Trouble::SlowCommand { cost } => slow_command(service, plan, cost).await,
        Trouble::Restart { down, warm_up, cold_factor } => {
            vec![restart(service, plan, down, warm_up, cold_factor).await]
        }
        Trouble::Noise => {
            let mut rng = Rng::new(!plan.world_seed);
            join_all((0..plan.instances()).map(|index| noise(service, index, rng.fork(), plan.duration())))
                .await;
            Vec::new()
        }
    }
}

async fn episode(service: &Service, instance: usize, cause: impl Future<Output = ()>) -> Episode {
    let began = service.now();
    cause.await;
    let ended = service.now();
    Episode { instance, began, ended, caught_up: catch_up(service, instance).await }
}

/// Waits until the stores, the handler and the journals of an instance respond within a second.
async fn catch_up(service: &Service, instance: usize) -> Option<Duration> {
    let deadline = service.now() + CATCH_UP_LIMIT;
    while service.now() < deadline {
        let started = service.now();
        // The request of each peer waits for the backlog of that peer's events.
        let requests = (0..service.size()).map(|via| (via, Operation::to(instance, Way::Request)));
        let ways = [Way::Command, Way::Event, Way::Job, Way::Kv, Way::Stream];
        let calls = requests.chain(ways.map(|way| (instance, Operation::to(instance, way))));
        let calls =
            calls.map(|(via, operation)| timeout(&service.world, SECOND, service.call(via, operation, None)));
        if join_all(calls).await.iter().all(|outcome| *outcome == Some(Outcome::Served)) {
            return Some(service.now());
        }
        service.sleep_until(started + SECOND).await;
    }
    None
}

async fn ail(service: &Service, index: usize, ailment: Ailment, lasts: Duration) {
    let instance = service.instance(index);
    let hardware = &instance.hardware;
    let world = &service.world;
    let node = hardware.host.id();
    let others = || Nodes::from_iter(service.hosts_except(index));
    match ailment {
        Ailment::SlowDisk { sync_millis } => hardware.set_sync_millis(sync_millis),
        Ailment::HungDisk => hardware.hang_disk(lasts),
        Ailment::SlowEngine { factor } => hardware.set_engine_factor(factor),
        Ailment::HungEngine => hardware.hang_engine(lasts),
        Ailment::HungHandler => instance.shop.send(instance.shop.id(), Query(lasts)).await.unwrap(),
        Ailment::FailingCode { after } => hardware.set_provider_failure(Some(after)),
        Ailment::SlowLink { latency } => world.apply(&Fault::slow(node, others(), latency)).unwrap(),
        Ailment::LossyLink { percent } => world.apply(&Fault::lose(percent, node, others())).unwrap(),
        Ailment::LittleCpu { delay } => world.apply(&Fault::Starve { node, delay, time: lasts }).unwrap(),
        Ailment::Freeze => hardware.freeze(world, lasts),
        Ailment::CrashLoop => unreachable!("a crash loop replaces the instance"),
    }
    world.sleep(lasts).await;
    hardware.set_sync_millis(SYNC_MILLIS);
    hardware.set_engine_factor(1);
    hardware.set_provider_failure(None);
    world.apply(&Fault::mend(node, others())).unwrap();
}

/// A supervisor restarts the process after each crash. The last process keeps running.
async fn crash_loop(service: &Service, plan: &Plan, lasts: Duration) {
    let world = &service.world;
    let rng = &mut Rng::new(!plan.world_seed);
    let until = service.now() + lasts;
    let mut hardware = service.instance(plan.origin).hardware.clone();
    loop {
        hardware.kill(world);
        world.sleep(millis(rng, 100..=5000)).await;
        hardware = service.boot(plan, plan.origin);
        let start = service.restart(plan, plan.origin, hardware.clone());
        let lifetime = seconds(rng, 0..=10);
        if service.now() + lifetime >= until {
            return start.await;
        }
        join(timeout(world, lifetime, start), world.sleep(lifetime)).await;
    }
}

/// An instance has no reason to leave before the fastest one has applied the command.
async fn slow_command(service: &Service, plan: &Plan, cost: Duration) -> Vec<Episode> {
    (0..plan.instances()).for_each(|index| service.instance(index).hardware.set_slow_command(cost));
    let started = service.now();
    let applied_at = |index: usize| started + cost * plan.time_percents[index] / 100;
    let first = applied_at(plan.by_speed()[0]);
    let AnyStore::Disk(store) = service.instance(plan.origin).store.within(Some(600 * SECOND)) else {
        unreachable!("a slow command in memory stops the heartbeats, which is no ordinary day")
    };
    let slower = (0..plan.instances()).filter(|index| applied_at(*index) > first).map(async |index| {
        service.sleep_until(first).await;
        episode(service, index, service.sleep_until(applied_at(index))).await
    });
    let (reply, episodes) = join(store.apply(POISON.into()), join_all(slower)).await;
    reply.unwrap_or_else(|error| panic!("{plan}\nthe slow command has failed: {error}"));
    episodes
}

async fn restart(
    service: &Service,
    plan: &Plan,
    down: Duration,
    warm_up: Duration,
    cold_factor: u32,
) -> Episode {
    let index = plan.origin;
    let began = service.now();
    let stopped = service.instance(index);
    stopped.process.stop().await.unwrap();
    stopped.hardware.kill(&service.world);
    service.world.sleep(down).await;
    let hardware = service.boot(plan, index);
    hardware.hang_engine(warm_up);
    hardware.set_engine_factor(cold_factor);
    let ended = service.now();
    let start = async {
        service.restart(plan, index, hardware.clone()).await;
        catch_up(service, index).await
    };
    let warm = async {
        service.world.sleep(COLD_FOR).await;
        hardware.set_engine_factor(1);
    };
    let (caught_up, ()) = join(start, warm).await;
    Episode { instance: index, began, ended, caught_up }
}

/// Disturbs one instance every few seconds. Callers notice that, but would be no better off elsewhere.
async fn noise(service: &Service, index: usize, mut rng: Rng, until: Duration) {
    let world = &service.world;
    let node = service.instance(index).hardware.host.id();
    let rng = &mut rng;
    while service.now() < until {
        world.sleep(millis(rng, 0..=20_000)).await;
        let time = millis(rng, 1..=1500);
        let slow_disk = Ailment::SlowDisk { sync_millis: between(rng, 10..=200) };
        match rng.below(5) {
            0 => ail(service, index, slow_disk, 2 * time).await,
            1 => ail(service, index, Ailment::HungDisk, time / 3).await,
            2 => ail(service, index, Ailment::HungEngine, time).await,
            3 => world.apply(&Fault::pause(node, time / 5)).unwrap(),
            _ => world.apply(&Fault::Starve { node, delay: SECOND / 100, time: 5 * time }).unwrap(),
        }
    }
}
