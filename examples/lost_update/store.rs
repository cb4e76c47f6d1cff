//! A small replicated store with a bug, a fixed version, and a simulation test that only the fixed version
//! passes.

use devts::handlers::{Deferred, Reply};
use devts::sim::{Faults, Run, Shared, Sim};
use devts::{Context, Event, Node, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of random seeds to simulate.
pub(crate) const SEEDS: u64 = 100;

/// A client's request to store a value. The reply acknowledges it.
#[derive(Serialize, Deserialize, Event)]
#[event("store.put")]
struct Put(u64);

/// Replicates a value to all other nodes.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("store.copy")]
struct Copy(u64);

/// Acknowledges a `Copy` to the node that emitted it.
#[derive(Serialize, Deserialize, Event)]
#[event("store.kept")]
struct Kept(u64);

/// The buggy store. It acknowledges a write while only the local replica has the value.
#[derive(Default)]
pub(crate) struct BuggyStore {
    values: BTreeSet<u64>,
}

#[devts::node("store")]
impl Node for BuggyStore {
    #[on]
    fn put(&mut self, Put(value): Put, cx: &mut Context<Self>) -> Result {
        cx.emit(Copy(value))?; // only queued: no other node has the value yet
        self.values.insert(value);
        Ok(())
    }

    #[on]
    fn copy(&mut self, Copy(value): Copy) {
        self.values.insert(value);
    }

    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.values.clone()
    }

    #[restore]
    fn restore(&mut self, values: BTreeSet<u64>) {
        self.values = values;
    }

    #[merge]
    fn merge(&mut self, mut values: BTreeSet<u64>) {
        self.values.append(&mut values);
    }
}

/// The fixed store. It acknowledges a write once two of the three nodes have the value.
#[derive(Default)]
pub(crate) struct FixedStore {
    values: BTreeSet<u64>,
    waiting: BTreeMap<u64, Reply<()>>,
}

#[devts::node("store")]
impl Node for FixedStore {
    #[on]
    fn put(&mut self, Put(value): Put, cx: &mut Context<Self>) -> Result<Deferred<()>> {
        let (reply, later) = cx.defer();
        cx.emit(Copy(value))?;
        self.values.insert(value);
        self.waiting.insert(value, reply);
        Ok(later)
    }

    #[on]
    fn copy(&mut self, Copy(value): Copy, cx: &mut Context<Self>) {
        self.values.insert(value);
        let _ = cx.send(cx.from(), Kept(value)); // if the emitter is gone, no request is waiting
    }

    #[on]
    fn kept(&mut self, Kept(value): Kept) {
        if let Some(reply) = self.waiting.remove(&value) {
            reply.send(());
        }
    }

    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.values.clone()
    }

    #[restore]
    fn restore(&mut self, values: BTreeSet<u64>) {
        self.values = values;
    }

    #[merge]
    fn merge(&mut self, mut values: BTreeSet<u64>) {
        self.values.append(&mut values);
    }
}

/// The part of a store that the test observes.
pub(crate) trait Store: Node + Default {
    fn values(&self) -> &BTreeSet<u64>;
}

impl Store for BuggyStore {
    fn values(&self) -> &BTreeSet<u64> {
        &self.values
    }
}

impl Store for FixedStore {
    fn values(&self) -> &BTreeSet<u64> {
        &self.values
    }
}

/// Tests that no acknowledged write is lost, with three nodes, one client, partitions and one crash.
pub(crate) fn writes_are_kept<S: Store>(sim: &mut Sim<S>) {
    let acknowledged = Shared::<BTreeSet<u64>>::default();
    let heard = acknowledged.clone();
    sim.nodes(3, |_place| S::default());
    let stores = sim.observe(|store: &S| store.values().clone());
    sim.faults(Faults::only_partitions());
    sim.workload(|run| client(run, heard));
    sim.workload(one_crash);
    sim.always("an acknowledged write is kept", move || {
        let is_lost = |value: &u64| !stores.any(|values| values.contains(value));
        let lost = acknowledged.with(|values| values.iter().copied().find(is_lost));
        lost.map_or(Ok(()), |value| Err(format!("{value} was acknowledged, and no node has it")))
    });
}

/// Writes increasing numbers, each through a random node, and records the acknowledged writes.
async fn client<S: Store>(run: Run<S>, acknowledged: Shared<BTreeSet<u64>>) -> Result {
    let mut value = 0;
    while !run.is_over() {
        value += 1;
        if let Some(node) = run.pick() {
            let answer = node.request(node.id(), Put(value)).timeout(Duration::from_secs(1)).await;
            if answer.is_ok() {
                acknowledged.with(|values| values.insert(value));
            }
        }
        run.sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

/// Kills one node at a random time. The simulator restarts it after the fault phase.
async fn one_crash<S: Store>(run: Run<S>) -> Result {
    let node = run.below(3) as usize;
    run.sleep(Duration::from_millis(10_000 + run.below(40_000))).await;
    run.note(format_args!("n{} dies", node + 1));
    run.kill(node);
    Ok(())
}
