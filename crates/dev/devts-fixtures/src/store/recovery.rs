//! The property that ends each random simulation: once the faults are over, every node works again by itself.

use devts::sim::{Run, Sim, SimCluster, World};
use devts::{Error, Node, Result};
use devts_store::{Machine, Store, StoreHandle};
use std::time::Duration;

/// Nodes that were apart for long may dial each other only once a minute.
const BOUND: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_millis(250);

/// Fails the run unless a write and a read succeed on every node soon after the faults are healed.
pub fn must_recover<M: Machine>(sim: &mut Sim<Store<M>>) {
    sim.workload(async |run: Run<Store<M>>| {
        wait_until_over(&run).await;
        wait_until_all_work(run.cluster()).await
    });
}

/// Like [`must_recover`], for a store that runs beside the simulated node of each process.
pub fn must_recover_beside<N: Node, M: Machine>(sim: &mut Sim<N>, store_of: fn(&N) -> StoreHandle<M>) {
    sim.workload(async move |run: Run<N>| {
        wait_until_over(&run).await;
        let run = &run;
        let probe = move |index| async move {
            let node = run.node(index).ok_or_else(not_running)?;
            write_and_read(node.with(move |node, _| store_of(node)).await?, index).await
        };
        wait_until_each(run.cluster().world(), run.len(), probe).await
    });
}

/// Waits until a write and a read have succeeded on each node.
pub async fn wait_until_all_work<M: Machine>(cluster: &SimCluster<Store<M>>) -> Result {
    let probe = move |index| async move {
        write_and_read(cluster.node(index).ok_or_else(not_running)?.into(), index).await
    };
    wait_until_each(cluster.world(), cluster.len(), probe).await
}

/// Retries `probe` with the index of each node until it succeeds, for as long as a recovery may take.
pub async fn wait_until_each<F>(world: &World, nodes: usize, probe: impl Fn(usize) -> F) -> Result
where
    F: Future<Output = Result>,
{
    let deadline = world.now() + BOUND;
    for index in 0..nodes {
        while let Err(error) = probe(index).await {
            if world.now() > deadline {
                return Err(Error::msg(format!(
                    "n{} has not recovered within {BOUND:?}: {error}",
                    index + 1
                )));
            }
            world.sleep(RETRY).await;
        }
    }
    Ok(())
}

pub async fn write_and_read<M: Machine>(store: StoreHandle<M>, index: usize) -> Result {
    let key = format!("recovered/{index}");
    let version = store.put(&key, "").await?;
    let found = store.get(&key).await?;
    assert!(found.is_some_and(|found| found.version >= version), "n{} has lost its own write", index + 1);
    Ok(())
}

pub fn not_running() -> Error {
    Error::msg("it is not running")
}

async fn wait_until_over<N: Node>(run: &Run<N>) {
    while !run.is_over() {
        run.sleep(RETRY).await;
    }
}
