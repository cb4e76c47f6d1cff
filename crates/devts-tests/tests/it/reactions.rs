//! Handlers that react to an event with a change and another event. After a crash each change is there once. In virtual time.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Context, Event, Node, NodeHandle, Result};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// An order, which the shop handles in so many milliseconds.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.placed")]
struct Placed(u64);

#[derive(Serialize, Deserialize, Event)]
#[event("shop.taken")]
struct Taken;

#[derive(Serialize, Deserialize, Event)]
#[event("shop.take", reply = ())]
struct Take;

/// The shop answers with an event, and waits for its acknowledgement.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.asked")]
struct Asked;

/// Handling takes a millisecond. So many steps follow, each of which the node sends to itself.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.step")]
struct Step(u64);

/// The shop also handles the event with which it answers.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.ordered")]
struct Ordered;

/// Its handler panics in the first minute.
#[derive(Serialize, Deserialize, Event)]
#[event("shop.broken")]
struct Broken;

/// Counts what was taken. No other node has its state.
struct Shop {
    taken: u64,
    /// Make the state as long as a test needs it.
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

/// Counts the same events, and never ends.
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

/// Starts the shop, after its process was killed if it runs.
async fn restart(cluster: &SimCluster<Shop>) -> NodeHandle<Shop> {
    if cluster.node(0).is_some() {
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
    }
    cluster.start(0).unwrap();
    cluster.world().sleep(5 * SECOND).await;
    cluster.node(0).expect("it has started")
}

async fn counts(shop: &NodeHandle<Shop>, audit: &NodeHandle<Audit>) -> [u64; 2] {
    [shop.with(|shop, _| shop.taken).await.unwrap(), audit.with(|audit, _| audit.0).await.unwrap()]
}

#[test]
fn a_change_is_repeated_once_whatever_turn_has_made_it() {
    let world = World::new(1);
    let cluster = shop(&world);
    let ended = world.block_on(async {
        let audit = audit(&world).await;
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
    ended.unwrap();
}

#[test]
fn a_node_that_was_killed_in_a_reaction_has_what_the_others_have() {
    for seed in crate::common::seeds() {
        let world = World::new(seed);
        let cluster = shop(&world);
        let ended = world.block_on(async {
            let audit = audit(&world).await;
            for round in 1..=4 {
                let shop = restart(&cluster).await;
                let [taken, known] = counts(&shop, &audit).await;
                assert_eq!(taken, known, "random seed {seed}, round {round}");
                assert!(taken >= (round - 1) * 20, "random seed {seed}, round {round}: {taken}");
                for _ in 0..20 {
                    audit.emit(Placed(world.random() % 50)).await.unwrap();
                }
                let (clock, taking) = (world.clone(), shop.clone());
                world.spawn(async move {
                    while taking.request(taking.id(), Take).await.is_ok() {
                        clock.sleep(Duration::from_millis(7)).await;
                    }
                });
                world.sleep(Duration::from_millis(world.random() % 600)).await;
            }
        });
        ended.unwrap();
    }
}

#[test]
fn a_change_before_a_panic_is_there_once() {
    is_there_once(Placed(0));
    is_there_once(Ordered);
}

/// The event and one that breaks the shop arrive together. Each process gets the second one again, and panics.
fn is_there_once(event: impl Event) {
    let world = World::new(1);
    let cluster = shop(&world);
    let ended = world.block_on(async {
        let audit = audit(&world).await;
        restart(&cluster).await;
        audit.emit(event).await.map_err(|_| "it is refused").unwrap();
        audit.emit(Broken).await.unwrap();
        for _ in 0..4 {
            world.sleep(5 * SECOND).await;
            assert!(cluster.node(0).is_none(), "it has panicked");
            assert_eq!(audit.with(|audit, _| audit.0).await.unwrap(), 1);
            cluster.start(0).unwrap();
        }
        world.sleep(60 * SECOND).await;
        assert_eq!(counts(&restart(&cluster).await, &audit).await, [1, 1]);
    });
    ended.unwrap();
}

/// The disk lacks some of the events after which this node has reacted to another one.
#[test]
fn a_node_that_was_killed_after_its_disk_was_full_has_what_the_others_have() {
    let world = World::new(1);
    let cluster = shop(&world);
    let ended = world.block_on(async {
        let audit = audit(&world).await;
        let shop = restart(&cluster).await;
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        shop.with(|shop, _| shop.receipts = vec![7; 8 << 20]).await.unwrap();
        disk.set_full(true);
        shop.with(|shop, cx| shop.take(cx)).await.unwrap().expect("there is a reserve for what was accepted");
        world.sleep(2 * SECOND).await;
        for _ in 0..3 {
            audit.emit(Placed(1)).await.unwrap();
        }
        world.sleep(SECOND).await;
        assert_eq!(counts(&shop, &audit).await, [1, 1], "the disk has no room for reactions");
        disk.set_full(false);
        disk.set_capacity(Some(disk.used() + (6 << 20))); // enough for the reserve and for events, not for the state
        world.sleep(3 * SECOND).await;
        audit.emit(Placed(1)).await.unwrap();
        world.sleep(SECOND).await;
        assert_eq!(counts(&shop, &audit).await, [2, 2]);
        // The next process gets the four events again, and reacts to each. The one after it finds the last of them twice on the disk.
        for process in 2..=3 {
            let shop = restart(&cluster).await;
            assert_eq!(counts(&shop, &audit).await, [6, 6], "process {process}");
        }
    });
    ended.unwrap();
}

#[test]
fn a_stop_runs_what_queued_handlers_send_to_their_own_node() {
    let world = World::new(1);
    let cluster = shop(&world);
    let ended = world.block_on(async {
        let audit = audit(&world).await;
        let shop = restart(&cluster).await;
        for _ in 0..100 {
            audit.emit(Step(3)).await.unwrap();
        }
        world.sleep(Duration::from_millis(50)).await;
        shop.stop().await.unwrap();
        let shop = restart(&cluster).await;
        assert_eq!(counts(&shop, &audit).await, [400, 0]);
    });
    ended.unwrap();
}
