//! Which state a node continues with after it was away, and which events it still gets. In virtual time, with short days.

use crate::common::with_day;
use crate::data::{Booked, Scanned};
use crate::restarts::{SEEDS, next_worker, worker, worker_with};
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Config, Context, Gap, Node, NodeHandle};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Notes each event, so it notices those that come twice. Nobody can merge two of them.
#[derive(Default)]
struct Notes {
    lines: Vec<u64>,
    missed: u64,
}

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.lines.push(line);
    }
    #[on]
    fn scanned(&mut self, Scanned(line, _): Scanned) {
        self.lines.push(line);
    }
    #[snapshot]
    fn snapshot(&self) -> Vec<u64> {
        self.lines.clone()
    }
    #[restore]
    fn restore(&mut self, lines: Vec<u64>) {
        self.lines = lines;
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// It has no state that others could give it.
#[derive(Default)]
struct Reader {
    lines: Vec<u64>,
    missed: u64,
}

#[devts::node("reader")]
impl Node for Reader {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.lines.push(line);
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.missed += gap.last + 1 - gap.first;
    }
}

/// Nodes that forget a life when it has been over for 20 s.
fn config() -> Config {
    with_day(10 * SECOND)
}

async fn start(cluster: &SimCluster<Notes>, node: usize) -> NodeHandle<Notes> {
    cluster.start(node).unwrap();
    cluster.world().sleep(5 * SECOND).await;
    cluster.node(node).expect("it has started")
}

async fn stop(cluster: &SimCluster<Notes>, node: usize) {
    cluster.node(node).expect("it runs").stop().await.unwrap();
}

async fn book(node: &NodeHandle<Notes>, lines: std::ops::Range<u64>) {
    for line in lines {
        node.emit(Booked(line)).include_self().await.unwrap();
    }
}

/// The lines of a node in ascending order, and the number of events that it has missed.
async fn seen(node: &NodeHandle<Notes>) -> (Vec<u64>, u64) {
    let (mut lines, missed) = node.with(|notes, _| (notes.lines.clone(), notes.missed)).await.unwrap();
    lines.sort_unstable();
    (lines, missed)
}

/// All emitters of its events had been forgotten before it stopped, and those of the later ones before it returned.
#[test]
fn a_node_that_shares_no_emitter_with_the_members_gets_the_new_state() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, |place| {
        devts::join(place.seeds(), Notes::default()).config(config()).data("notes")
    });
    let ended = world.block_on(async {
        for node in 0..3 {
            start(&cluster, node).await;
        }
        for lines in [0..1, 1..2] {
            book(&cluster.node(0).expect("it runs"), lines.clone()).await;
            for node in 0..2 {
                stop(&cluster, node).await;
                start(&cluster, node).await;
            }
            world.sleep(120 * SECOND).await;
            if lines.start == 0 {
                stop(&cluster, 2).await;
            }
        }
        assert_eq!(seen(&start(&cluster, 2).await).await, (vec![0, 1], 0));
    });
    ended.unwrap();
}

/// The process whose event it lacks is forgotten. The one whose event it has still runs.
#[test]
fn a_node_that_was_away_gets_the_new_state_although_all_its_emitters_still_run() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, |place| {
        devts::join(place.seeds(), Notes::default()).config(config()).data("notes")
    });
    let ended = world.block_on(async {
        for node in 0..3 {
            start(&cluster, node).await;
        }
        book(&cluster.node(0).expect("it runs"), 0..1).await;
        world.sleep(SECOND).await;
        stop(&cluster, 2).await;
        book(&cluster.node(1).expect("it runs"), 1..2).await;
        stop(&cluster, 1).await;
        start(&cluster, 1).await;
        world.sleep(120 * SECOND).await;
        assert_eq!(seen(&start(&cluster, 2).await).await, (vec![0, 1], 0));
    });
    ended.unwrap();
}

/// All that saw the emitter end have left since. Those that are there know of it from them.
#[test]
fn a_node_that_was_cut_off_hears_of_a_process_whose_end_nobody_saw() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 5, |_| devts::join(SEEDS, Notes::default()));
    let ended = world.block_on(async {
        for node in 0..3 {
            start(&cluster, node).await;
        }
        let cut_off = cluster.node(0).expect("it runs");
        cluster.apply(&Fault::partition(MachineId(0), [1, 2, 3, 4].map(MachineId))).unwrap();
        world.sleep(10 * SECOND).await;
        book(&start(&cluster, 3).await, 0..1).await;
        world.sleep(SECOND).await;
        stop(&cluster, 3).await;
        let last = start(&cluster, 4).await;
        stop(&cluster, 1).await;
        stop(&cluster, 2).await;
        cluster.apply(&Fault::Heal).unwrap();
        world.sleep(120 * SECOND).await;
        assert_eq!([seen(&cut_off).await, seen(&last).await], [(vec![0], 0), (vec![0], 0)]);
    });
    ended.unwrap();
}

/// The process that emitted has been over for a day and a half, or is forgotten. The node may not have noticed that it was away.
#[test]
fn a_running_node_that_was_away_for_days_gets_the_new_state() {
    for (away, is_paused) in [(15, false), (120, false), (15, true), (120, true)] {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 3, |_| devts::join(SEEDS, Notes::default()).config(config()));
        let ended = world.block_on(async {
            let [first, emitter, last] =
                [start(&cluster, 0).await, start(&cluster, 1).await, start(&cluster, 2).await];
            let fault = match is_paused {
                true => Fault::pause(MachineId(2), (5 + away) * SECOND),
                false => Fault::isolate(MachineId(2), 3),
            };
            cluster.apply(&fault).unwrap();
            world.sleep(5 * SECOND).await;
            book(&emitter, 0..1).await;
            stop(&cluster, 1).await;
            world.sleep(away * SECOND).await;
            cluster.heal();
            world.sleep(120 * SECOND).await;
            let all = (vec![0], 0);
            assert_eq!([seen(&first).await, seen(&last).await], [all.clone(), all], "{away} s, {is_paused}");
        });
        ended.unwrap();
    }
}

/// The emitter was forgotten before the node with the state stopped, so only its disk names it.
#[test]
fn a_founder_with_a_new_disk_gets_a_state_that_has_not_changed_for_days() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, |_| {
        devts::join(&SEEDS[..2], Notes::default()).config(config()).data("notes")
    });
    let ended = world.block_on(async {
        book(&start(&cluster, 0).await, 0..5).await;
        stop(&cluster, 0).await;
        start(&cluster, 0).await;
        world.sleep(120 * SECOND).await;
        stop(&cluster, 0).await;
        let founder = start(&cluster, 1).await;
        let first = start(&cluster, 0).await;
        world.sleep(60 * SECOND).await;
        let all = ((0..5).collect(), 0);
        assert_eq!([seen(&first).await, seen(&founder).await], [all.clone(), all]);
    });
    ended.unwrap();
}

/// Each has the events of processes that the other one has never heard of.
#[test]
fn nodes_that_diverged_for_days_keep_their_states_and_have_gaps() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, |_| {
        let config = with_day(100 * SECOND);
        devts::join(&SEEDS[..2], Notes::default()).config(config).data("notes")
    });
    let ended = world.block_on(async {
        for node in 0..2 {
            start(&cluster, node).await;
        }
        cluster.apply(&Fault::isolate(MachineId(0), 2)).unwrap();
        for (line, node) in (0..).zip([0, 1, 1, 1, 1]) {
            book(&cluster.node(node).expect("it runs"), line..line + 1).await;
            stop(&cluster, node).await;
            start(&cluster, node).await;
            world.sleep(30 * SECOND).await;
        }
        world.sleep(300 * SECOND).await;
        cluster.heal();
        world.sleep(300 * SECOND).await;
        let [first, second] = [0, 1].map(|node| cluster.node(node).expect("it runs"));
        assert_eq!([seen(&first).await, seen(&second).await], [(vec![0], 4), (vec![1, 2, 3, 4], 1)]);
    });
    ended.unwrap();
}

/// The members have given its event up, and forgotten the emitter since. Nodes that start later do not hear of that gap.
#[test]
fn a_node_that_returns_after_days_keeps_events_that_the_members_lack() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, |_| {
        devts::join("worker:4000", Notes::default()).config(config()).data("notes")
    });
    let ended = world.block_on(async {
        let worker = worker_with(&world, config()).await;
        book(&start(&cluster, 0).await, 0..1).await;
        stop(&cluster, 0).await;
        assert_eq!(seen(&start(&cluster, 1).await).await, (vec![], 1));
        worker.emit(Booked(1)).await.unwrap();
        world.sleep(120 * SECOND).await;
        stop(&cluster, 1).await;
        assert_eq!(seen(&start(&cluster, 1).await).await, (vec![1], 0));
        assert_eq!(seen(&start(&cluster, 2).await).await, (vec![1], 0));
        stop(&cluster, 1).await;
        assert_eq!(seen(&start(&cluster, 0).await).await, (vec![0], 1));
    });
    ended.unwrap();
}

/// The events before a node's join are no gap, however old they are.
#[test]
fn a_node_without_a_state_that_was_away_for_days_gets_a_gap() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, |_| devts::join(&SEEDS[..2], Notes::default()).config(config()));
    let reader = async |name| {
        let machine = world.machine(name);
        let address = format!("{}:4000", machine.ip());
        devts::join(&SEEDS[..2], Reader::default())
            .config(config())
            .runtime(machine)
            .bind(address)
            .await
            .unwrap()
    };
    let ended = world.block_on(async {
        let [_, emitter] = [start(&cluster, 0).await, start(&cluster, 1).await];
        let early = reader("early").await;
        book(&emitter, 0..2).await;
        world.sleep(SECOND).await;
        cluster.apply(&Fault::isolate(MachineId(2), 3)).unwrap();
        world.sleep(5 * SECOND).await;
        book(&emitter, 2..5).await;
        stop(&cluster, 1).await;
        world.sleep(120 * SECOND).await;
        cluster.heal();
        let late = reader("late").await;
        world.sleep(120 * SECOND).await;
        for (reader, expected) in [(early, (vec![0, 1], 3)), (late, (vec![], 0))] {
            assert_eq!(
                reader.with(|reader, _| (reader.lines.clone(), reader.missed)).await.unwrap(),
                expected
            );
        }
    });
    ended.unwrap();
}

/// It emitted the last ones while it was cut off from a node of another kind, which can take no state.
#[test]
fn the_last_events_of_a_node_arrive_after_its_next_start_however_it_ended() {
    for stops in [false, true] {
        let world = World::new(1);
        let cluster =
            SimCluster::new(&world, 1, |_| devts::join("reader:4000", Notes::default()).data("notes"));
        let ended = world.block_on(async {
            let machine = world.machine("reader");
            let address = format!("{}:4000", machine.ip());
            let reader = devts::join((), Reader::default()).runtime(machine).bind(address).await.unwrap();
            let writer = start(&cluster, 0).await;
            book(&writer, 0..5).await;
            world.sleep(SECOND).await;
            cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
            world.sleep(10 * SECOND).await;
            book(&writer, 5..10).await;
            match stops {
                true => stop(&cluster, 0).await,
                false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
            }
            cluster.apply(&Fault::Heal).unwrap();
            book(&start(&cluster, 0).await, 10..11).await;
            world.sleep(30 * SECOND).await;
            let lines = reader.with(|reader, _| reader.lines.clone()).await.unwrap();
            assert_eq!(lines, (0..11).collect::<Vec<_>>(), "stops: {stops}");
        });
        ended.unwrap();
    }
}

/// The founder has a new disk, or its data are older. The other one returns at once, or after days.
#[test]
fn a_founder_gets_the_newer_state_of_a_node_that_returns() {
    for (is_new, days) in [(false, false), (false, true), (true, false), (true, true)] {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 2, move |place| {
            let disk = if is_new && (place.node(), place.start()) == (1, 2) { "new" } else { "notes" };
            devts::join(&SEEDS[..2], Notes::default()).config(config()).data(disk)
        });
        let ended = world.block_on(async {
            let [first, _] = [start(&cluster, 0).await, start(&cluster, 1).await];
            book(&first, 0..5).await;
            world.sleep(SECOND).await;
            stop(&cluster, 1).await;
            book(&first, 5..10).await;
            stop(&cluster, 0).await;
            let founder = start(&cluster, 1).await;
            world.sleep(if days { 120 * SECOND } else { SECOND }).await;
            let first = start(&cluster, 0).await;
            world.sleep(60 * SECOND).await;
            let all = ((0..10).collect(), 0);
            assert_eq!([seen(&first).await, seen(&founder).await], [all.clone(), all], "{is_new}, {days}");
        });
        ended.unwrap();
    }
}

/// The only node of its kind. Others emit more than a history holds for members that are there, among them one that joins meanwhile.
#[test]
fn a_node_with_data_gets_what_it_has_missed_however_it_ended() {
    for stops in [false, true] {
        let world = World::new(1);
        let cluster =
            SimCluster::new(&world, 1, |_| devts::join("worker:4000", Notes::default()).data("notes"));
        let ended = world.block_on(async {
            let worker = worker(&world).await;
            start(&cluster, 0).await;
            match stops {
                true => stop(&cluster, 0).await,
                false => cluster.apply(&Fault::kill(MachineId(0))).unwrap(),
            }
            world.sleep(10 * SECOND).await;
            let later = next_worker(&world, "later", &worker).await;
            for line in 0..60 {
                let worker = if line < 30 { &worker } else { &later };
                worker.emit(Scanned(line, vec![7; 100_000].into())).await.unwrap();
                world.sleep(SECOND / 10).await;
            }
            world.sleep(60 * SECOND).await;
            start(&cluster, 0).await;
            world.sleep(30 * SECOND).await;
            let node = cluster.node(0).expect("it runs");
            assert_eq!(seen(&node).await, ((0..60).collect(), 0), "stops: {stops}");
        });
        ended.unwrap();
    }
}
