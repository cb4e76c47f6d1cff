//! Disks that take nothing or little, in virtual time: no call waits for them without end.

use crate::data::{Book, Booked, Ledger, Scanned};
use crate::restarts::{later_worker, next_worker, worker};
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Context, EmitError, Node, NodeHandle, RequestError, StopError};
use futures_util::future::{Either, select};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Two members, of which the first one keeps data. Its disk takes nothing more, and an event waits for it.
async fn blocked(cluster: &SimCluster<Ledger>) -> [NodeHandle<Ledger>; 2] {
    (0..2).for_each(|node| cluster.start(node).unwrap());
    cluster.world().sleep(5 * SECOND).await;
    let [node, other] = [0, 1].map(|node| cluster.node(node).expect("it has started"));
    // Another process takes the room that the reserve leaves.
    cluster.machine(0).expect("it is one of the machines").disk().set_capacity(Some(0));
    let emitter = node.clone();
    cluster.world().spawn(async move { _ = emitter.emit(Booked(1)).await });
    cluster.world().sleep(SECOND).await;
    [node, other]
}

fn pair(world: &World) -> SimCluster<Ledger> {
    SimCluster::new(world, 2, |place| devts::join(place.seeds(), Ledger::default()).data("ledger"))
}

#[test]
fn a_request_ends_at_its_deadline_while_events_wait_for_the_disk() {
    let world = World::new(1);
    let cluster = pair(&world);
    let ended = world.block_on(async {
        let [node, other] = blocked(&cluster).await;
        let began = world.now();
        let reply = node.request(other.id(), Book(2)).timeout(2 * SECOND).await;
        assert!(matches!(reply, Err(RequestError::Unreachable { .. })), "{reply:?}");
        let took = world.now() - began;
        assert!((2 * SECOND..3 * SECOND).contains(&took), "{took:?}");
        cluster.machine(0).expect("it is one of the machines").disk().set_capacity(None);
        world.sleep(5 * SECOND).await;
        let lines = other.with(|ledger, _| ledger.0.clone()).await.unwrap();
        assert_eq!(lines, [1].into(), "the event has arrived, and the request has not");
        assert!(node.request(other.id(), Book(3)).await.unwrap());
    });
    ended.unwrap();
}

#[test]
fn a_node_answers_questions_about_itself_while_events_wait_for_the_disk() {
    let world = World::new(1);
    let cluster = pair(&world);
    let ended = world.block_on(async {
        let [node, other] = blocked(&cluster).await;
        let began = world.now();
        node.stats().await.unwrap();
        node.why(other.id()).await.unwrap();
        node.nodes_of(node.id()).await.unwrap();
        assert!(world.now() - began < SECOND);
    });
    ended.unwrap();
}

#[test]
fn a_node_stops_in_time_while_events_wait_for_the_disk() {
    let world = World::new(1);
    let cluster = pair(&world);
    let ended = world.block_on(async {
        let [node, other] = blocked(&cluster).await;
        let began = world.now();
        let stopped = node.stop().await;
        let took = world.now() - began;
        assert!(took < 7 * SECOND, "{took:?}");
        assert!(matches!(stopped, Err(StopError::Data { .. })), "{stopped:?}");
        world.sleep(SECOND).await;
        assert_eq!(other.view().len(), 1);
    });
    ended.unwrap();
}

#[test]
fn a_node_goes_on_although_its_disk_is_full_at_each_sync() {
    let world = World::new(1);
    let cluster = pair(&world);
    let ended = world.block_on(async {
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        disk.set_late(true);
        let [node, other] = blocked(&cluster).await;
        world.sleep(10 * SECOND).await;
        assert_eq!(other.view().len(), 2, "it goes on");
        disk.set_capacity(None);
        world.sleep(3 * SECOND).await;
        node.emit(Booked(2)).await.expect("there is room again");
        world.sleep(SECOND).await;
        assert_eq!(other.with(|ledger, _| ledger.0.clone()).await.unwrap(), [1, 2].into());
    });
    ended.unwrap();
}

#[test]
fn a_stop_blames_the_disk_that_held_up_the_last_turns() {
    let world = World::new(1);
    let cluster = pair(&world);
    let ended = world.block_on(async {
        (0..2).for_each(|node| cluster.start(node).unwrap());
        world.sleep(5 * SECOND).await;
        let node = cluster.node(0).expect("it has started");
        cluster.machine(0).expect("it is one of the machines").disk().set_speed(Some(1));
        for line in 0..2 {
            // No turn runs while a megabyte waits for the disk.
            let emitter = node.clone();
            let scanned = async move { _ = emitter.emit(Scanned(line, vec![7; 2 << 20].into())).await };
            world.spawn(scanned);
            world.sleep(SECOND).await;
        }
        let queued = node.clone();
        world.spawn(async move { _ = queued.with(|ledger, _| ledger.0.insert(2)).await });
        world.sleep(SECOND).await;
        let stopped = node.stop().await;
        assert!(matches!(stopped, Err(StopError::Data { .. })), "{stopped:?}");
    });
    ended.unwrap();
}

#[test]
fn a_node_that_joined_with_a_full_disk_emits_once_there_is_room() {
    let world = World::new(1);
    let cluster = pair(&world);
    let ended = world.block_on(async {
        (0..2).for_each(|node| cluster.start(node).unwrap());
        world.sleep(5 * SECOND).await;
        let disk = cluster.machine(1).expect("it is one of the machines").disk();
        disk.set_full(true);
        let node = cluster.node(1).expect("it has started");
        node.emit(Booked(1)).await.expect("there is a reserve for what was accepted");
        cluster.apply(&Fault::kill(MachineId(1))).unwrap();
        disk.set_full(true); // others have taken the room of the reserve
        cluster.start(1).unwrap();
        world.sleep(5 * SECOND).await;
        let node = cluster.node(1).expect("it has started");
        assert!(matches!(node.emit(Booked(2)).await, Err(EmitError::StorageFull(_))));
        disk.set_full(false);
        world.sleep(3 * SECOND).await;
        node.emit(Booked(3)).await.expect("there is room again");
    });
    ended.unwrap();
}

/// All its changes follow from events, and its state is long.
struct Register(BTreeSet<u64>);

#[devts::node("register")]
impl Node for Register {
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        cx.set_event_sourced();
        Ok(())
    }
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.0.insert(line);
    }
    #[snapshot]
    fn snapshot(&self) -> (BTreeSet<u64>, Bytes) {
        (self.0.clone(), vec![7; 2 << 20].into())
    }
    #[restore]
    fn restore(&mut self, (lines, _): (BTreeSet<u64>, Bytes)) {
        self.0 = lines;
    }
    #[merge]
    fn merge(&mut self, (lines, _): (BTreeSet<u64>, Bytes)) {
        self.0.extend(lines);
    }
}

/// Members return one by one with events that only their disks hold. The first node merges their states faster than its disk takes them.
#[test]
fn merged_states_do_not_pile_up_before_a_slow_disk() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, |_| {
        devts::join("worker:4000,later:4000,last:4000", Register(BTreeSet::new())).data("register")
    });
    let ended = world.block_on(async {
        let start = async |node| {
            cluster.start(node).unwrap();
            world.sleep(20 * SECOND).await;
            cluster.node(node).expect("it has started")
        };
        let lines =
            async |node: &NodeHandle<Register>| node.with(|register, _| register.0.clone()).await.unwrap();
        // No worker holds the events before its own start.
        let first_worker = worker(&world).await;
        start(0).await.stop().await.unwrap();
        let node = start(1).await;
        node.emit(Booked(1)).include_self().await.unwrap();
        node.stop().await.unwrap();
        let later = later_worker(&world, &first_worker).await;
        first_worker.stop().await.unwrap();
        let node = start(2).await;
        node.emit(Booked(2)).include_self().await.unwrap();
        node.stop().await.unwrap();
        let _last = next_worker(&world, "last", &later).await;
        later.stop().await.unwrap();

        let node = start(0).await;
        assert_eq!(lines(&node).await, [].into());
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        let checkpoints = || {
            let names = disk.list().into_iter();
            names.filter_map(|name| name.strip_prefix("register/log-")?.parse::<u32>().ok()).max()
        };
        let before = checkpoints().expect("it has a log");
        disk.set_speed(Some(20_000)); // a state takes two minutes
        for other in [1, 2] {
            start(other).await;
        }
        assert_eq!(lines(&node).await, [1, 2].into());
        assert_eq!(checkpoints(), Some(before + 1), "the second state waits for the first one");
        disk.set_speed(None);
        world.sleep(300 * SECOND).await;
        (0..3).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
        assert_eq!(lines(&start(0).await).await, [1, 2].into(), "from its own disk alone");
    });
    ended.unwrap();
}

#[test]
fn a_stop_succeeds_although_the_disk_takes_a_long_state_later() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 1, |_| devts::join((), Register(BTreeSet::new())).data("register"));
    let ended = world.block_on(async {
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        for line in 0..3 {
            cluster.start(0).unwrap();
            world.sleep(5 * SECOND).await;
            let node = cluster.node(0).expect("it has started");
            assert_eq!(node.with(|register, _| register.0.clone()).await.unwrap(), (0..line).collect());
            node.emit(Booked(line)).include_self().await.unwrap();
            disk.set_speed(Some(100_000));
            assert_eq!(node.stop().await, Ok(()));
            disk.set_speed(None);
        }
    });
    ended.unwrap();
}

#[test]
fn a_stop_gives_the_disk_time_for_a_long_state() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 1, |_| devts::join((), Archive(vec![7; 16 << 20].into())).data("archive"));
    let ended = world.block_on(async {
        let disk = cluster.machine(0).expect("it is one of the machines").disk();
        for (speed, is_stored) in [(3 << 20, true), (1 << 20, false)] {
            cluster.start(0).unwrap();
            world.sleep(20 * SECOND).await;
            let node = cluster.node(0).expect("it has started");
            disk.set_speed(Some(speed));
            assert_eq!(node.stop().await.is_ok(), is_stored, "{speed} bytes a second");
            disk.set_speed(None);
        }
    });
    ended.unwrap();
}

/// Emits as soon as it has joined.
struct Archive(Bytes);

#[devts::node("archive")]
impl Node for Archive {
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        Ok(cx.emit(Booked(1))?)
    }
    #[snapshot]
    fn snapshot(&self) -> Bytes {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, scans: Bytes) {
        self.0 = scans;
    }
}

#[test]
fn a_node_answers_although_its_disk_has_no_room_for_the_state_that_it_got() {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 2, |place| {
        let scans = vec![7; if place.node() == 0 { 12 << 20 } else { 0 }].into();
        devts::join(place.seeds(), Archive(scans)).data("archive")
    });
    let ended = world.block_on(async {
        let disk = cluster.machine(1).expect("it is one of the machines").disk();
        disk.set_capacity(Some(10 << 20));
        (0..2).for_each(|node| cluster.start(node).unwrap());
        world.sleep(20 * SECOND).await;
        let [first, node] = [0, 1].map(|node| cluster.node(node).expect("it has started"));
        let got = node.with(|archive, _| archive.0.len());
        let Either::Left((got, _)) = select(pin!(got), world.sleep(SECOND)).await else {
            panic!("it waits for the disk");
        };
        assert_eq!(got, Ok(12 << 20));
        assert!(first.view().member(node.id()).is_some_and(|member| member.ready));
        disk.set_capacity(None);
        world.sleep(70 * SECOND).await;
        assert!(disk.used() > 12 << 20, "the state is stored once there is room");
    });
    ended.unwrap();
}

/// Its state is larger than what is stored for each change without an event.
struct Album {
    photos: Bytes,
    snapshots: Arc<AtomicU32>,
}

#[devts::node("album")]
impl Node for Album {
    #[snapshot]
    fn snapshot(&self) -> Bytes {
        self.snapshots.fetch_add(1, Relaxed);
        self.photos.clone()
    }
    #[restore]
    fn restore(&mut self, photos: Bytes) {
        self.photos = photos;
    }
}

#[test]
fn turns_without_events_encode_a_large_state_rarely() {
    let world = World::new(1);
    let snapshots = Arc::new(AtomicU32::new(0));
    let known = snapshots.clone();
    let cluster = SimCluster::new(&world, 1, move |_| {
        devts::join((), Album { photos: vec![7; 8 << 20].into(), snapshots: known.clone() }).data("album")
    });
    let ended = world.block_on(async {
        cluster.start(0).unwrap();
        world.sleep(SECOND).await;
        let node = cluster.node(0).expect("it has started");
        for _ in 0..600 {
            node.with(|_, _| ()).await.unwrap();
            world.sleep(SECOND / 2).await;
        }
        let encoded = snapshots.load(Relaxed);
        assert!((4..=6).contains(&encoded), "{encoded} times in five minutes");
        // Once it is small, it is stored within a minute.
        node.with(|album, _| album.photos = vec![1].into()).await.unwrap();
        world.sleep(61 * SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        cluster.start(0).unwrap();
        world.sleep(SECOND).await;
        let node = cluster.node(0).expect("it has started");
        assert_eq!(node.with(|album, _| album.photos.to_vec()).await.unwrap(), [1]);
    });
    ended.unwrap();
}
