//! Tests of what other nodes can see of a `Store`: its leader and voters, its gauges, its leases and its map.

use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts::{FeedItem, NodeHandle, NodeId, Result};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::store::stores::start;
use devts_store::{RemoteStore, Status, Store, StoreHandle, status};
use std::future::pending;
use std::time::Duration;

async fn known(node: &NodeHandle<Store>) -> Vec<(NodeId, Status)> {
    status(node).await.into_iter().filter_map(|(id, status)| Some((id, status.ok()?))).collect()
}

#[test]
#[ignore = "slow"]
fn status_reports_the_leader_the_voters_and_lease_holders() {
    seeds(2).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(30));
        let done = Shared::<bool>::default();
        let is_done = done.clone();
        sim.eventually("the workload has completed", Duration::ZERO, move || is_done.get());
        sim.workload(async move |run: Run<Store>| {
            run.sleep(Duration::from_secs(5)).await;
            let nodes = [0, 1, 2].map(|at| run.node(at).expect("the node is running"));
            let [asked, holder, _] = &nodes;
            StoreHandle::from(holder.clone()).lease("job").spawn(async |_lease| pending().await);
            run.sleep(Duration::from_secs(2)).await;
            let before = known(asked).await;
            assert_eq!(before.iter().filter(|(_, status)| status.leads).count(), 1);
            assert!(before.iter().all(|(_, status)| status.votes && status.voters == 3), "{before:?}");
            let lease = &before[0].1.leases[0];
            assert_eq!((&*lease.name, lease.node), ("job", Some(holder.id())));

            let written = StoreHandle::from(asked.clone()).put("a", "1").await?;
            run.sleep(Duration::from_secs(1)).await;
            assert!(known(asked).await.iter().all(|(_, status)| status.applied >= written));
            run.sleep(Duration::from_secs(1)).await;
            check_gauges(&nodes, holder).await?;

            let leader = nodes
                .iter()
                .position(|node| before.iter().any(|(id, status)| *id == node.id() && status.leads));
            let leader = leader.expect("there is a leader");
            let others = || (0..3).filter(|at| *at != leader);
            others().for_each(|at| run.kill(at));
            run.sleep(Duration::from_secs(8)).await;
            let after = known(&nodes[leader]).await;
            assert!(after.len() == 1 && !after[0].1.leads, "{after:?}");
            others().for_each(|at| run.start(at));
            done.set(true);
            Ok(())
        });
    });
}

/// Checks that the gauges agree with the status, and that `docs/reference/metrics.md` lists exactly these
/// gauges.
async fn check_gauges(nodes: &[NodeHandle<Store>], holder: &NodeHandle<Store>) -> Result {
    let page = include_str!("../../../../docs/reference/metrics.md");
    let mut leaders = 0;
    for node in nodes {
        let gauges = node.stats().await?.gauges;
        let value =
            |name: &str| gauges.iter().find(|gauge| gauge.name == name).expect("the gauge is set").value;
        leaders += value("devts_store_leads");
        assert_eq!(value("devts_store_voters"), 3);
        assert_eq!(value("devts_store_leases"), u64::from(node.id() == holder.id()));
        let rows = gauges.iter().map(|gauge| format!("| `{}` | {} |", gauge.name, gauge.text));
        let mut listed: Vec<&str> = page.lines().filter(|line| line.starts_with("| `devts_store_")).collect();
        listed.sort_unstable();
        assert_eq!(rows.collect::<Vec<_>>(), listed, "docs/reference/metrics.md");
    }
    assert_eq!(leaders, 1);
    Ok(())
}

#[test]
fn remote_scan_returns_a_map_that_spans_several_pages() -> Result {
    let directory = std::env::temp_dir().join(format!("devts-store-pages-{}", std::process::id()));
    devts::block_on(async {
        let node = devts::join((), Store::on(devts::rt::directory(&directory)?)).expect(1).await?;
        let guest = devts::join(node.address(), Quiet).guest().await?;
        let remote = RemoteStore::new(&guest, node.id());
        let keys = ["a", "b", "c", "d"];
        for key in keys {
            remote.write(key, Some(vec![0; 700 << 10].into()), None).await?;
        }
        let found = remote.scan("").await?;
        assert_eq!(found.iter().map(|(key, _)| &**key).collect::<Vec<_>>(), keys);
        assert!(found.iter().all(|(_, found)| found.value.len() == 700 << 10));
        guest.stop().await?;
        Ok(node.stop().await?)
    })?;
    Ok(std::fs::remove_dir_all(directory)?)
}

#[test]
fn watching_all_keys_does_not_expose_leases() -> Result {
    let directory = std::env::temp_dir().join(format!("devts-store-watch-{}", std::process::id()));
    devts::block_on(async {
        let node = devts::join((), Store::on(devts::rt::directory(&directory)?)).expect(1).await?;
        let store = StoreHandle::from(node.clone());
        let (_, mut changes) = store.watch("").await?;
        store.clone().lease("job").spawn(async move |_lease| {
            store.put("a", "1").await?;
            pending().await
        });
        let first = changes.next().await;
        assert!(matches!(&first, Some(FeedItem::Item(change)) if change.key == "a"), "{first:?}");
        Ok(node.stop().await?)
    })?;
    Ok(std::fs::remove_dir_all(directory)?)
}
