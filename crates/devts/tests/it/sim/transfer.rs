//! Tests state transfer with large snapshots, slow links and unresponsive donors.

use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, Nodes, SimCluster, World};
use devts::{Bytes, Config, Context, Event, Node};
use devts_fixtures::{Operate, SECOND, slow_link, slow_one_way, wait_while, with_history, with_world};
use futures_util::future::{Either, join, select};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("test.write")]
struct Write(u64, Bytes);

/// A node whose state is a large block and the number of the last write.
struct Archive {
    block: Bytes,
    last: u64,
    restored: u64,
    missed: u64,
}

impl Archive {
    fn new(len: usize) -> Archive {
        Archive { block: vec![7; len].into(), last: 0, restored: 0, missed: 0 }
    }
}

#[devts::node("archive")]
impl Node for Archive {
    #[on]
    fn write(&mut self, Write(number, _): Write) {
        self.missed += number - self.last - 1;
        self.last = number;
    }
    #[snapshot]
    fn snapshot(&self) -> (Bytes, u64) {
        (self.block.clone(), self.last)
    }
    #[restore]
    fn restore(&mut self, (block, last): (Bytes, u64)) {
        (self.block, self.last) = (block, last);
        self.restored += 1;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// Throttles all links of `node` to `rate` bytes per second.
fn throttle(node: usize, machines: usize, rate: u64) -> Fault {
    let node = MachineId(node);
    slow_link(node, Nodes::from(node).others(machines), Duration::from_millis(5), Some(rate))
}

/// One snapshot is enough, because the joiner buffers the events that follow it.
#[test]
#[ignore = "slow"]
fn a_joiner_under_steady_writes_needs_one_snapshot() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| {
            let config = with_history(1 << 20);
            let len = if place.node() == 0 { 16 << 20 } else { 0 };
            devts::join(place.seeds(), Archive::new(len)).config(config)
        });
        cluster.start_and_wait(0, SECOND).await;
        cluster.apply(&throttle(1, 2, 500_000)).expect("the machine exists");
        let writer = cluster.handle(0);
        cluster.start(1).expect("the machine exists");
        for number in 1..=3000 {
            let write = Write(number, vec![0; 20_000].into());
            writer
                .with(move |archive, cx| {
                    archive.last = number;
                    cx.emit(write)
                })
                .await
                .expect("the node is running")
                .expect("there is capacity");
            world.sleep(SECOND / 10).await;
            if number == 1200 {
                assert!(cluster.node(1).is_some(), "the join completes within two minutes");
            }
        }
        world.sleep(5 * SECOND).await;
        let seen = |archive: &mut Archive, _: &mut _| (archive.restored, archive.missed, archive.last);
        cluster.handle(1).with(seen).await.expect("the node is running")
    });
    assert_eq!(outcome, (1, 0, 3000));
}

/// A joiner keeps waiting for a snapshot as long as the transfer makes progress.
#[test]
fn a_large_state_is_transferred_over_a_slow_link() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| {
            devts::join(place.seeds(), Archive::new(if place.node() == 0 { 40 << 20 } else { 0 }))
        });
        cluster.start_and_wait(0, SECOND).await;
        cluster.apply(&throttle(1, 2, 1_000_000)).expect("the machine exists");
        let joiner = cluster.joined_after(1, 60 * SECOND).await;
        joiner.with(|archive, _| (archive.restored, archive.block.len())).await.expect("the node is running")
    });
    assert_eq!(outcome, (1, 40 << 20));
}

#[test]
fn maximum_durations_do_not_overflow() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| {
            let archive = devts::join(place.seeds(), Archive::new(1 << 20)).timeout(Duration::MAX);
            if place.node() == 0 { archive } else { archive.must_join().advertise("n2:4000") }
        });
        cluster.start_in_turn(0..2, 5 * SECOND).await;
        let joiner = cluster.handle(1);
        let timer =
            joiner.with(|_, cx| cx.every(Duration::MAX, |_, _| ())).await.expect("the node is running");
        world.sleep(SECOND).await;
        timer.cancel();
        cluster.settled(Duration::MAX).await
    });
    assert_eq!(outcome, Ok(()));
}

/// The second member also has the state, and a fast link to the joiner.
#[test]
fn a_silent_donor_is_replaced() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |place| {
            devts::join(place.seeds(), Archive::new(if place.node() == 0 { 1 << 20 } else { 0 }))
        });
        for node in [0, 1] {
            cluster.start_and_wait(node, SECOND).await;
        }
        let [first, joiner] = [0, 2].map(MachineId);
        let slow = slow_one_way(first, joiner, Duration::from_millis(5), Some(3000));
        cluster.apply(&slow).expect("the machine exists");
        let joiner = cluster.joined_after(2, 20 * SECOND).await;
        joiner.with(|archive, _| (archive.restored, archive.block.len())).await.expect("the node is running")
    });
    assert_eq!(outcome, (1, 1 << 20));
}

/// A node with a gap requests a snapshot that contains the missing events. The only donor neither responds
/// nor refuses.
#[test]
fn a_silent_donor_does_not_block_a_node_with_a_gap() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| {
            let mut config = Config::lan();
            config.engine.history = 1 << 20;
            config.donor_timeout = if place.node() == 0 { 3600 * SECOND } else { 10 * SECOND };
            devts::join(place.seeds(), Archive::new(100)).config(config)
        });
        for node in [0, 1] {
            cluster.start_and_wait(node, SECOND).await;
        }
        let emitter = cluster.handle(0);
        let blocked = emitter.call(|_, _| Box::pin(std::future::pending::<()>()));
        let rest = async {
            cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).expect("the machines exist");
            world.sleep(10 * SECOND).await;
            for number in 1..=100 {
                emitter.emit(Write(number, vec![0; 20_000].into())).await.expect("the node is running");
            }
            cluster.apply(&Fault::Heal).expect("healing cannot fail");
            world.sleep(120 * SECOND).await;
            let behind = cluster.handle(1);
            let seen = behind.with(|archive, _| (archive.restored, archive.missed > 0, archive.last));
            match select(Box::pin(seen), Box::pin(world.sleep(10 * SECOND))).await {
                Either::Left((seen, _)) => seen.ok(),
                Either::Right(_) => None,
            }
        };
        match select(Box::pin(blocked), Box::pin(rest)).await {
            Either::Left(_) => None,
            Either::Right((seen, _)) => seen,
        }
    });
    assert_eq!(outcome, Some((1, true, 100)));
}

/// The first donor dies during the transfer. Another member joined after the joiner, but completed its own
/// transfer first.
#[test]
fn a_member_that_joined_later_can_be_the_donor() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |place| {
            devts::join(place.seeds(), Archive::new(if place.node() == 0 { 1 << 20 } else { 0 }))
        });
        cluster.start_and_wait(0, SECOND).await;
        let slow = slow_one_way(MachineId(0), MachineId(1), Duration::from_millis(5), Some(30_000));
        cluster.apply(&slow).expect("the machine exists");
        cluster.start_and_wait(1, 3 * SECOND).await;
        cluster.start_and_wait(2, 3 * SECOND).await;
        assert!(cluster.node(1).is_none() && cluster.node(2).is_some());
        cluster.apply(&Fault::kill(MachineId(0))).expect("the machine exists");
        world.sleep(30 * SECOND).await;
        let joiner = cluster.handle(1);
        joiner.with(|archive, _| (archive.restored, archive.block.len())).await.expect("the node is running")
    });
    assert_eq!(outcome, (1, 1 << 20));
}

/// The events have been evicted from all histories, and the donor does not respond before the node stops.
#[test]
fn node_stopped_during_a_transfer_requests_the_missing_events_after_restart() {
    let outcome = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| {
            let mut config = Config::lan();
            config.engine.history = 1 << 20;
            config.donor_timeout = 3600 * SECOND;
            devts::join(place.seeds(), Archive::new(100)).config(config).data("archive")
        });
        for node in [0, 1] {
            cluster.start_and_wait(node, 5 * SECOND).await;
        }
        cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).expect("the machines exist");
        world.sleep(10 * SECOND).await;
        let donor = cluster.handle(0);
        for number in 1..=100 {
            let written = donor.with(move |archive, cx| {
                archive.last = number;
                cx.emit(Write(number, vec![0; 20_000].into()))
            });
            written.await.expect("the node is running").expect("there is capacity");
        }
        let pause = world.sleep(200 * SECOND);
        let blocked = donor.call(move |_, _| Box::pin(pause));
        let stopped = async {
            cluster.apply(&Fault::Heal).expect("healing cannot fail");
            world.sleep(120 * SECOND).await;
            let behind = cluster.handle(1);
            assert!(
                behind.stats().await.expect("the node is running").snapshot.is_some(),
                "the node is waiting for a snapshot"
            );
            behind.stop().await.expect("the node stops gracefully");
        };
        join(blocked, stopped).await.0.expect("the node is running");
        let behind = cluster.joined_after(1, 10 * SECOND).await;
        behind.with(|archive, _| (archive.last, archive.missed)).await.expect("the node is running")
    });
    assert_eq!(outcome, (100, 0));
}

/// A node whose handler takes one second per write.
struct Clerk {
    block: Bytes,
    writes: usize,
    world: World,
}

#[devts::node("clerk")]
impl Node for Clerk {
    #[on]
    async fn write(&mut self, _: Write) {
        self.world.sleep(SECOND).await;
        self.writes += 1;
    }
    #[snapshot]
    fn snapshot(&self) -> Bytes {
        self.block.clone()
    }
    #[restore]
    fn restore(&mut self, block: Bytes) {
        self.block = block;
    }
}

/// Otherwise every further snapshot would let the same amount of events in again.
#[test]
fn events_held_during_a_transfer_count_against_the_budget_until_handled() {
    let outcome = with_world(1, async |world| {
        let clock = world.clone();
        let cluster = SimCluster::new(world, 2, move |place| {
            let len = if place.node() == 0 { 4 << 20 } else { 0 };
            devts::join(place.seeds(), Clerk { block: vec![7; len].into(), writes: 0, world: clock.clone() })
        });
        cluster.start_and_wait(0, SECOND).await;
        cluster.apply(&throttle(1, 2, 500_000)).expect("the machine exists");
        cluster.start_and_wait(1, 2 * SECOND).await;
        let writer = cluster.handle(0);
        for number in 0..20 {
            writer.emit(Write(number, vec![0; 10_000].into())).await.expect("the node is running");
        }
        wait_while(world, SECOND / 10, || cluster.node(1).is_none()).await;
        let joiner = cluster.handle(1);
        let held = async || {
            joiner.stats().await.expect("the node is running").queue("held").expect("the queue exists").held
        };
        world.sleep(SECOND / 2).await;
        assert!(held().await >= 190_000, "{}", held().await);
        world.sleep(30 * SECOND).await;
        (held().await, joiner.with(|clerk, _| clerk.writes).await.expect("the node is running"))
    });
    assert_eq!(outcome, (0, 20));
}
