//! Tests of `Kv` in simulated clusters with clock jumps, partitions and restarts.

use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts::{NodeHandle, Result};
use devts_fixtures::with_history;
use devts_nodes::{Kv, KvHandle};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
#[ignore = "slow"]
fn no_write_is_lost_in_partitions_while_clocks_jump() {
    writes_are_kept(Faults::only_partitions().clocks(true), async |_| Ok(()));
}

/// Runs without partitions, because a node that stops while it is partitioned loses its unreplicated writes.
#[test]
#[ignore = "slow"]
fn no_write_is_lost_in_a_rolling_update_while_clocks_jump() {
    writes_are_kept(Faults::none().clocks(true), restart);
}

/// Checks that the replicas converge and keep every acknowledged write, while `background` runs concurrently.
/// Clocks jump by up to a day.
fn writes_are_kept<F>(faults: Faults, background: impl Fn(Run<Kv>) -> F + Copy + Send + Sync + 'static)
where
    F: Future<Output = Result> + Send + 'static,
{
    seeds(3).check(|sim: &mut Sim<Kv>| {
        let run = sim
            .joining(3, move |place| devts::join(place.seeds(), Kv::default()).config(with_history(1 << 20)));
        sim.faults(faults.clone().every(Duration::from_secs(10)));
        let acknowledged = Shared::<BTreeSet<String>>::default();
        let recorded = acknowledged.clone();
        // With even seeds, a partition overflows the event history, so the nodes need snapshots to catch up.
        let len = if sim.seed().is_multiple_of(2) { 32 << 10 } else { 1 };
        sim.workload(move |run| write(run, recorded, len));
        sim.workload(background);
        let digests = sim.observe(|kv: &Kv| kv.store().digest());
        let keys = sim.observe(move |kv: &Kv| if run.is_over() { keys(kv) } else { BTreeSet::new() });
        sim.eventually("all nodes have the same map", Duration::from_secs(5), move || digests.all_equal());
        sim.eventually("no acknowledged write is lost", Duration::from_secs(5), move || {
            let is_lost = |key: &&String| !keys.all(|keys| keys.contains(*key));
            acknowledged.with(|acknowledged| {
                acknowledged.iter().find(is_lost).map_or(Ok(()), |key| Err(format!("{key} is lost")))
            })
        });
    });
}

fn keys(kv: &Kv) -> BTreeSet<String> {
    kv.store().scan("").map(|(key, _)| key.to_owned()).collect()
}

/// Writes unique keys, which are recorded in `acknowledged`, and a few keys that all nodes contend for.
async fn write(run: Run<Kv>, acknowledged: Shared<BTreeSet<String>>, len: usize) -> Result {
    for number in 0_u64.. {
        let Some(node) = run.pick().filter(|_| !run.is_over()) else { break };
        let kv = KvHandle::from(node);
        let key = format!("once/{number}");
        let common = format!("common/{}", run.below(3));
        let _ = if run.below(3) == 0 {
            kv.delete(&common).await.map(drop)
        } else {
            kv.put(common, vec![number as u8; len]).await
        };
        if kv.put(key.clone(), "").await.is_ok() {
            acknowledged.with(|acknowledged| acknowledged.insert(key));
        }
        run.sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Performs a rolling restart. Each node is restarted only once all nodes see each other.
pub(crate) async fn restart(run: Run<Kv>) -> Result {
    run.sleep(Duration::from_millis(run.below(40_000))).await;
    for node in 0..run.len() {
        let is_alone = |node: &NodeHandle<Kv>| node.view().len() < run.len();
        while run.down() > 0 || run.running().iter().any(is_alone) {
            run.sleep(Duration::from_secs(1)).await;
        }
        if let Some(old) = run.node(node).filter(|_| !run.is_over()) {
            let _ = old.stop().await;
            run.start(node);
        }
    }
    Ok(())
}
