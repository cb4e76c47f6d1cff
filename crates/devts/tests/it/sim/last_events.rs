//! Tests that a member's last events are delivered before the notification that it has failed or left.

use devts::membership::PeerEvent;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Config, Context, Event, Node};
use devts_fixtures::{Operate, SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("test.seen")]
struct Seen(u64);

/// Records each event's number, and a 0 for each member that fails or leaves.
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

/// The second node cannot reach the third, and receives its events through the first over a slow link. The
/// third node then dies, and in some cases restarts immediately.
#[test]
fn last_events_of_a_dead_member_precede_its_failure_notification() {
    for (seed, restarts) in (1..=6).zip([false, true].into_iter().cycle()) {
        let world = World::new(seed);
        let cluster = SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Log::default()));
        let [first, second, third] = [0, 1, 2].map(MachineId);
        let faults =
            [Fault::partition(second, third), Fault::slow(first, second, Duration::from_millis(20 * seed))];
        faults.iter().for_each(|fault| cluster.apply(fault).expect("the machines exist"));
        let log = world.block_on(async {
            cluster.start_in_turn(0..3, 2 * SECOND).await;
            world.sleep(10 * SECOND).await;
            let emitter = cluster.handle(2);
            for number in 1..=9 {
                emitter.emit(Seen(number)).await.expect("there is capacity");
            }
            world.sleep(Duration::from_millis(3)).await;
            cluster.apply(&Fault::kill(third)).expect("the node is running");
            if restarts {
                cluster.apply(&Fault::start(third)).expect("the node is down");
            }
            world.sleep(20 * SECOND).await;
            cluster
                .node(1)
                .expect("the node is running")
                .with(|log, _| log.0.clone())
                .await
                .expect("the node is running")
        });
        assert_eq!(log.expect("the simulation finishes"), [1, 2, 3, 4, 5, 6, 7, 8, 9, 0], "seed {seed}");
    }
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.set")]
struct Set(u64, Bytes);

/// A persistent node, whose events are written to disk before they are sent.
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

/// Records the numbers, sleeping for the given time after each.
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

/// Lets the writer emit faster than the reader can handle, and kills it. After `downtime`, the next
/// incarnation sends the backlog from its disk while it emits new numbers.
///
/// Returns all numbers that the reader received, and its response to a `Last` request from the new
/// incarnation, unless that request timed out.
fn read_across_a_restart(
    downtime: Duration,
    handler_time: Duration,
    budget: usize,
) -> (Vec<u64>, Option<u64>) {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 1, |_| devts::join("reader:4000", Writer).data("writer"));
        let mut config = Config::lan();
        config.engine.receive_window = 1 << 20; // much smaller than the backlog
        config.engine.receive_budget = budget;
        let machine = world.machine("reader");
        let address = format!("{}:4000", machine.ip());
        let reader = devts::join((), Reader(Vec::new(), handler_time)).config(config);
        let reader = reader.runtime(machine).bind(address).await.expect("the reader founds a cluster");
        for (numbers, dies) in [(1..=2000, true), (2001..=3500, false)] {
            let writer = cluster.joined_after(0, SECOND).await;
            for number in numbers {
                writer.emit(Set(number, vec![0; 4000].into())).await.expect("there is capacity");
            }
            if dies {
                world.sleep(SECOND / 10).await;
                cluster.apply(&Fault::kill(MachineId(0))).expect("the node is running");
                world.sleep(downtime).await;
            }
        }
        let writer = cluster.handle(0);
        let last = writer.request(reader.id(), Last).timeout(10 * SECOND).await.ok();
        world.sleep(4000 * handler_time + 20 * SECOND).await;
        (reader.with(|reader, _| reader.0.clone()).await.expect("the node is running"), last)
    })
}

#[test]
#[ignore = "slow"]
fn persisted_backlog_is_delivered_before_events_of_the_next_incarnation() {
    for (downtime, handler_time) in [(0, 10), (1, 10), (1, 200)] {
        let (numbers, _) =
            read_across_a_restart(downtime * SECOND, Duration::from_millis(handler_time), 256 << 20);
        let first = numbers.iter().zip(1..).find(|(number, expected)| **number != *expected);
        assert_eq!(
            (numbers.len(), first),
            (3500, None),
            "after {downtime} s, with turns of {handler_time} ms"
        );
    }
}

/// The new events fill the receive window, so the backlog can only arrive after they are handled.
#[test]
fn waiting_for_a_persisted_backlog_does_not_deadlock() {
    let (mut numbers, _) = read_across_a_restart(SECOND, Duration::from_millis(10), 2 << 20);
    numbers.sort_unstable();
    assert!(numbers.iter().copied().eq(1..=3500), "{} of 3500", numbers.len());
}

#[test]
#[ignore = "slow"]
fn requests_do_not_wait_for_a_persisted_backlog() {
    let (_, last) = read_across_a_restart(30 * SECOND, Duration::from_millis(100), 256 << 20);
    assert!(last.is_some_and(|last| last < 2000), "{last:?}");
}
