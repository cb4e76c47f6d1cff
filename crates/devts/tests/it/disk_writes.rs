//! Tests write amplification: a node writes roughly as much as has changed, yet persists every acknowledged
//! change. Runs in virtual time.

use devts::sim::{Fault, Machine};
use devts::{Context, Event, Node, NodeHandle, Result};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::{SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

#[derive(Serialize, Deserialize, Event)]
#[event("house.temperature")]
struct Temperature(u32);

#[derive(Serialize, Deserialize, Event)]
#[event("house.last", reply = u32)]
struct Last;

/// Changes the state without an event.
#[derive(Serialize, Deserialize, Event)]
#[event("house.name", reply = ())]
struct Name(String);

/// Makes the handler emit a `Temperature` and apply it to its own state.
#[derive(Serialize, Deserialize, Event)]
#[event("house.correct", reply = ())]
struct Correct(u32);

/// A node whose state is much larger than one event.
struct House {
    name: String,
    all: VecDeque<u32>,
}

#[devts::node("house")]
impl Node for House {
    #[on]
    fn temperature(&mut self, Temperature(value): Temperature) {
        self.all.pop_front();
        self.all.push_back(value);
    }
    #[on]
    fn last(&mut self, _: Last) -> u32 {
        self.all[self.all.len() - 1]
    }
    #[on]
    fn name(&mut self, Name(name): Name) {
        self.name = name;
    }
    #[on]
    fn correct(&mut self, Correct(value): Correct, cx: &mut Context<Self>) -> Result<()> {
        cx.emit(Temperature(value))?;
        self.temperature(Temperature(value));
        Ok(())
    }
    #[snapshot]
    fn snapshot(&self) -> (String, VecDeque<u32>) {
        (self.name.clone(), self.all.clone())
    }
    #[restore]
    fn restore(&mut self, (name, all): (String, VecDeque<u32>)) {
        (self.name, self.all) = (name, all);
    }
}

/// The size of the state in bytes.
const STATE: u64 = 100_000;

async fn house(machine: &Machine) -> NodeHandle<House> {
    let house = House { name: String::new(), all: vec![1 << 28; STATE as usize / 5].into() };
    devts::join("porch:4000", house).runtime(machine.clone()).bind(4000).data("house").await.unwrap()
}

/// Returns the number of bytes that the house writes in five minutes. Every two seconds it receives an event
/// and `turn` runs.
fn written(turn: impl AsyncFn(&NodeHandle<House>, &NodeHandle<Quiet>, u32)) -> u64 {
    with_world(1, async |world| {
        let [house, porch] = ["house", "porch"].map(|name| world.machine(name));
        let node = self::house(&house).await;
        let porch = devts::join("house:4000", Quiet).runtime(porch).bind(4000).must_join().await.unwrap();
        world.sleep(5 * SECOND).await; // wait for the initial checkpoint
        // No checkpoint truncates the log during this test, so the growth in disk usage equals the bytes
        // written.
        let before = house.disk().used();
        for value in 0..150 {
            porch.emit(Temperature(value)).await.unwrap();
            world.sleep(SECOND / 2).await;
            turn(&node, &porch, value).await;
            world.sleep(3 * SECOND / 2).await;
        }
        house.disk().used() - before
    })
}

#[test]
#[ignore = "slow"]
fn read_only_turns_write_nothing() {
    let events = written(async |_, _, _| ());
    assert!(events < 50_000, "{events} B for the events alone");
    let with_reads = written(async |house, porch, value| {
        assert_eq!(porch.request(house.id(), Last).await.unwrap(), value);
        assert_eq!(house.with(|house, _| house.all.len()).await.unwrap() as u64, STATE / 5);
    });
    assert!(with_reads < events + 100, "{with_reads} B, with the names of the requests");
}

#[test]
#[ignore = "slow"]
fn turns_that_emit_their_change_rarely_write_the_full_state() {
    let written = written(async |house, porch, value| {
        porch.request(house.id(), Correct(value)).await.unwrap();
    });
    assert!(written < 15 * STATE, "{written} B for 150 changes");
}

/// This must also hold if the change is directly surrounded by events, read-only turns and turns that emit.
#[test]
fn direct_changes_between_events_are_persisted_promptly() {
    with_world(1, async |world| {
        let [machine, porch] = ["house", "porch"].map(|name| world.machine(name));
        let mut node = house(&machine).await;
        let porch = devts::join("house:4000", Quiet).runtime(porch).bind(4000).must_join().await.unwrap();
        world.sleep(5 * SECOND).await;
        for round in 0..8 {
            let name = format!("round {round}");
            let turns = async |number: u32| {
                porch.emit(Temperature(number)).await.unwrap();
                porch.request(node.id(), Last).await.unwrap();
                if round % 2 == 0 {
                    porch.request(node.id(), Correct(number)).await.unwrap();
                }
            };
            turns(1).await;
            if round < 4 {
                porch.request(node.id(), Name(name.clone())).await.unwrap();
            } else {
                let name = name.clone();
                node.with(|house, _| house.name = name).await.unwrap();
            }
            turns(2).await;
            world.sleep(2 * SECOND).await;
            world.apply(&Fault::kill(machine.id())).unwrap();
            node = house(&machine.start()).await;
            assert_eq!(node.with(|house, _| house.name.clone()).await.unwrap(), name);
            world.sleep(5 * SECOND).await;
        }
    });
}

/// The next event makes the node compare its state, before the rate limit permits another write.
#[test]
fn direct_change_in_a_turn_that_emits_is_persisted_without_further_calls() {
    with_world(1, async |world| {
        let [machine, porch] = ["house", "porch"].map(|name| world.machine(name));
        let node = house(&machine).await;
        let porch = devts::join("house:4000", Quiet).runtime(porch).bind(4000).must_join().await.unwrap();
        world.sleep(5 * SECOND).await;
        let rename = |house: &mut House, cx: &mut Context<House>| {
            house.name = "renamed".into();
            house.correct(Correct(1), cx)
        };
        node.with(rename).await.unwrap().unwrap();
        porch.emit(Temperature(2)).await.unwrap();
        world.sleep(60 * SECOND).await;
        world.apply(&Fault::kill(machine.id())).unwrap();
        let node = house(&machine.start()).await;
        assert_eq!(node.with(|house, _| house.name.clone()).await.unwrap(), "renamed");
    });
}
