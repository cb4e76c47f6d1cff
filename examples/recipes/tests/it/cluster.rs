//! Runs a store on three simulated hosts.

use devts::sim::{self, World};
use devts::{Process, Result};
use devts_store::{Machine, Store, StoreHandle};
use futures_util::future::{Either, select, try_join_all};
use std::pin::pin;
use std::time::Duration;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const SEEDS: &str = "a:2233,b:2233,c:2233";

/// Runs a test with three hosts in virtual time.
pub(crate) fn simulate(test: impl AsyncFnOnce(&World, &[sim::Machine]) -> Result) -> Result {
    let world = World::new(1);
    let hosts = ["a", "b", "c"].map(|name| world.machine(name));
    world.block_on(async {
        match select(pin!(test(&world, &hosts)), world.sleep(900 * SECOND)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => panic!("the test did not finish in 15 virtual minutes"),
        }
    })?
}

/// Starts one instance on each host, and returns once their store works. `configure` also gets the index of
/// the host.
pub(crate) async fn start<M: Machine>(
    hosts: &[sim::Machine],
    configure: impl Fn(Store, usize) -> Store<M>,
) -> Result<Vec<StoreHandle<M>>> {
    let start_instance = async |(index, host): (usize, &sim::Machine)| {
        let process = Process::new(SEEDS).with_runtime(host.clone()).with_data("data");
        let store = configure(Store::on(process.disk(M::NAME)?), index);
        let store = StoreHandle::from(process.join(store).bind(2233).expect(3).await?);
        store.get("any key").await?;
        Ok(store)
    };
    try_join_all(hosts.iter().enumerate().map(start_instance)).await
}

/// Returns the index of an instance that is the leader, or of one that is not.
pub(crate) fn find<M: Machine>(stores: &[StoreHandle<M>], is_leader: bool) -> usize {
    let matches = |store: &StoreHandle<M>| store.leader().is_some_and(|leader| leader.is_local == is_leader);
    stores.iter().position(matches).expect("the store has a leader")
}
