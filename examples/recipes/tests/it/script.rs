//! Using a store from a program that is not one of its instances.

use devts::toolkit::to_cbor;
use devts::{Process, Result};
use devts_store::{At, Machine, RemoteStore};
use std::time::Duration;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _at: &mut At) {
        self.0 = self.0.saturating_add(amount);
    }

    fn query(&self, query: &[u8], _time: Duration) -> Option<Vec<u8>> {
        (query == b"total").then(|| self.0.to_string().into())
    }
}

/// The script calls this with `Process::from_env()`.
async fn add_five(process: &Process) -> Result<String> {
    let store = RemoteStore::connect(process, "raft-store/counter").await?;
    store.apply(Counter::NAME, to_cbor(&5_u64)?.into()).await?;
    Ok(String::from_utf8(store.query(Counter::NAME, "total".into()).await?.into())?)
}

mod tests {
    use super::*;
    use crate::cluster::{SEEDS, find, simulate, start};
    use devts::sim::Fault;

    #[test]
    fn script_reaches_the_store_before_and_after_a_failover() -> Result {
        simulate(async |world, hosts| {
            let stores = start(hosts, |store, _| store.machine::<Counter>()).await?;
            let script = |host| Process::new(SEEDS).with_runtime(world.machine(host));
            assert_eq!(add_five(&script("first")).await?, "5");
            world.apply(&Fault::kill(hosts[find(&stores, true)].id()))?;
            assert_eq!(add_five(&script("second")).await?, "10");
            Ok(())
        })
    }
}
