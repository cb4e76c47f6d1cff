//! The order of a member's last events and the news of its end.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Config, Context, Event, Node, PeerEvent};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Event)]
#[event("test.seen")]
struct Seen(u64);

/// Lists the events, and 0 for each member that has ended.
#[derive(Default)]
struct Log(Vec<u64>);

#[devts::node("log")]
impl Node for Log {
    #[on]
    fn seen(&mut self, Seen(number): Seen) {
        self.0.push(number);
    }
    async fn peer(&mut self, event: PeerEvent, _: &mut Context<Self>) {
        if let PeerEvent::Failed(_) | PeerEvent::Left(_) = event {
            self.0.push(0);
        }
    }
}

/// The second node cannot reach the third, and gets its events through the first, over a slow link. The third one dies, and is perhaps started
/// again at once.
#[test]
fn the_last_events_of_a_dead_member_precede_the_news_of_its_end() {
    for (seed, restarts) in (1..=6).zip([false, true].into_iter().cycle()) {
        let world = World::new(seed);
        let cluster = SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Log::default()));
        let [first, second, third] = [0, 1, 2].map(MachineId);
        let faults =
            [Fault::partition(second, third), Fault::slow(first, second, Duration::from_millis(20 * seed))];
        faults.iter().for_each(|fault| cluster.apply(fault).expect("there are three machines"));
        let log = world.block_on(async {
            for node in 0..3 {
                cluster.start(node).expect("it is one of the machines");
                world.sleep(2 * SECOND).await;
            }
            world.sleep(10 * SECOND).await;
            let emitter = cluster.node(2).expect("it runs");
            for number in 1..=9 {
                emitter.emit(Seen(number)).await.expect("there is room");
            }
            world.sleep(Duration::from_millis(3)).await;
            cluster.apply(&Fault::kill(third)).expect("it runs");
            if restarts {
                cluster.apply(&Fault::start(third)).expect("it is down");
            }
            world.sleep(20 * SECOND).await;
            cluster.node(1).expect("it runs").with(|log, _| log.0.clone()).await.expect("it runs")
        });
        assert_eq!(log.expect("it ends"), [1, 2, 3, 4, 5, 6, 7, 8, 9, 0], "seed {seed}");
    }
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.set")]
struct Set(u64, Bytes);

/// Emits numbers, which are on its disk before anybody gets them.
struct Writer;

#[devts::node("writer")]
impl Node for Writer {
    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }
    #[restore]
    fn restore(&mut self, _: u8) {}
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.last", reply = u64)]
struct Last;

/// Lists the numbers, and takes some time for each.
struct Reader(Vec<u64>, Duration);

#[devts::node("reader")]
impl Node for Reader {
    #[on]
    async fn set(&mut self, Set(number, _): Set, cx: &mut Context<Self>) {
        self.0.push(number);
        cx.handle().sleep(self.1).await;
    }
    #[on]
    fn last(&mut self, _: Last) -> u64 {
        self.0.last().copied().unwrap_or(0)
    }
}

/// The writer emits faster than the reader handles, and is killed. A later process of it sends the rest from its disk, and emits further
/// numbers at the same time. The numbers that the reader gets, and the last of them when it answered that process, if it did.
fn read_across_a_restart(pause: Duration, takes: Duration, budget: usize) -> (Vec<u64>, Option<u64>) {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join("reader:4000", Writer).data("writer"));
    let mut config = Config::lan();
    config.engine.receive_window = 1 << 20; // much less than the rest
    config.engine.receive_budget = budget;
    let numbers = world.block_on(async {
        let machine = world.machine("reader");
        let address = format!("{}:4000", machine.ip());
        let reader = devts::join((), Reader(Vec::new(), takes)).config(config);
        let reader = reader.runtime(machine).bind(address).await.expect("it founds a cluster");
        for (numbers, dies) in [(1..=2000, true), (2001..=3500, false)] {
            cluster.start(0).expect("it is down");
            world.sleep(SECOND).await;
            let writer = cluster.node(0).expect("it runs");
            for number in numbers {
                writer.emit(Set(number, vec![0; 4000].into())).await.expect("there is room");
            }
            if dies {
                world.sleep(SECOND / 10).await;
                cluster.apply(&Fault::kill(MachineId(0))).expect("it runs");
                world.sleep(pause).await;
            }
        }
        let writer = cluster.node(0).expect("it runs");
        let last = writer.request(reader.id(), Last).timeout(10 * SECOND).await.ok();
        world.sleep(4000 * takes + 20 * SECOND).await;
        (reader.with(|reader, _| reader.0.clone()).await.expect("it runs"), last)
    });
    numbers.expect("it ends")
}

#[test]
fn the_events_on_a_disk_precede_those_of_the_process_that_reads_it() {
    for (pause, takes) in [(0, 10), (1, 10), (1, 200)] {
        let (numbers, _) = read_across_a_restart(pause * SECOND, Duration::from_millis(takes), 256 << 20);
        let first = numbers.iter().zip(1..).find(|(number, expected)| **number != *expected);
        assert_eq!((numbers.len(), first), (3500, None), "after {pause} s, with turns of {takes} ms");
    }
}

/// The new events fill the window, so the earlier ones can arrive only after them.
#[test]
fn the_wait_for_the_events_on_a_disk_ends() {
    let (mut numbers, _) = read_across_a_restart(SECOND, Duration::from_millis(10), 2 << 20);
    numbers.sort_unstable();
    assert!(numbers.iter().copied().eq(1..=3500), "{} of 3500", numbers.len());
}

#[test]
fn requests_do_not_wait_for_the_events_on_a_disk() {
    let (_, last) = read_across_a_restart(30 * SECOND, Duration::from_millis(100), 256 << 20);
    assert!(last.is_some_and(|last| last < 2000), "{last:?}");
}
