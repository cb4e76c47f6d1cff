//! Helpers for stores whose nodes run on separate simulated hosts, and can be restarted with another state
//! machine.

use devts::Result;
use devts::rt::Runtime;
use devts::sim::{self, World};
use devts_store::{Machine, Store, StoreHandle};
use futures_util::future::{Either, select, try_join_all};
use std::pin::pin;
use std::time::Duration;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Runs a test with five hosts in virtual time.
pub(crate) fn with_hosts(seed: u64, test: impl AsyncFnOnce(&World, &[sim::Machine]) -> Result) {
    let world = World::new(seed);
    let hosts = ["n1", "n2", "n3", "n4", "n5"].map(|name| world.machine(name));
    let limited = async {
        match select(pin!(test(&world, &hosts)), pin!(world.sleep(1200 * SECOND))).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => panic!("the test did not finish in twenty virtual minutes"),
        }
    };
    world.block_on(limited).unwrap().unwrap();
}

/// Starts a node of a store with three voters.
pub(crate) async fn start<M: Machine>(host: &sim::Machine) -> Result<StoreHandle<M>> {
    start_in(host, "store").await
}

pub(crate) async fn start_in<M: Machine>(host: &sim::Machine, directory: &str) -> Result<StoreHandle<M>> {
    let store = Store::on(Runtime::disk(host, directory.as_ref())?).machine::<M>();
    let node = devts::join("n1:4000,n2:4000,n3:4000,n4:4000,n5:4000", store).expect(3).bind(4000);
    Ok(node.runtime(host.clone()).await?.into())
}

pub(crate) async fn start_all<M: Machine>(hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<M>>> {
    try_join_all(hosts.iter().map(start::<M>)).await
}

pub(crate) async fn stop_all<M: Machine>(stores: &[StoreHandle<M>]) -> Result {
    try_join_all(stores.iter().map(|store| store.node().stop())).await?;
    Ok(())
}
