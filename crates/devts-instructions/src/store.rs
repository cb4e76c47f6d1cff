//! The workloads of a `Store` of three nodes. Its machine only counts bytes, and the callers are at the
//! leader.

use devts::{Error, Result};
use devts_nodes::store::{At, Machine, Store, StoreHandle, status};
use devts_sim::World;
use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use std::path::Path;

const COMMAND_SIZE: usize = 128;

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Machine for Count {
    const NAME: &'static str = "count";
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, text: String, _: &mut At) -> u64 {
        self.0 += text.len() as u64;
        self.0
    }
}

/// Applies `count` commands, of which `at_once` are in flight.
pub(crate) async fn apply(world: &World, at_once: u64, count: u64) -> Result {
    let stores = start(world).await?;
    stores[0].apply(String::new()).await?;
    let leader = leader(&stores).await?;
    let write_in_turn = async |_| {
        for _ in 0..count / at_once {
            leader.apply("x".repeat(COMMAND_SIZE)).await?;
        }
        Result::<()>::Ok(())
    };
    try_join_all((0..at_once).map(write_in_turn)).await.map(drop)
}

async fn start(world: &World) -> Result<Vec<StoreHandle<Count>>> {
    let join = async |name: &str| {
        let machine = world.machine(name);
        let store = Store::on(devts::rt::Runtime::disk(&machine, Path::new("store"))?).machine::<Count>();
        let node = devts::join("s1:2233,s2:2233,s3:2233", store).expect(3).bind(format!("{name}:2233"));
        Ok(StoreHandle::from(node.runtime(machine).await?))
    };
    join_all(["s1", "s2", "s3"].map(join)).await.into_iter().collect()
}

async fn leader(stores: &[StoreHandle<Count>]) -> Result<&StoreHandle<Count>> {
    let statuses = status(stores[0].node()).await;
    let leader = statuses.iter().find(|(_, status)| status.as_ref().is_ok_and(|status| status.leads));
    let store = leader.and_then(|(id, _)| stores.iter().find(|store| store.node().id() == *id));
    store.ok_or_else(|| Error::msg("the store has no leader"))
}
