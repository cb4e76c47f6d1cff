//! Helpers for stores whose nodes run on separate simulated hosts, and can be restarted with another state
//! machine.

use crate::disks::directory;
use crate::{MINUTE, finish_within, logs, try_with_world};
use devts::Result;
use devts::rt::Runtime;
use devts::settings::ToSeeds;
use devts::sim::{self, Fault, World};
use devts_store::{Machine, Store, StoreHandle, status};
use futures_util::future::try_join_all;

/// Runs a test with five hosts in virtual time, and captures its [`logs`].
#[track_caller]
pub fn with_hosts(seed: u64, test: impl AsyncFnOnce(&World, &[sim::Machine]) -> Result) {
    logs::capture();
    try_with_world(seed, async |world| {
        let hosts = ["n1", "n2", "n3", "n4", "n5"].map(|name| world.machine(name));
        finish_within(world, 20 * MINUTE, test(world, &hosts)).await
    });
}

/// Starts a node of a store with three voters.
pub async fn start<M: Machine>(host: &sim::Machine) -> Result<StoreHandle<M>> {
    start_in(host, "store").await
}

pub async fn start_in<M: Machine>(host: &sim::Machine, directory: &str) -> Result<StoreHandle<M>> {
    let store = Store::on(Runtime::disk(host, directory.as_ref())?).machine::<M>();
    let node = devts::join("n1:4000,n2:4000,n3:4000,n4:4000,n5:4000", store).expect(3).bind(4000);
    Ok(node.runtime(host.clone()).await?.into())
}

/// Like [`start`], with other seed addresses and another number of voters.
pub async fn start_among<M: Machine>(
    host: &sim::Machine,
    seeds: impl ToSeeds,
    voters: usize,
) -> Result<StoreHandle<M>> {
    let store = Store::on(directory(host, "store")).machine::<M>();
    Ok(devts::join(seeds, store).expect(voters).bind(4000).runtime(host.clone()).await?.into())
}

pub async fn start_all<M: Machine>(hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<M>>> {
    try_join_all(hosts.iter().map(start::<M>)).await
}

pub async fn stop_all<M: Machine>(stores: &[StoreHandle<M>]) -> Result {
    try_join_all(stores.iter().map(|store| store.node().stop())).await?;
    Ok(())
}

pub fn kill_all(world: &World, hosts: &[sim::Machine]) -> Result {
    Ok(hosts.iter().try_for_each(|host| world.apply(&Fault::kill(host.id())))?)
}

/// Returns the index of the leader. The store must have one, and its replicas must respond.
pub async fn leader_among<M: Machine>(stores: &[StoreHandle<M>]) -> usize {
    let statuses = status(stores[0].node()).await;
    let (id, _) = statuses.iter().find(|(_, status)| status.as_ref().unwrap().leads).unwrap();
    stores.iter().position(|store| store.node().id() == *id).unwrap()
}
