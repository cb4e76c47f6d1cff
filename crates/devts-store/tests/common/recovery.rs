//! The property that ends each random simulation: once the faults are over, every node works again by itself.

use devts::sim::{Run, Sim, SimCluster};
use devts::{Error, Result};
use devts_store::{Machine, Store, StoreHandle};
use std::time::Duration;

/// Nodes that were apart for long may dial each other only once a minute.
const BOUND: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_millis(250);

/// Fails the run unless a write and a read succeed on every node soon after the faults are healed.
pub(crate) fn must_recover<M: Machine>(sim: &mut Sim<Store<M>>) {
    sim.workload(async |run: Run<Store<M>>| {
        while !run.is_over() {
            run.sleep(RETRY).await;
        }
        wait_until_all_work(run.cluster()).await
    });
}

/// Waits until a write and a read have succeeded on each node.
pub(crate) async fn wait_until_all_work<M: Machine>(cluster: &SimCluster<Store<M>>) -> Result {
    let deadline = cluster.world().now() + BOUND;
    for index in 0..cluster.len() {
        while let Err(error) = write_and_read(cluster, index).await {
            if cluster.world().now() > deadline {
                return Err(Error::msg(format!(
                    "n{} has not recovered within {BOUND:?}: {error}",
                    index + 1
                )));
            }
            cluster.world().sleep(RETRY).await;
        }
    }
    Ok(())
}

async fn write_and_read<M: Machine>(cluster: &SimCluster<Store<M>>, index: usize) -> Result {
    let store = StoreHandle::from(cluster.node(index).ok_or_else(|| Error::msg("it is not running"))?);
    let key = format!("recovered/{index}");
    let version = store.put(&key, "").await?;
    let found = store.get(&key).await?;
    assert!(found.is_some_and(|found| found.version >= version), "n{} has lost its own write", index + 1);
    Ok(())
}
