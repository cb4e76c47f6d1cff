//! The workloads of a `Store` of three nodes. Its machine counts bytes, and announces each command to no
//! subscriber. The callers are at the leader.

use devts::{Error, Event, Result};
use devts_nodes::store::{At, Machine, Store, StoreError, StoreHandle, status};
use devts_sim::World;
use futures_util::future::{join_all, try_join_all};
use serde::{Deserialize, Serialize};
use std::path::Path;

const COMMAND_SIZE: usize = 128;

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("count.added")]
struct Added(String);

impl Machine for Count {
    const NAME: &'static str = "count";
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, text: String, at: &mut At) -> u64 {
        at.announce(&text, || Added(text.clone()));
        self.0 += text.len() as u64;
        self.0
    }
}

pub(crate) async fn apply(world: &World, at_once: u64, count: u64) -> Result {
    repeat(world, at_once, count, async |store| store.apply("x".repeat(COMMAND_SIZE)).await).await
}

pub(crate) async fn read(world: &World, at_once: u64, count: u64) -> Result {
    repeat(world, at_once, count, async |store| store.read(|count| count.0).await).await
}

pub(crate) async fn read_local(world: &World, count: u64) -> Result {
    repeat(world, 1, count, async |store| store.read_local(|count| count.0).await).await
}

/// Makes `count` calls, of which `at_once` are in flight.
async fn repeat(
    world: &World,
    at_once: u64,
    count: u64,
    call: impl AsyncFn(&StoreHandle<Count>) -> std::result::Result<u64, StoreError>,
) -> Result {
    let stores = start(world).await?;
    stores[0].apply(String::new()).await?;
    let leader = leader(&stores).await?;
    let call_in_turn = async |_| {
        for _ in 0..count / at_once {
            call(leader).await?;
        }
        Result::<()>::Ok(())
    };
    try_join_all((0..at_once).map(call_in_turn)).await.map(drop)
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
