//! Tests that a large state is persisted after changes that no event has made. Runs in virtual time.

use devts::sim::{Fault, Machine, World};
use devts::{Bytes, Event, Node, NodeHandle};
use devts_fixtures::{SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A hundred entries of this size are a large state.
const LARGE_ENTRY: usize = 20_000;

#[derive(Serialize, Deserialize, Event)]
#[event("registry.register", reply = usize)]
struct Register(Bytes);

#[derive(Serialize, Deserialize, Event)]
#[event("registry.count", reply = usize)]
struct Count;

macro_rules! registry {
    ($node:ident, #[$snapshot:meta]) => {
        #[derive(Default)]
        struct $node(Vec<Bytes>);

        #[devts::node("registry")]
        impl Node for $node {
            #[on]
            fn register(&mut self, Register(entry): Register) -> usize {
                self.0.push(entry);
                self.0.len()
            }
            #[on]
            fn count(&mut self, _: Count) -> usize {
                self.0.len()
            }
            #[$snapshot]
            fn snapshot(&self) -> Vec<Bytes> {
                self.0.clone()
            }
            #[restore]
            fn restore(&mut self, entries: Vec<Bytes>) {
                self.0 = entries;
            }
        }
    };
}

registry!(InTurn, #[snapshot]);
registry!(InBackground, #[snapshot(in_background)]);

async fn start<N: Node + Default>(machine: &Machine) -> NodeHandle<N> {
    let builder = devts::join("n1:4000", N::default()).runtime(machine.start());
    builder.bind(4000).expect(1).data("registry").await.unwrap()
}

async fn register<N: Node>(node: &NodeHandle<N>, numbers: Range<usize>) {
    for number in numbers {
        let entry = Bytes::from(vec![7; LARGE_ENTRY]);
        assert_eq!(node.request(node.id(), Register(entry)).await.unwrap(), number + 1);
    }
}

/// The state becomes large in the first round, and is large from the start in the others.
async fn survives_kills<N: Node + Default>(world: &World) {
    let machine = world.machine("n1");
    let mut node = start::<N>(&machine).await;
    for first in [0, 100, 200] {
        register(&node, first..first + 50).await;
        world.sleep(first as u32 * SECOND).await;
        register(&node, first + 50..first + 100).await;
        world.sleep(200 * SECOND).await;
        world.apply(&Fault::kill(machine.id())).unwrap();
        node = start::<N>(&machine).await;
        assert_eq!(node.request(node.id(), Count).await.unwrap(), first + 100);
    }
}

#[test]
fn large_state_that_requests_have_changed_survives_a_kill() {
    with_world(1, survives_kills::<InTurn>);
}

#[test]
fn large_state_that_is_encoded_in_the_background_survives_a_kill() {
    with_world(1, survives_kills::<InBackground>);
}

#[test]
fn large_state_is_written_rarely_under_load_and_never_for_reads() {
    with_world(1, async |world| {
        let machine = world.machine("n1");
        let node = start::<InTurn>(&machine).await;
        let syncs = || machine.disk().counts().syncs;
        register(&node, 0..100).await;
        world.sleep(130 * SECOND).await;

        let before = syncs();
        for _ in 0..300 {
            node.request(node.id(), Count).await.unwrap();
            world.sleep(SECOND).await;
        }
        assert_eq!(syncs(), before);

        register(&node, 100..101).await;
        world.sleep(130 * SECOND).await;
        let per_checkpoint = syncs() - before;
        for number in 101..401 {
            node.request(node.id(), Register(Bytes::from_static(b""))).await.unwrap();
            assert_eq!(node.request(node.id(), Count).await.unwrap(), number + 1);
            world.sleep(SECOND).await;
        }
        let checkpoints = (syncs() - before) / per_checkpoint - 1;
        assert!((4..=5).contains(&checkpoints), "{checkpoints} checkpoints in five minutes");
    });
}

#[test]
fn large_state_whose_reads_cannot_be_told_from_changes_is_written_more_rarely() {
    with_world(1, async |world| {
        let machine = world.machine("n1");
        let node = start::<InBackground>(&machine).await;
        let syncs = || machine.disk().counts().syncs;
        register(&node, 0..300).await;
        world.sleep(600 * SECOND).await;

        let before = syncs();
        node.request(node.id(), Count).await.unwrap();
        world.sleep(600 * SECOND).await;
        let per_checkpoint = syncs() - before;
        for _ in 0..60 {
            node.request(node.id(), Count).await.unwrap();
            world.sleep(10 * SECOND).await;
        }
        let checkpoints = (syncs() - before) / per_checkpoint - 1;
        assert!((3..=4).contains(&checkpoints), "{checkpoints} checkpoints in ten minutes");
    });
}
