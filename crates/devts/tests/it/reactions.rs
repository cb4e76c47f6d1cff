//! Tests handlers that react to an event by changing their state and emitting another event. After a crash,
//! each change must be applied exactly once. Runs in virtual time.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Context, Event, Node, NodeHandle, Result};
use devts_fixtures::{Operate, SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An order whose handler takes the given number of milliseconds.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.placed")]
struct Placed(u64);

#[derive(Serialize, Deserialize, Event)]
#[event("shop.taken")]
struct Taken;

#[derive(Serialize, Deserialize, Event)]
#[event("shop.take", reply = ())]
struct Take;

/// Makes the shop send an event back and wait for its delivery.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.asked")]
struct Asked;

/// An event whose handler takes a millisecond and sends the node the given number of further steps.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.step")]
struct Step(u64);

/// Makes the shop emit a `Taken` that it also handles itself.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.ordered")]
struct Ordered;

/// An event whose handler panics during the first minute of the simulation.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.broken")]
struct Broken;

/// Counts the items taken. It is the only node of its kind, so it can only recover from its own disk.
struct Shop {
    taken: u64,
    /// Padding that gives the state the size that a test needs.
    receipts: Vec<u8>,
    world: World,
}

#[devts::node("shop")]
impl Node for Shop {
    #[on]
    async fn placed(&mut self, Placed(millis): Placed, cx: &mut Context<Self>) -> Result {
        self.take(cx)?;
        if millis > 0 {
            self.world.sleep(Duration::from_millis(millis)).await;
        }
        Ok(())
    }
    #[on]
    async fn asked(&mut self, _: Asked, cx: &mut Context<Self>) -> Result {
        cx.handle().send(cx.from(), Taken).delivered().await?;
        self.taken += 1;
        Ok(())
    }
    #[on]
    async fn step(&mut self, Step(more): Step, cx: &mut Context<Self>) -> Result {
        self.world.sleep(Duration::from_millis(1)).await;
        self.taken += 1;
        if more > 0 {
            cx.send(cx.id(), Step(more - 1))?;
        }
        Ok(())
    }
    #[on]
    async fn ordered(&mut self, _: Ordered, cx: &mut Context<Self>) -> Result {
        Ok(cx.handle().emit(Taken).include_self().await?)
    }
    #[on]
    fn broken(&mut self, _: Broken) {
        assert!(self.world.now() > 60 * SECOND, "planned");
    }
    #[on]
    fn taken(&mut self, _: Taken) {
        self.taken += 1;
    }
    #[on]
    fn take_one(&mut self, _: Take, cx: &mut Context<Self>) -> Result {
        self.take(cx)
    }
    #[snapshot]
    fn snapshot(&self) -> (u64, Vec<u8>) {
        (self.taken, self.receipts.clone())
    }
    #[restore]
    fn restore(&mut self, (taken, receipts): (u64, Vec<u8>)) {
        (self.taken, self.receipts) = (taken, receipts);
    }
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        cx.set_event_sourced();
        Ok(())
    }
}

impl Shop {
    fn take(&mut self, cx: &mut Context<Self>) -> Result {
        cx.emit(Taken)?;
        self.taken += 1;
        Ok(())
    }
}

/// Counts the same events as the shop, and never restarts.
#[derive(Default)]
struct Audit(u64);

#[devts::node("audit")]
impl Node for Audit {
    #[on]
    fn taken(&mut self, _: Taken) {
        self.0 += 1;
    }
}

async fn audit(world: &World) -> NodeHandle<Audit> {
    let machine = world.machine("audit");
    let address = format!("{}:4000", machine.ip());
    devts::join((), Audit::default()).runtime(machine).bind(address).await.unwrap()
}

fn shop(world: &World) -> SimCluster<Shop> {
    let clock = world.clone();
    SimCluster::new(world, 1, move |_| {
        devts::join("audit:4000", Shop { taken: 0, receipts: Vec::new(), world: clock.clone() })
            .must_join()
            .data("shop")
    })
}

/// Starts the shop, killing it first if it is running.
async fn restart(cluster: &SimCluster<Shop>) -> NodeHandle<Shop> {
    if cluster.node(0).is_some() {
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
    }
    cluster.joined_after(0, 5 * SECOND).await
}

async fn counts(shop: &NodeHandle<Shop>, audit: &NodeHandle<Audit>) -> [u64; 2] {
    [shop.with(|shop, _| shop.taken).await.unwrap(), audit.with(|audit, _| audit.0).await.unwrap()]
}

#[test]
fn changes_from_every_type_of_turn_are_recovered_exactly_once() {
    with_world(1, async |world| {
        let cluster = shop(world);
        let audit = audit(world).await;
        let mut shop = restart(&cluster).await;
        for round in 1..=3 {
            for _ in 0..10 {
                audit.emit(Placed(0)).await.unwrap();
                audit.emit(Placed(1)).await.unwrap();
                audit.emit(Asked).await.unwrap();
                shop.emit(Placed(0)).include_self().await.unwrap();
                shop.emit(Placed(1)).include_self().await.unwrap();
                shop.request(shop.id(), Take).await.unwrap();
                shop.with(|shop, cx| shop.take(cx)).await.unwrap().unwrap();
            }
            world.sleep(SECOND).await;
            assert_eq!(counts(&shop, &audit).await, [round * 70; 2]);
            shop = restart(&cluster).await;
            assert_eq!(counts(&shop, &audit).await, [round * 70; 2], "after the crash");
        }
    });
}

#[test]
fn node_killed_during_a_reaction_recovers_consistently_with_its_peers() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster = shop(world);
            let audit = audit(world).await;
            for round in 1..=4 {
                let shop = restart(&cluster).await;
                let [taken, known] = counts(&shop, &audit).await;
                assert_eq!(taken, known, "random seed {seed}, round {round}");
                assert!(taken >= (round - 1) * 20, "random seed {seed}, round {round}: {taken}");
                for _ in 0..20 {
                    audit.emit(Placed(world.random() % 50)).await.unwrap();
                }
                let clock = world.clone();
                let taking = shop.clone();
                world.spawn(async move {
                    while taking.request(taking.id(), Take).await.is_ok() {
                        clock.sleep(Duration::from_millis(7)).await;
                    }
                });
                world.sleep(Duration::from_millis(world.random() % 600)).await;
            }
        });
    }
}

#[test]
fn node_that_has_stored_no_event_recovers_those_since_its_first_join() {
    for earlier_events in [0, 5] {
        with_world(1, async |world| {
            let cluster = shop(world);
            let audit = audit(world).await;
            for _ in 0..earlier_events {
                audit.emit(Placed(0)).await.unwrap();
            }
            world.sleep(SECOND).await;
            restart(&cluster).await;
            cluster.apply(&Fault::kill(MachineId(0))).unwrap();
            world.sleep(SECOND).await;
            for _ in 0..3 {
                audit.emit(Placed(0)).await.unwrap();
            }
            let shop = restart(&cluster).await;
            assert_eq!(counts(&shop, &audit).await, [3, 3], "with {earlier_events} earlier events");
        });
    }
}

#[test]
fn change_before_a_panic_is_applied_exactly_once() {
    assert_applied_once(Placed(0));
    assert_applied_once(Ordered);
}

/// Delivers `event` together with one that makes the shop panic. Every restart receives the second event
/// again and panics again, but must not repeat the reaction to `event`.
fn assert_applied_once(event: impl Event) {
    with_world(1, async |world| {
        let cluster = shop(world);
        let audit = audit(world).await;
        restart(&cluster).await;
        audit.emit(event).await.map_err(|_| "emit failed").unwrap();
        audit.emit(Broken).await.unwrap();
        for _ in 0..4 {
            world.sleep(5 * SECOND).await;
            assert!(cluster.node(0).is_none(), "the shop should have panicked");
            assert_eq!(audit.with(|audit, _| audit.0).await.unwrap(), 1);
            cluster.start(0).unwrap();
        }
        world.sleep(60 * SECOND).await;
        assert_eq!(counts(&restart(&cluster).await, &audit).await, [1, 1]);
    });
}

/// The log is missing some events, which arrived while the disk was full, but contains a later reaction.
#[test]
fn node_killed_after_a_full_disk_recovers_consistently_with_its_peers() {
    with_world(1, async |world| {
        let cluster = shop(world);
        let audit = audit(world).await;
        let shop = restart(&cluster).await;
        let disk = cluster.machine(0).expect("the machine exists").disk();
        shop.with(|shop, _| shop.receipts = vec![7; 8 << 20]).await.unwrap();
        disk.set_full(true);
        shop.with(|shop, cx| shop.take(cx)).await.unwrap().expect("the reserve covers accepted events");
        world.sleep(2 * SECOND).await;
        for _ in 0..3 {
            audit.emit(Placed(1)).await.unwrap();
        }
        world.sleep(SECOND).await;
        assert_eq!(counts(&shop, &audit).await, [1, 1], "reactions fail while the disk is full");
        disk.set_full(false);
        disk.set_capacity(Some(disk.used() + (6 << 20))); // fits the reserve and events, but no checkpoint
        world.sleep(3 * SECOND).await;
        audit.emit(Placed(1)).await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!(counts(&shop, &audit).await, [2, 2]);
        // The next process receives the four events again and reacts to each. The process after that finds
        // the last event twice in the log.
        for process in 2..=3 {
            let shop = restart(&cluster).await;
            assert_eq!(counts(&shop, &audit).await, [6, 6], "process {process}");
        }
    });
}

#[test]
fn stop_also_runs_messages_that_queued_handlers_send_to_self() {
    with_world(1, async |world| {
        let cluster = shop(world);
        let audit = audit(world).await;
        let shop = restart(&cluster).await;
        for _ in 0..100 {
            audit.emit(Step(3)).await.unwrap();
        }
        world.sleep(Duration::from_millis(50)).await;
        shop.stop().await.unwrap();
        let shop = restart(&cluster).await;
        assert_eq!(counts(&shop, &audit).await, [400, 0]);
    });
}
