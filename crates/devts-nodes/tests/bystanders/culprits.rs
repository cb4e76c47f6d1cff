//! What each culprit does.

use super::episodes::{self, Episode};
use super::plan::{BATCH_SECONDS, Culprit, Plan, SECONDS};
use super::service::Service;
use super::shop::{BLOCKS_PER_MIB, Poll, Write};
use super::store::{AnyStore, with_store};
use super::ways::{Operation, Way};
use devts::Result;
use devts::sim::World;
use devts_fixtures::load::{Call, Calls, Outcome, offer};
use devts_fixtures::{SECOND, timeout as drop_after};
use futures_util::future::{join_all, try_join_all};
use std::future::pending;
use std::time::Duration;

const LONG_TIMEOUT: Duration = Duration::from_secs(600);

/// What the oracles need to know of a culprit.
pub(super) struct Deeds {
    /// The calls of a flood, an import or a batch.
    pub(super) calls: Calls,
    pub(super) episodes: Vec<Episode>,
}

impl Default for Deeds {
    fn default() -> Deeds {
        Deeds { calls: Calls(Vec::new()), episodes: Vec::new() }
    }
}

pub(super) async fn run(service: &Service, plan: &Plan) -> Deeds {
    let world = &service.world;
    let origin = plan.origin;
    let instance = service.instance(origin);
    let node_id = |index: usize| service.instance(index).shop.id();
    let mut deeds = Deeds::default();
    match plan.culprit {
        Culprit::Flood { operation, per_second } => {
            let call = async |_| service.call(origin, operation, None).await;
            deeds.calls = offer(world, &[(per_second, SECONDS)], call).await;
        }
        Culprit::Import { operation, at_once } => {
            deeds.calls = import(service, origin, operation, at_once, SECONDS).await;
        }
        Culprit::Batch { at_once } => {
            deeds.calls = import(service, origin, Operation::of(Way::Command), at_once, BATCH_SECONDS).await;
        }
        Culprit::Trouble { trouble, begins } => {
            service.sleep_until(begins).await;
            deeds.episodes = episodes::run(service, plan, trouble).await;
        }
        Culprit::DroppedPolls { to, per_second, dropped_after, timeout } => {
            let poll = async || instance.shop.request(node_id(to), Poll).timeout(timeout).await;
            repeat(world, per_second, async |_| _ = drop_after(world, dropped_after, poll()).await).await;
        }
        Culprit::DroppedStoreCalls { per_second } => {
            let call = async |number| {
                let time = Duration::from_millis(number as u64 % 7);
                drop_after(world, time, cheap_store_call(&instance.store, number)).await;
            };
            repeat(world, per_second, call).await;
        }
        Culprit::QuorumWrites { slower, cost, per_second, timeout } => {
            let replicas = [0, 1, 2].map(|offset| node_id((slower + offset) % service.size()));
            let write = async |_| {
                let write = instance.shop.request_quorum(replicas, 2, Write { slower, cost });
                write.timeout(timeout).await.expect("two of the replicas keep up");
            };
            repeat(world, per_second, write).await;
        }
        Culprit::PausedReaders { from, readers } => {
            hold(world, pause_readers(service, origin, from, readers)).await;
        }
        Culprit::IdleWaiters { tasks } => {
            let waiters = (0..tasks).map(|number| wait_for_changes(&instance.store, number));
            hold(world, async { try_join_all(waiters).await.map(drop) }).await;
        }
    }
    deeds
}

async fn repeat(world: &World, per_second: u32, call: impl AsyncFn(usize)) {
    let call = async |number| {
        call(number).await;
        Outcome::Served
    };
    offer(world, &[(per_second, SECONDS)], call).await;
}

/// Runs work that must neither fail nor complete, until well after the last ordinary call has started.
async fn hold(world: &World, work: impl Future<Output = Result>) {
    let result = drop_after(world, (SECONDS + 5) * SECOND, work).await;
    assert!(result.is_none(), "the culprit has stopped with {result:?}");
}

async fn import(service: &Service, origin: usize, operation: Operation, at_once: u32, seconds: u32) -> Calls {
    let worker = async |_| {
        let mut calls = Vec::new();
        while service.now() < seconds * SECOND {
            let started = service.now();
            let outcome = service.call(origin, operation, Some(LONG_TIMEOUT)).await;
            calls.push(Call { during: started..service.now(), outcome });
            // The calls beyond the limit per peer are refused at once, and back off.
            if outcome != Outcome::Served {
                service.world.sleep(5 * SECOND).await;
            }
        }
        calls
    };
    Calls(join_all((0..at_once).map(worker)).await.into_iter().flatten().collect())
}

/// These calls take no time in the state machine, so they are no flood.
async fn cheap_store_call(store: &AnyStore, number: usize) {
    with_store!(store, |store| {
        let store = store.within(LONG_TIMEOUT);
        match number % 3 {
            0 => _ = store.put("dropped", "value").await,
            1 => _ = store.get("dropped").await,
            _ => _ = store.watch("dropped").await,
        }
    });
}

/// Each reader first shows that it is fast, so that its sender has as much in flight as it may.
async fn pause_readers(service: &Service, origin: usize, from: usize, readers: u32) -> Result {
    let mut paused = Vec::new();
    for _ in 0..readers {
        paused.push(service.download(origin, from, u32::MAX, 3 * BLOCKS_PER_MIB / 2).await?);
    }
    pending().await
}

/// Returns only if the store fails the wait, or ends the feed.
async fn wait_for_changes(store: &AnyStore, number: u32) -> Result {
    match (number % 4, store) {
        (0, _) => {
            let (_, mut changes) = with_store!(store, |store| store.watch("idle").await?);
            while changes.next().await.is_some() {}
        }
        (1, _) => {
            let mut leaders = with_store!(store, |store| store.watch_leader());
            while leaders.next().await.is_some() {}
        }
        (_, AnyStore::Memory(store)) => {
            let mut values = store.observe(|_| ()).await?;
            while values.next().await.is_some() {}
        }
        (_, AnyStore::Disk(store)) => {
            let mut seen = 0;
            loop {
                seen = store.applied_after(seen).await?;
            }
        }
    }
    Err(devts::Error::msg("a feed has ended"))
}
