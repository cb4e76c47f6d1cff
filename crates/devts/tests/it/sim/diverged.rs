//! Tests that nodes which emitted in separate clusters have all events after the clusters merge.

use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, SimCluster};
use devts::{Bytes, Config, Context, Event, Node};
use devts_fixtures::{Operate, SECOND, with_history, with_world};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const VALID_MACHINE: &str = "the machine exists";

#[derive(Serialize, Deserialize, Event)]
#[event("test.put")]
struct Put(u64);

/// A node whose state is a set of keys.
#[derive(Default)]
struct Store {
    keys: BTreeSet<u64>,
    gaps: Vec<Gap>,
}

#[devts::node("store")]
impl Node for Store {
    #[on]
    fn put(&mut self, Put(key): Put) {
        self.keys.insert(key);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.keys.clone()
    }
    #[restore]
    fn restore(&mut self, keys: BTreeSet<u64>) {
        self.keys = keys;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.gaps.push(gap);
    }
}

async fn put(cluster: &SimCluster<Store>, node: usize, key: u64) {
    let node = cluster.handle(node);
    let emitted = node.with(move |store, cx| {
        store.keys.insert(key);
        cx.emit(Put(key))
    });
    emitted.await.expect("the node is running").expect("there is capacity");
}

/// Returns the number of keys and the gaps of each running node.
async fn seen(cluster: &SimCluster<Store>) -> Vec<(usize, Vec<Gap>)> {
    let mut all = Vec::new();
    for node in cluster.running() {
        all.push(
            node.with(|store, _| (store.keys.len(), store.gaps.clone())).await.expect("the node is running"),
        );
    }
    all
}

async fn start(cluster: &SimCluster<Store>, node: usize) {
    cluster.start_and_wait(node, 3 * SECOND).await;
}

/// Four stores share a hundred keys. The last store restarts behind a partition without its state, and adds a
/// key.
#[test]
fn a_restarted_node_that_emitted_alone_gets_the_state_of_the_others() {
    for (emitters, again) in [(1, None), (4, None), (4, Some(0)), (4, Some(1))] {
        let seen = with_world(1, async |world| {
            let cluster = SimCluster::new(world, 4, |place| devts::join(place.seeds(), Store::default()));
            for node in 0..4 {
                start(&cluster, node).await;
            }
            for key in 0..100 {
                put(&cluster, key as usize % emitters, key).await;
            }
            world.sleep(SECOND).await;
            cluster.apply(&Fault::isolate(MachineId(3), 4)).expect(VALID_MACHINE);
            cluster.apply(&Fault::kill(MachineId(3))).expect(VALID_MACHINE);
            world.sleep(10 * SECOND).await;
            cluster.start_and_wait(3, 30 * SECOND).await;
            put(&cluster, 3, 100).await;
            cluster.apply(&Fault::Heal).expect(VALID_MACHINE);
            world.sleep(90 * SECOND).await;
            if let Some(node) = again {
                cluster.apply(&Fault::kill(MachineId(node))).expect(VALID_MACHINE);
                world.sleep(5 * SECOND).await;
                start(&cluster, node).await;
            }
            world.sleep(20 * SECOND).await;
            seen(&cluster).await
        });
        assert_eq!(seen, vec![(101, vec![]); 4], "{emitters} emitters, node {again:?} started again");
    }
}

/// Both event histories still contain all events.
#[test]
fn separate_clusters_that_emitted_have_all_events_after_merging() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| devts::join(place.seeds(), Store::default()));
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).expect(VALID_MACHINE);
        start(&cluster, 0).await;
        cluster.start_and_wait(1, 30 * SECOND).await;
        for key in 0..100 {
            put(&cluster, key as usize % 2, key).await;
        }
        world.sleep(10 * SECOND).await;
        cluster.apply(&Fault::Heal).expect(VALID_MACHINE);
        world.sleep(90 * SECOND).await;
        seen(&cluster).await
    });
    assert_eq!(outcome, vec![(100, vec![]); 2]);
}

/// Two of four nodes restart behind a partition, and both halves emit. Later a node of the first half
/// restarts too.
#[test]
fn partitioned_halves_that_emitted_have_all_events() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 4, |place| devts::join(place.seeds(), Store::default()));
        for node in 0..4 {
            start(&cluster, node).await;
        }
        for key in 0..100 {
            put(&cluster, key as usize % 2, key).await;
        }
        world.sleep(SECOND).await;
        let halves = [[0, 1], [2, 3]].map(|half| half.map(MachineId));
        cluster.apply(&Fault::partition(halves[0], halves[1])).expect(VALID_MACHINE);
        halves[1].iter().for_each(|node| cluster.apply(&Fault::kill(*node)).expect(VALID_MACHINE));
        world.sleep(10 * SECOND).await;
        for node in [2, 3] {
            cluster.start_and_wait(node, 30 * SECOND).await;
        }
        for key in 100..110 {
            put(&cluster, 2 + key as usize % 2, key).await;
        }
        world.sleep(10 * SECOND).await;
        cluster.apply(&Fault::Heal).expect(VALID_MACHINE);
        world.sleep(90 * SECOND).await;
        cluster.apply(&Fault::kill(MachineId(1))).expect(VALID_MACHINE);
        world.sleep(5 * SECOND).await;
        start(&cluster, 1).await;
        seen(&cluster).await
    });
    assert_eq!(outcome, vec![(110, vec![]); 4]);
}

/// A stateless node that records events and gaps.
#[derive(Default)]
struct Reader(Vec<u64>, Vec<Gap>);

#[devts::node("reader")]
impl Node for Reader {
    #[on]
    fn put(&mut self, Put(key): Put) {
        self.0.push(key);
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.1.push(gap);
    }
}

/// The isolated machine and its peers forget each other. One of the two emitters is killed in the meantime.
#[test]
fn a_machine_that_was_suspended_for_days_gets_all_events() {
    const HOUR: Duration = Duration::from_secs(20); // only the ratio to `forget_after` matters
    let (mut keys, gaps) = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |place| {
            let mut config = Config::lan();
            config.engine.forget_after = 24 * HOUR;
            devts::join(place.seeds(), Reader::default()).config(config)
        });
        cluster.start_in_turn(0..3, 3 * SECOND).await;
        for hour in 0..60 {
            match hour {
                2 => cluster.apply(&Fault::isolate(MachineId(2), 3)).expect(VALID_MACHINE),
                50 => cluster.apply(&Fault::kill(MachineId(1))).expect(VALID_MACHINE),
                _ => {}
            }
            for node in cluster.running().iter().take(2).filter(|node| node.id().get() < 3) {
                node.emit(Put(hour)).await.expect("the node is running");
            }
            world.sleep(HOUR).await;
        }
        cluster.apply(&Fault::Heal).expect(VALID_MACHINE);
        world.sleep(120 * SECOND).await;
        let laptop = cluster.handle(2);
        laptop.with(|reader, _| (reader.0.clone(), reader.1.clone())).await.expect("the node is running")
    });
    keys.sort_unstable();
    let mut emitted: Vec<u64> = (0..60).chain(0..50).collect();
    emitted.sort_unstable();
    assert_eq!((keys, gaps), (emitted, vec![]));
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.page")]
struct Page(Bytes);

/// Emits enough to overflow the event history.
async fn fill(cluster: &SimCluster<Store>, node: usize) {
    for _ in 0..100 {
        let page = Page(vec![0; 20_000].into());
        cluster.handle(node).emit(page).await.expect("the node is running");
    }
}

/// Neither side can get the other's keys. The restarted node joins through the node that is missing the most
/// events.
#[test]
fn a_joiner_restores_the_snapshot_with_fewer_missing_events() {
    let seen = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 4, |place| {
            devts::join(place.seeds(), Store::default()).config(with_history(1 << 20))
        });
        for node in 0..4 {
            start(&cluster, node).await;
        }
        for key in 0..100 {
            put(&cluster, key as usize % 3, key).await;
        }
        for node in 0..3 {
            fill(&cluster, node).await;
        }
        cluster.apply(&Fault::isolate(MachineId(3), 4)).expect(VALID_MACHINE);
        cluster.apply(&Fault::kill(MachineId(3))).expect(VALID_MACHINE);
        world.sleep(10 * SECOND).await;
        cluster.start_and_wait(3, 30 * SECOND).await;
        put(&cluster, 3, 100).await;
        fill(&cluster, 3).await;
        cluster.apply(&Fault::Heal).expect(VALID_MACHINE);
        world.sleep(90 * SECOND).await;
        let far = [1, 2].map(|node| Fault::slow(MachineId(0), MachineId(node), SECOND / 10));
        far.iter().for_each(|fault| cluster.apply(fault).expect(VALID_MACHINE));
        cluster.apply(&Fault::kill(MachineId(0))).expect(VALID_MACHINE);
        world.sleep(5 * SECOND).await;
        cluster.start_and_wait(0, 20 * SECOND).await;
        seen(&cluster).await
    });
    assert_eq!(seen.iter().map(|(keys, _)| *keys).collect::<Vec<_>>(), [100, 100, 100, 1]);
    assert!(
        seen.iter().all(|(_, gaps)| !gaps.is_empty()),
        "each node reports a gap for its missing events: {seen:?}"
    );
}
