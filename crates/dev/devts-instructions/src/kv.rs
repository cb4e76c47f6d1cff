//! The `Kv` workloads. Both use a map of fixed size, so that the cost of an operation does not depend on the
//! number of operations.

use devts::rt::Runtime;
use devts::{Error, Result};
use devts_nodes::{Kv, KvHandle};
use std::time::Duration;

const KEYS: u64 = 250;
const VALUE_SIZE: usize = 200;
const TTL: Duration = Duration::from_mins(30);

/// Reads `count` values from the local replica.
pub(crate) async fn read(here: impl Runtime, there: impl Runtime, count: u64) -> Result {
    let [kv, _replica] = start(here, there).await?;
    for number in 0..count {
        kv.get(&key(number)).await?.ok_or_else(|| Error::msg("a key is missing from the map"))?;
    }
    Ok(())
}

/// Overwrites `count` values, and waits until the other node has applied them.
pub(crate) async fn write(here: impl Runtime, there: impl Runtime, count: u64) -> Result {
    let [kv, _replica] = start(here, there).await?;
    put(&kv, count).await
}

/// Starts two nodes that both hold all keys.
async fn start(here: impl Runtime, there: impl Runtime) -> Result<[KvHandle; 2]> {
    let node = devts::join((), Kv::default()).runtime(here).await?;
    let replica = devts::join(node.address(), Kv::default()).runtime(there).must_join().await?;
    // `everywhere` only waits for members that are ready.
    while !node.view().iter().any(|member| member.id == replica.id() && member.ready) {
        node.sleep(Duration::from_millis(1)).await;
    }
    let kv = KvHandle::from(node);
    put(&kv, KEYS).await?;
    Ok([kv, replica.into()])
}

async fn put(kv: &KvHandle, count: u64) -> Result {
    for number in 0..count {
        kv.put(key(number), vec![number as u8; VALUE_SIZE]).ttl(TTL).await?;
    }
    // Writes are applied in order, so this also confirms the earlier ones.
    Ok(kv.put("barrier", "").everywhere().await?)
}

fn key(number: u64) -> String {
    format!("session/{:032x}", number % KEYS)
}
