//! Tests checkpoints: a persisted state is always consistent with its version vector, and changes are
//! persisted promptly. Runs in virtual time.

use devts::codecs::Cbor;
use devts::errors::StopError;
use devts::settings::OnPanic;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Context, Event, Node, NodeHandle, Result};
use devts_fixtures::{Operate, SECOND, error_chain, with_world};
use futures_util::future::{join, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("till.sold")]
struct Sold(u64);

/// A sale with a payload, whose handler takes 20 ms.
#[derive(Serialize, Deserialize, Event)]
#[event("till.sold-slowly")]
struct SoldSlowly(u64, Bytes);

#[derive(Serialize, Deserialize, Event)]
#[event("till.closed")]
struct Closed;

#[derive(Serialize, Deserialize, Event)]
#[event("till.corrected")]
enum Corrected {
    /// Changes the state without an event.
    Sum(u64),
    /// Emits an event.
    Known,
}

/// A node whose handlers are not idempotent, so applying an event twice is detectable.
struct Till {
    sum: u64,
    /// The number of starts, which is changed without an event.
    starts: u64,
    /// Padding that gives the state the size that a test needs.
    photo: Vec<u8>,
    /// If not 0, the `stopping` hook emits a sale of this amount with `include_self`.
    last_sale: u64,
    world: World,
}

/// Makes `snapshot` panic when it is set as the photo.
const UNREADABLE: &[u8] = b"unreadable";

#[devts::node("till")]
impl Node for Till {
    #[on]
    fn sold(&mut self, Sold(price): Sold) {
        self.sum += price;
    }
    #[on]
    async fn sold_slowly(&mut self, SoldSlowly(price, _): SoldSlowly) {
        self.world.sleep(SECOND / 50).await;
        self.sum += price;
    }
    #[on]
    fn closed(&mut self, _: Closed, cx: &mut Context<Self>) {
        cx.stop();
    }
    #[on]
    fn corrected(&mut self, corrected: Corrected, cx: &mut Context<Self>) -> Result {
        match corrected {
            Corrected::Sum(by) => self.sum += by,
            Corrected::Known => cx.emit(Sold(0))?,
        }
        Ok(())
    }
    #[snapshot]
    fn snapshot(&self) -> (u64, u64, Vec<u8>) {
        assert_ne!(self.photo, UNREADABLE, "planned");
        (self.sum, self.starts, self.photo.clone())
    }
    #[restore]
    fn restore(&mut self, (sum, starts, photo): (u64, u64, Vec<u8>)) {
        (self.sum, self.starts, self.photo) = (sum, starts, photo);
    }
    async fn joined(&mut self, _: &mut Context<Self>) -> Result {
        self.starts += 1;
        Ok(())
    }
    async fn stopping(&mut self, cx: &mut Context<Self>) {
        if self.last_sale > 0 {
            cx.handle().emit(Sold(self.last_sale)).include_self().await.expect("a turn may emit");
        }
    }
}

fn tills(world: &World, nodes: usize) -> SimCluster<Till> {
    let clock = world.clone();
    SimCluster::new(world, nodes, move |place| {
        let till = Till { sum: 0, starts: 0, photo: Vec::new(), last_sale: 0, world: clock.clone() };
        let on_panic = if place.node() == 0 { OnPanic::Stop } else { OnPanic::Continue };
        devts::join(place.seeds(), till).on_panic(on_panic).data("till")
    })
}

/// Runs a test on a cluster of `nodes` tills.
fn with_tills(nodes: usize, test: impl AsyncFnOnce(&SimCluster<Till>)) {
    with_world(1, async |world| {
        let cluster = tills(world, nodes);
        test(&cluster).await
    });
}

async fn start(cluster: &SimCluster<Till>, node: usize) -> NodeHandle<Till> {
    cluster.joined_after(node, 5 * SECOND).await
}

/// Kills a node and restarts it.
async fn restart(cluster: &SimCluster<Till>, node: usize) -> NodeHandle<Till> {
    cluster.apply(&Fault::kill(MachineId(node))).unwrap();
    start(cluster, node).await
}

async fn sum(node: &NodeHandle<Till>) -> u64 {
    node.with(|till, _| till.sum).await.unwrap()
}

#[test]
fn checkpoint_taken_while_own_events_are_queued_applies_each_event_once() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        let turns = Arc::new(AtomicU64::new(0));
        for _ in 0..100 {
            let node = node.clone();
            let turns = turns.clone();
            cluster.world().spawn(async move {
                // The closure is queued behind this event, and the next iteration's event behind the closure.
                let sold = node.emit(SoldSlowly(1, Bytes::default())).include_self();
                let changed = node.with(move |till, cx| {
                    turns.fetch_add(1, Relaxed);
                    till.sum += 1000;
                    cx.emit(Sold(1000)).unwrap();
                });
                _ = join(sold, changed).await;
            });
        }
        cluster.world().sleep(Duration::from_millis(1510)).await;
        let node = restart(cluster, 0).await;
        let turns = turns.load(Relaxed);
        assert!((10..90).contains(&turns), "some turns must still be queued: {turns}");
        assert_eq!(sum(&node).await, 100 + 1000 * turns);
        assert_eq!(sum(&restart(cluster, 0).await).await, 100 + 1000 * turns, "again from the same disk");
    });
}

#[test]
fn log_stays_bounded_while_own_events_are_queued() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        let disk = cluster.machine(0).expect("the machine exists").disk();
        let longest = AtomicU64::new(0);
        // Five concurrent emitters keep the queue from ever draining.
        join_all((0..5).map(async |_| {
            for _ in 0..200 {
                node.emit(SoldSlowly(1, vec![7; 60_000].into())).include_self().await.unwrap();
                longest.fetch_max(disk.used() >> 20, Relaxed);
            }
        }))
        .await;
        let longest = longest.load(Relaxed);
        assert!(longest < 2 * 16 + 4, "{longest} MiB");
        assert_eq!(sum(&restart(cluster, 0).await).await, 1000);
    });
}

#[test]
fn events_to_self_from_the_stopping_hook_are_in_the_final_checkpoint() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        node.with(|till, _| (till.last_sale, till.photo) = (5, vec![1])).await.unwrap();
        node.stop().await.unwrap();
        let node = restart(cluster, 0).await;
        assert_eq!(node.with(|till, _| (till.sum, till.photo.clone())).await.unwrap(), (5, vec![1]));
    });
}

#[test]
fn idle_node_persists_handled_events_promptly() {
    for is_slow in [true, false] {
        with_tills(2, async |cluster| {
            let [emitter, _] = [start(cluster, 0).await, start(cluster, 1).await];
            let emitted = emitter.with(move |_, cx| match is_slow {
                true => cx.emit(SoldSlowly(300, Bytes::default())).is_ok(),
                false => (0..300).all(|_| cx.emit(Sold(1)).is_ok()), // dispatch yields in between
            });
            assert!(emitted.await.unwrap());
            cluster.world().sleep(SECOND).await;
            (0..2).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
            assert_eq!(sum(&start(cluster, 1).await).await, 300, "recovered from the local disk");
        });
    }
}

#[test]
fn stop_fails_promptly_if_the_snapshot_hook_panics() {
    with_tills(2, async |cluster| {
        let node = start(cluster, 1).await; // this node has `OnPanic::Continue`
        node.with(|till, _| till.photo = UNREADABLE.into()).await.unwrap();
        let started_at = cluster.world().now();
        let error = node.stop().await.expect_err("the photo is lost");
        let text = "the node's data is not up to date: cannot store the state: `snapshot` panicked";
        assert_eq!(error.to_string(), text);
        assert!(cluster.world().now() - started_at < SECOND);
    });
}

#[test]
fn replayed_handler_that_calls_stop_does_not_stop_the_restart() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        node.emit(Closed).await.unwrap(); // only handled locally during replay
        node.emit(Sold(1)).await.unwrap();
        assert_eq!(sum(&restart(cluster, 0).await).await, 1);
    });
}

#[test]
fn panicked_turn_persists_no_partial_change() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        for _ in 0..20 {
            node.emit(SoldSlowly(0, vec![7; 1 << 20].into())).await.unwrap(); // makes a checkpoint due
        }
        let half = node.with(|till, _| {
            till.sum = 5;
            panic!("planned");
        });
        half.await.unwrap_err();
        assert!(matches!(node.stopped().await, Err(StopError::Panicked { .. })));
        assert_eq!(sum(&restart(cluster, 0).await).await, 0);
    });
}

#[test]
fn direct_change_is_persisted_promptly_even_if_the_next_call_emits() {
    with_tills(2, async |cluster| {
        let [sender, node] = [start(cluster, 0).await, start(cluster, 1).await];
        node.with(|till, _| till.photo = vec![7; 100 << 10]).await.unwrap();
        cluster.world().sleep(5 * SECOND).await;
        let together = [Corrected::Sum(5), Corrected::Known].map(|event| sender.request(node.id(), event));
        join_all(together).await.into_iter().for_each(|answer| answer.unwrap());
        cluster.world().sleep(3 * SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        assert_eq!(sum(&restart(cluster, 1).await).await, 5, "recovered from the local disk");
    });
}

#[test]
fn large_state_is_checkpointed_again_once_space_is_freed() {
    with_tills(2, async |cluster| {
        let [emitter, node] = [start(cluster, 0).await, start(cluster, 1).await];
        node.with(|till, _| till.photo = vec![7; 2 << 20]).await.unwrap();
        let disk = cluster.machine(1).expect("the machine exists").disk();
        disk.set_full(true);
        node.emit(Sold(0)).await.expect("the reserve covers accepted events");
        cluster.world().sleep(2 * SECOND).await;
        emitter.emit(Sold(1)).await.unwrap();
        cluster.world().sleep(2 * SECOND).await;
        disk.set_full(false);
        cluster.world().sleep(5 * SECOND).await;
        emitter.emit(Sold(10)).await.unwrap();
        cluster.world().sleep(SECOND).await;
        assert_eq!(sum(&node).await, 11);
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        assert_eq!(sum(&restart(cluster, 1).await).await, 11, "recovered from the local disk");
    });
}

#[test]
fn checkpoint_is_retried_a_minute_after_the_snapshot_hook_panicked() {
    with_tills(2, async |cluster| {
        let [emitter, node] = [start(cluster, 0).await, start(cluster, 1).await]; // has `OnPanic::Continue`
        let disk = cluster.machine(1).expect("the machine exists").disk();
        disk.set_full(true);
        node.emit(Sold(0)).await.expect("the reserve covers accepted events");
        cluster.world().sleep(2 * SECOND).await;
        emitter.emit(Sold(1)).await.unwrap(); // not logged, so it needs a checkpoint
        node.with(|till, _| till.photo = UNREADABLE.into()).await.unwrap();
        disk.set_full(false);
        cluster.world().sleep(5 * SECOND).await;
        node.with(|till, _| till.photo = vec![7; 2 << 20]).await.unwrap(); // too large for the log
        emitter.emit(Sold(10)).await.unwrap();
        cluster.world().sleep(60 * SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        assert_eq!(sum(&restart(cluster, 1).await).await, 11, "recovered from the local disk");
    });
}

#[test]
#[ignore = "slow"]
fn checkpoint_is_retried_a_minute_after_it_did_not_fit_on_disk() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        let disk = cluster.machine(0).expect("the machine exists").disk();
        node.with(|till, _| till.photo = vec![7; 8 << 20]).await.unwrap();
        disk.set_full(true);
        node.emit(Sold(1)).include_self().await.expect("the reserve covers accepted events");
        cluster.world().sleep(2 * SECOND).await;
        disk.set_full(false);
        disk.set_capacity(Some(disk.used() + (6 << 20))); // enough for the reserve and for events
        cluster.world().sleep(5 * SECOND).await;
        node.emit(Sold(1)).include_self().await.expect("there is space for events");
        disk.set_capacity(None);
        cluster.world().sleep(60 * SECOND).await;
        let node = restart(cluster, 0).await;
        assert_eq!(node.with(|till, _| (till.sum, till.photo.len())).await.unwrap(), (2, 8 << 20));
    });
}

#[test]
fn stop_reports_unpersisted_changes_when_the_disk_is_full() {
    with_tills(1, async |cluster| {
        let node = start(cluster, 0).await;
        node.with(|till, _| till.photo = vec![7; 2 << 20]).await.unwrap();
        cluster.machine(0).expect("the machine exists").disk().set_full(true);
        let stopped = node.stop().await;
        assert!(matches!(stopped, Err(StopError::Data { .. })), "{stopped:?}");
    });
}

/// The node is event-sourced, but the events that arrived while the disk was full were not logged.
#[test]
fn stop_reports_unpersisted_received_events_when_the_disk_is_full() {
    for (is_full, price) in [(false, 5), (true, 5), (true, 0)] {
        with_tills(2, async |cluster| {
            let node = start(cluster, 0).await;
            let other = start(cluster, 1).await;
            let turn = node.with(|till, cx| {
                cx.set_event_sourced();
                till.photo = vec![7; 2 << 20];
            });
            turn.await.unwrap();
            cluster.world().sleep(5 * SECOND).await;
            let disk = cluster.machine(0).expect("the machine exists").disk();
            disk.set_full(is_full);
            cluster.world().sleep(5 * SECOND).await;
            for _ in 0..price {
                other.emit(Sold(1)).await.unwrap();
                cluster.world().sleep(SECOND).await;
            }
            assert_eq!(sum(&node).await, price);
            disk.set_full(true);
            let stopped = node.stop().await;
            let has_data_error = matches!(stopped, Err(StopError::Data { .. }));
            assert_eq!(has_data_error, is_full && price > 0, "{is_full}, {price}: {stopped:?}");
        });
    }
}

#[test]
fn change_in_the_joined_hook_is_persisted_without_a_later_turn() {
    with_tills(1, async |cluster| {
        for _ in 0..3 {
            cluster.start_and_wait(0, 5 * SECOND).await;
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
        let node = start(cluster, 0).await;
        assert_eq!(node.with(|till, _| till.starts).await.unwrap(), 4);
    });
}

#[derive(Serialize, Deserialize, Event)]
#[event("odds.drawn")]
struct Drawn(u8, Bytes);

/// A number that only deserializes if it is odd.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
struct Odd(u8);

impl TryFrom<u8> for Odd {
    type Error = &'static str;
    fn try_from(number: u8) -> std::result::Result<Odd, &'static str> {
        if number % 2 == 1 { Ok(Odd(number)) } else { Err("it is even") }
    }
}

impl From<Odd> for u8 {
    fn from(Odd(number): Odd) -> u8 {
        number
    }
}

#[derive(Default)]
struct Odds(Vec<Odd>);

#[devts::node("odds")]
impl Node for Odds {
    #[on]
    fn drawn(&mut self, Drawn(number, _): Drawn) {
        self.0.push(Odd(number));
    }
    #[snapshot]
    fn snapshot(&self) -> Vec<Odd> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, odds: Vec<Odd>) {
        self.0 = odds;
    }
}

#[test]
fn unrestorable_state_does_not_replace_the_log() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| devts::join((), Odds::default()).data("odds"));
        for start in 0..2 {
            let node = cluster.joined_after(0, 5 * SECOND).await;
            assert_eq!(node.with(|odds, _| odds.0.len()).await, Ok(20 * start));
            for number in 1..=20 {
                // Together, these events exceed the log size that triggers a checkpoint.
                node.emit(Drawn(number, vec![7; 1 << 20].into())).include_self().await.unwrap();
            }
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        }
    });
}

#[test]
fn stop_reports_a_final_state_that_cannot_be_restored() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| devts::join((), Odds::default()).data("odds"));
        let node = cluster.joined_after(0, 5 * SECOND).await;
        node.with(|odds, _| odds.0.push(Odd(2))).await.unwrap();
        let stopped = node.stop().await;
        assert!(matches!(stopped, Err(StopError::Data { .. })), "{stopped:?}");
    });
}

/// Counts how often each event was applied. The handler takes a random time.
struct Tally(BTreeMap<u64, u32>);

#[derive(Serialize, Deserialize, Event)]
#[event("tally.counted")]
struct Counted(u64, Bytes);

#[devts::node("tally")]
impl Node for Tally {
    #[on]
    async fn counted(&mut self, Counted(number, _): Counted, cx: &mut Context<Self>) {
        let delay = Duration::from_millis(cx.random() % 10);
        cx.sleep(delay).await;
        *self.0.entry(number).or_default() += 1;
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeMap<u64, u32> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, counts: BTreeMap<u64, u32>) {
        self.0 = counts;
    }
}

/// Spawns three tasks that emit events, either with `include_self` or from turns that apply them directly.
fn count(world: &World, node: &NodeHandle<Tally>, first: u64, acknowledged: &Arc<Mutex<BTreeSet<u64>>>) {
    for task in 0..3 {
        let world = world.clone();
        let node = node.clone();
        let acknowledged = acknowledged.clone();
        world.clone().spawn(async move {
            for number in (first + task..).step_by(3) {
                let len = if world.random().is_multiple_of(8) { 1 << 20 } else { 10 };
                let event = Counted(number, vec![7; len].into());
                let is_done = match world.random() % 2 {
                    0 => node.emit(event).include_self().await.is_ok(),
                    _ => {
                        let turn = move |tally: &mut Tally, cx: &mut Context<Tally>| {
                            *tally.0.entry(number).or_default() += 1;
                            cx.emit(event).is_ok()
                        };
                        node.with(turn).await.is_ok_and(|emitted| emitted)
                    }
                };
                if !is_done {
                    return;
                }
                acknowledged.lock().unwrap().insert(number);
                world.sleep(Duration::from_millis(world.random() % 20)).await;
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn each_event_is_applied_once_regardless_of_when_the_process_is_killed() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster =
                SimCluster::new(world, 1, |_| devts::join((), Tally(BTreeMap::new())).data("tally"));
            let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
            for round in 0..5 {
                let node = cluster.joined_after(0, 5 * SECOND).await;
                let counts = node.with(|tally, _| tally.0.clone()).await.unwrap();
                let wrong: Vec<_> = counts.iter().filter(|(_, times)| **times != 1).collect();
                assert!(wrong.is_empty(), "seed {seed}, round {round}: {wrong:?}");
                let lost: Vec<_> = acknowledged
                    .lock()
                    .unwrap()
                    .iter()
                    .copied()
                    .filter(|number| !counts.contains_key(number))
                    .collect();
                assert!(lost.is_empty(), "seed {seed}, round {round}: {lost:?} are lost");
                assert_eq!(counts.is_empty(), round == 0);
                count(world, &node, round * 1_000_000, &acknowledged);
                world.sleep(Duration::from_millis(500 + world.random() % 3000)).await;
                cluster.apply(&Fault::kill(MachineId(0))).unwrap();
            }
            world.sleep(SECOND).await; // let the last round's tasks exit and drop their `World`
        });
    }
}

#[test]
fn error_about_a_new_field_of_the_state_names_the_missing_default() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Stock {
        tea: u64,
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Expiring {
        tea: u64,
        ttl: u64,
    }

    struct Shelf<S>(S);

    #[devts::node("shelf")]
    impl<S: Clone + Serialize + DeserializeOwned + Send + 'static> Node for Shelf<S> {
        #[snapshot]
        fn snapshot(&self) -> Cbor<S> {
            Cbor(self.0.clone())
        }
        #[restore]
        fn restore(&mut self, Cbor(state): Cbor<S>) {
            self.0 = state;
        }
    }

    devts::sim::block_on(1, async |runtime| {
        let old =
            devts::join((), Shelf(Stock::default())).runtime(runtime.clone()).data("shelf").await.unwrap();
        old.with(|shelf, _| shelf.0.tea = 1).await.unwrap();
        old.stop().await.unwrap();
        let new = devts::join((), Shelf(Expiring::default())).runtime(runtime).data("shelf").await;
        let error = error_chain(new.expect_err("the state has no such field"));
        assert!(error.contains("missing field `ttl`") && error.contains("`#[serde(default)]`"), "{error}");
    });
}
