//! Tests which nodes stop by default when they lose the majority of their kind. Runs in virtual time.

mod majorities;
mod operations;
mod replicas;

use crate::common::bookkeeping::{Ledger, SEEDS, Scanned};
use crate::common::workers::worker;
use devts::settings::OnMinority;
use devts::sim::{Fault, MachineId, Shared, SimCluster, World};
use devts::{Builder, Bytes, Config, Node, Process};
use devts_fixtures::{Operate, SECOND, with_world};
use std::collections::BTreeSet;

/// A node without `merge`.
#[derive(Default)]
struct Index(BTreeSet<u64>);

#[devts::node("index")]
impl Node for Index {
    #[on]
    fn scanned(&mut self, Scanned(document, _): Scanned) {
        self.0.insert(document);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, documents: BTreeSet<u64>) {
        self.0 = documents;
    }
}

fn on_disk<N: Node + Default>() -> Builder<N> {
    devts::join(SEEDS, N::default()).expect(3).data("data")
}

async fn three<N: Node>(world: &World, builder: fn() -> Builder<N>) -> SimCluster<N> {
    let cluster = SimCluster::new(world, 3, move |_| builder());
    cluster.start_together(0..3, 20 * SECOND).await;
    assert_eq!(cluster.running().len(), 3);
    cluster
}

fn cut_off_last<N: Node>(cluster: &SimCluster<N>) {
    cluster.apply(&Fault::partition(MachineId(2), [MachineId(0), MachineId(1)])).unwrap();
}

/// Each side of the partition would emit more than its event history holds.
#[test]
fn replicas_without_merge_have_all_acknowledged_events_after_a_long_partition() {
    with_world(1, async |world| {
        let with_short_history = || {
            let mut config = Config::lan();
            config.engine.history = 4 << 20;
            on_disk::<Index>().config(config)
        };
        let cluster = three(world, with_short_history).await;
        cut_off_last(&cluster);
        let content = Bytes::from(vec![7; 128 << 10]);
        let mut acknowledged = BTreeSet::new();
        for document in 0..200 {
            if let Some(node) = cluster.node(document as usize % 3)
                && node.emit(Scanned(document, content.clone())).include_self().await.is_ok()
            {
                acknowledged.insert(document);
            }
            world.sleep(SECOND).await;
        }
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(90 * SECOND).await;
        assert!(acknowledged.len() > 134, "both sides have accepted documents");
        for node in 0..3 {
            let documents = cluster.handle(node).with(|index, _| index.0.clone()).await.unwrap();
            assert_eq!(acknowledged.difference(&documents).count(), 0, "n{}", node + 1);
        }
    });
}

fn survives_in_a_minority<N: Node>(builder: fn() -> Builder<N>) -> bool {
    with_world(1, async |world| {
        let cluster = three(world, builder).await;
        cut_off_last(&cluster);
        world.sleep(60 * SECOND).await;
        cluster.counts().starts == 3 && cluster.running().len() == 3
    })
}

#[test]
fn only_a_persistent_node_without_merge_stops_in_a_minority_by_default() {
    assert!(!survives_in_a_minority(on_disk::<Index>));
    assert!(survives_in_a_minority(on_disk::<Ledger>), "it has `merge`");
    assert!(survives_in_a_minority(|| devts::join(SEEDS, Index::default()).expect(3)), "it has no data");
    assert!(survives_in_a_minority(|| on_disk::<Index>().expect(2)), "either of two would be a minority");
    assert!(survives_in_a_minority(|| on_disk::<Index>().start_alone(true)));
    assert!(survives_in_a_minority(|| on_disk::<Index>().on_minority(OnMinority::Continue)));
}

#[test]
fn last_node_keeps_running_if_the_others_have_left_gracefully() {
    with_world(1, async |world| {
        let cluster = three(world, on_disk::<Index>).await;
        cluster.restart_if(|_, _| false);
        for node in 0..2 {
            cluster.handle(node).stop().await.unwrap();
        }
        world.sleep(60 * SECOND).await;
        assert_eq!(cluster.handle(2).view().len(), 1);
    });
}

#[test]
fn members_that_have_left_count_again_once_they_are_replaced() {
    with_world(1, async |world| {
        let cluster = three(world, on_disk::<Index>).await;
        for node in 0..2 {
            cluster.handle(node).stop().await.unwrap();
            cluster.start_and_wait(node, 10 * SECOND).await;
        }
        assert_eq!(cluster.running().len(), 3);
        cut_off_last(&cluster);
        world.sleep(60 * SECOND).await;
        assert!(cluster.node(2).is_none());
    });
}

#[test]
fn only_node_of_its_kind_keeps_running_although_more_are_expected() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| {
            devts::join("worker:4000", Index::default()).expect(3).data("data")
        });
        let _worker = worker(world).await;
        cluster.start_and_wait(0, 90 * SECOND).await;
        assert_eq!((cluster.running().len(), cluster.counts().starts), (1, 1));
    });
}

/// The worker admits the new process, which never sees a majority itself.
#[test]
fn node_that_restarts_on_the_minority_side_stops_again() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |_| {
            devts::join("worker:4000", Index::default()).expect(3).data("data")
        });
        let _worker = worker(world).await;
        cluster.start_together(0..3, 30 * SECOND).await;
        world.sleep(10 * SECOND).await;
        cluster.apply(&Fault::partition([MachineId(0), MachineId(1)], [MachineId(2), MachineId(3)])).unwrap();
        world.sleep(120 * SECOND).await;
        assert!(cluster.counts().starts >= 5, "{} starts", cluster.counts().starts);
    });
}

/// Starts nodes that join through a worker, which remembers their failures. Also returns the latest process
/// of the last node.
async fn beside_a_worker(world: &World, len: usize) -> (SimCluster<Index>, Shared<Option<Process>>) {
    let latest = Shared::default();
    let started = latest.clone();
    let cluster = SimCluster::new(world, len, move |place| {
        let process = Process::new("worker:4000").with_runtime(place.runtime());
        if place.node() == len - 1 {
            started.set(Some(process.clone()));
        }
        process.join(Index::default()).expect(3).bootstrap(true).data("data")
    });
    cluster.real_ids();
    std::mem::forget(worker(world).await); // it runs until the world ends
    cluster.start_together(0..len, 30 * SECOND).await;
    world.sleep(60 * SECOND).await;
    (cluster, latest)
}

async fn assert_keeps_running(cluster: &SimCluster<Index>, node: usize) {
    let starts = cluster.counts().starts;
    cluster.world().sleep(90 * SECOND).await;
    assert_eq!(cluster.counts().starts, starts);
    assert!(cluster.node(node).is_some());
}

#[test]
fn only_node_of_its_kind_keeps_running_after_it_has_been_replaced() {
    with_world(1, async |world| {
        let (cluster, _) = beside_a_worker(world, 1).await;
        for _ in 0..3 {
            cluster.replace(0).unwrap();
            assert_keeps_running(&cluster, 0).await;
        }
        cluster.handle(0).stop().await.unwrap();
        cluster.start_and_wait(0, 10 * SECOND).await;
        assert_keeps_running(&cluster, 0).await;
    });
}

#[test]
fn one_of_two_nodes_keeps_running_although_more_are_expected() {
    for is_graceful in [true, false] {
        with_world(1, async |world| {
            let (cluster, _) = beside_a_worker(world, 2).await;
            match is_graceful {
                true => cluster.handle(1).stop().await.unwrap(),
                false => cluster.apply(&Fault::power_off(MachineId(1))).unwrap(),
            }
            assert_keeps_running(&cluster, 0).await;
        });
    }
}

#[test]
fn graceful_departures_still_count_after_a_restart() {
    with_world(1, async |world| {
        let (cluster, _) = beside_a_worker(world, 3).await;
        cluster.handle(0).stop().await.unwrap();
        cluster.handle(2).stop().await.unwrap();
        cluster.start_and_wait(2, 10 * SECOND).await;
        world.sleep(5 * SECOND).await;
        cluster.handle(1).stop().await.unwrap();
        assert_keeps_running(&cluster, 2).await;
    });
}

#[test]
fn node_that_restarts_on_the_minority_side_does_not_serve() {
    with_world(1, async |world| {
        let (cluster, latest) = beside_a_worker(world, 3).await;
        let can_serve = || latest.get().is_some_and(|process| process.can_serve().is_ok());
        assert!(can_serve());
        cluster.apply(&Fault::partition([MachineId(0), MachineId(1)], [MachineId(2), MachineId(3)])).unwrap();
        world.sleep(10 * SECOND).await;
        for _ in 0..600 {
            assert!(!can_serve());
            world.sleep(SECOND / 10).await;
        }
        assert!(cluster.counts().starts >= 5, "{} starts", cluster.counts().starts);
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(60 * SECOND).await;
        assert!(can_serve());
    });
}

#[test]
fn replaced_node_does_not_count_as_a_third_one() {
    with_world(1, async |world| {
        let (cluster, _) = beside_a_worker(world, 2).await;
        cluster.replace(1).unwrap();
        world.sleep(60 * SECOND).await;
        cluster.handle(0).stop().await.unwrap();
        cluster.start_and_wait(0, 10 * SECOND).await;
        cluster.apply(&Fault::power_off(cluster.machine(1).unwrap().id())).unwrap();
        assert_keeps_running(&cluster, 0).await;
    });
}
