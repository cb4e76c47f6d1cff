//! Tests events that are in flight while a node joins: some are also in its snapshot, and some are evicted
//! before it reads its welcome message.

use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, SimCluster};
use devts::{Config, Context, Event, Node};
use devts_fixtures::{Operate, SECOND, wait_while, with_world};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Starts the first `nodes` nodes, one second apart.
async fn start<N: Node>(cluster: &SimCluster<N>, nodes: usize) {
    cluster.start_in_turn(0..nodes, SECOND).await;
}

fn slow(a: usize, b: usize, millis: u64) -> Fault {
    Fault::slow(MachineId(a), MachineId(b), Duration::from_millis(millis))
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.note")]
struct Note(u64);

/// A node whose state is the list of all notes.
#[derive(Default)]
struct Book(Vec<u64>);

#[devts::node("book")]
impl Node for Book {
    #[on]
    fn note(&mut self, Note(number): Note) {
        self.0.push(number);
    }
    #[snapshot]
    fn snapshot(&self) -> Vec<u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, notes: Vec<u64>) {
        self.0 = notes;
    }
}

/// The second node emits while the third joins through the first, which has slow links to both. The third
/// node receives the earlier events as one batch, of which the first node's snapshot contains only a prefix.
#[test]
fn batch_that_overlaps_the_snapshot_is_applied_only_from_the_first_new_event() {
    let notes = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |place| devts::join(place.seeds(), Book::default()));
        start(&cluster, 2).await;
        for fault in [slow(0, 1, 60), slow(0, 2, 50), slow(1, 2, 5)] {
            cluster.apply(&fault).expect("the machines exist");
        }
        let emitter = cluster.handle(1);
        for number in 0..1000 {
            if number == 200 {
                cluster.start(2).expect("the machines exist");
            }
            emitter.emit(Note(number)).await.expect("the node is running");
            world.sleep(Duration::from_millis(1)).await;
        }
        world.sleep(SECOND).await;
        cluster
            .node(2)
            .expect("the node has joined")
            .with(|book, _| book.0.clone())
            .await
            .expect("the node is running")
    });
    assert_eq!(notes, (0..1000).collect::<Vec<_>>());
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.page")]
struct Page(Vec<u8>);

/// A stateless node that counts received and missed pages.
#[derive(Default)]
struct Reader {
    received: u64,
    missed: u64,
}

#[devts::node("reader")]
impl Node for Reader {
    #[on]
    fn page(&mut self, _: Page) {
        self.received += 1;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last - gap.first + 1;
    }
}

/// Pauses the last of `nodes` while its welcome is in transit. Meanwhile the first node, which has a small
/// history, emits a thousand pages. Returns how many of them the last node gets and misses.
fn pages_after_the_welcome(nodes: usize) -> (u64, u64) {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, nodes, move |place| {
            let mut config = Config::lan();
            config.engine.full_mesh = 2;
            config.engine.slow_after = Duration::from_millis(10);
            if place.node() == 0 {
                config.engine.history = 1 << 20;
            }
            devts::join(place.seeds(), Reader::default()).config(config)
        });
        let joiner = nodes - 1;
        let valid_machine = "the machine exists";
        start(&cluster, joiner).await;
        let emitter = cluster.handle(0);
        cluster.apply(&slow(0, joiner, 40)).expect(valid_machine);
        cluster.start(joiner).expect(valid_machine);
        wait_while(world, Duration::from_millis(1), || emitter.view().len() < nodes).await;
        cluster.apply(&Fault::pause(MachineId(joiner), SECOND)).expect(valid_machine);
        for _ in 0..1000 {
            emitter.emit(Page(vec![0; 4000])).await.expect("the node is running");
        }
        world.sleep(10 * SECOND).await;
        let count = |reader: &mut Reader, _: &mut _| (reader.received, reader.missed);
        cluster.handle(joiner).with(count).await.expect("the node is running")
    })
}

/// In a cluster of two, no other node can resend the evicted events.
#[test]
fn events_lost_before_the_welcome_are_reported() {
    let (received, missed) = pages_after_the_welcome(2);
    assert!(missed > 0, "the pause was too short: no event was evicted");
    assert_eq!(received + missed, 1000, "{received} received");
}

/// The joiner must also request the events from members to which it has no link yet.
#[test]
#[ignore = "slow"]
fn joiner_gets_events_that_its_sponsor_has_evicted() {
    assert_eq!(pages_after_the_welcome(4), (1000, 0), "the other members have all events");
}
