//! Tests that no call hangs when the disk is full or slow. Runs in virtual time.

use crate::common::bookkeeping::{Book, Booked, Ledger, Scanned};
use crate::common::workers::{later_worker, next_worker, worker};
use devts::errors::{EmitError, RequestError, StopError};
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Context, Node, NodeHandle};
use devts_fixtures::{Operate, SECOND, with_world};
use futures_util::future::{Either, select};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Starts two members. The first one's disk then runs out of space, leaving an event waiting to be persisted.
async fn blocked(cluster: &SimCluster<Ledger>) -> [NodeHandle<Ledger>; 2] {
    cluster.start_together(0..2, 5 * SECOND).await;
    let [node, other] = [0, 1].map(|node| cluster.handle(node));
    // Another process takes the space that releasing the reserve frees up.
    cluster.machine(0).expect("the machine exists").disk().set_capacity(Some(0));
    let emitter = node.clone();
    cluster.world().spawn(async move { _ = emitter.emit(Booked(1)).await });
    cluster.world().sleep(SECOND).await;
    [node, other]
}

fn pair(world: &World) -> SimCluster<Ledger> {
    SimCluster::new(world, 2, |place| devts::join(place.seeds(), Ledger::default()).data("ledger"))
}

#[test]
fn request_times_out_while_events_wait_for_the_disk() {
    with_world(1, async |world| {
        let cluster = pair(world);
        let [node, other] = blocked(&cluster).await;
        let started_at = world.now();
        let reply = node.request(other.id(), Book(2)).timeout(2 * SECOND).await;
        assert!(matches!(reply, Err(RequestError::Unreachable { .. })), "{reply:?}");
        let took = world.now() - started_at;
        assert!((2 * SECOND..3 * SECOND).contains(&took), "{took:?}");
        cluster.machine(0).expect("the machine exists").disk().set_capacity(None);
        world.sleep(5 * SECOND).await;
        let lines = other.with(|ledger, _| ledger.0.clone()).await.unwrap();
        assert_eq!(lines, [1].into(), "the event has arrived, and the request has not");
        assert!(node.request(other.id(), Book(3)).await.unwrap());
    });
}

#[test]
fn diagnostics_respond_while_events_wait_for_the_disk() {
    with_world(1, async |world| {
        let cluster = pair(world);
        let [node, other] = blocked(&cluster).await;
        let started_at = world.now();
        node.stats().await.unwrap();
        node.why(other.id()).await.unwrap();
        node.nodes_of(node.id()).await.unwrap();
        assert!(world.now() - started_at < SECOND);
    });
}

#[test]
fn a_node_stops_in_time_while_events_wait_for_the_disk() {
    with_world(1, async |world| {
        let cluster = pair(world);
        let [node, other] = blocked(&cluster).await;
        let started_at = world.now();
        let stopped = node.stop().await;
        let took = world.now() - started_at;
        assert!(took < 7 * SECOND, "{took:?}");
        assert!(matches!(stopped, Err(StopError::Data { .. })), "{stopped:?}");
        world.sleep(SECOND).await;
        assert_eq!(other.view().len(), 1);
    });
}

#[test]
fn node_keeps_running_when_fsync_reports_a_full_disk() {
    with_world(1, async |world| {
        let cluster = pair(world);
        let disk = cluster.machine(0).expect("the machine exists").disk();
        disk.set_late(true);
        let [node, other] = blocked(&cluster).await;
        world.sleep(10 * SECOND).await;
        assert_eq!(other.view().len(), 2, "the node is still a member");
        disk.set_capacity(None);
        world.sleep(3 * SECOND).await;
        node.emit(Booked(2)).await.expect("the disk has space again");
        world.sleep(SECOND).await;
        assert_eq!(other.with(|ledger, _| ledger.0.clone()).await.unwrap(), [1, 2].into());
    });
}

#[test]
fn stop_reports_a_data_error_if_a_slow_disk_blocks_queued_turns() {
    with_world(1, async |world| {
        let cluster = pair(world);
        cluster.start_together(0..2, 5 * SECOND).await;
        let node = cluster.handle(0);
        cluster.machine(0).expect("the machine exists").disk().set_speed(Some(1));
        for line in 0..2 {
            // Dispatch pauses while a megabyte of records is waiting to be written.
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
}

#[test]
fn node_that_joined_with_a_full_disk_emits_once_space_is_freed() {
    with_world(1, async |world| {
        let cluster = pair(world);
        cluster.start_together(0..2, 5 * SECOND).await;
        let disk = cluster.machine(1).expect("the machine exists").disk();
        disk.set_full(true);
        let node = cluster.handle(1);
        node.emit(Booked(1)).await.expect("the reserve covers accepted events");
        cluster.apply(&Fault::kill(MachineId(1))).unwrap();
        disk.set_full(true); // other processes took the reserve's space
        let node = cluster.joined_after(1, 5 * SECOND).await;
        assert!(matches!(node.emit(Booked(2)).await, Err(EmitError::StorageFull(_))));
        disk.set_full(false);
        world.sleep(3 * SECOND).await;
        node.emit(Booked(3)).await.expect("the disk has space again");
    });
}

/// An event-sourced node with a large state.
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

/// Members return one by one with events that exist only on their disks. The first node merges their states
/// faster than its disk can write checkpoints.
#[test]
fn checkpoints_of_merged_states_do_not_pile_up_on_a_slow_disk() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, |_| {
            devts::join("worker:4000,later:4000,last:4000", Register(BTreeSet::new()))
                .data("register")
                .bootstrap(true)
        });
        let start = async |node| cluster.joined_after(node, 20 * SECOND).await;
        let lines =
            async |node: &NodeHandle<Register>| node.with(|register, _| register.0.clone()).await.unwrap();
        // A worker's history only has the events since it started, so replacing the worker discards the
        // earlier events.
        let first_worker = worker(world).await;
        start(0).await.stop().await.unwrap();
        let node = start(1).await;
        node.emit(Booked(1)).include_self().await.unwrap();
        node.stop().await.unwrap();
        let later = later_worker(world, &first_worker).await;
        first_worker.stop().await.unwrap();
        let node = start(2).await;
        node.emit(Booked(2)).include_self().await.unwrap();
        node.stop().await.unwrap();
        let _last = next_worker(world, "last", &later).await;
        later.stop().await.unwrap();

        let node = start(0).await;
        assert_eq!(lines(&node).await, [].into());
        let disk = cluster.machine(0).expect("the machine exists").disk();
        let checkpoints = || {
            let names = disk.list().into_iter();
            names.filter_map(|name| name.strip_prefix("register/log-")?.parse::<u32>().ok()).max()
        };
        let before = checkpoints().expect("a log segment exists");
        disk.set_speed(Some(20_000)); // a checkpoint takes about two minutes
        for other in [1, 2] {
            start(other).await;
        }
        assert_eq!(lines(&node).await, [1, 2].into());
        assert_eq!(checkpoints(), Some(before + 1), "the second checkpoint waits for the first");
        disk.set_speed(None);
        world.sleep(300 * SECOND).await;
        (0..3).for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).unwrap());
        assert_eq!(lines(&start(0).await).await, [1, 2].into(), "recovered from the local disk");
    });
}

#[test]
fn event_sourced_node_stops_cleanly_even_if_its_checkpoint_is_too_slow() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 1, |_| devts::join((), Register(BTreeSet::new())).data("register"));
        let disk = cluster.machine(0).expect("the machine exists").disk();
        for line in 0..3 {
            let node = cluster.joined_after(0, 5 * SECOND).await;
            assert_eq!(node.with(|register, _| register.0.clone()).await.unwrap(), (0..line).collect());
            node.emit(Booked(line)).include_self().await.unwrap();
            disk.set_speed(Some(100_000));
            assert_eq!(node.stop().await, Ok(()));
            disk.set_speed(None);
        }
    });
}

#[test]
fn stop_allows_extra_time_for_a_large_checkpoint() {
    with_world(1, async |world| {
        let cluster =
            SimCluster::new(world, 1, |_| devts::join((), Archive(vec![7; 16 << 20].into())).data("archive"));
        let disk = cluster.machine(0).expect("the machine exists").disk();
        for (speed, is_stored) in [(3 << 20, true), (1 << 20, false)] {
            let node = cluster.joined_after(0, 20 * SECOND).await;
            disk.set_speed(Some(speed));
            assert_eq!(node.stop().await.is_ok(), is_stored, "{speed} bytes a second");
            disk.set_speed(None);
        }
    });
}

/// A node that emits in its `joined` hook.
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
fn node_stays_responsive_if_a_received_snapshot_does_not_fit_on_disk() {
    with_world(1, async |world| {
        let cluster = SimCluster::new(world, 2, |place| {
            let scans = vec![7; if place.node() == 0 { 12 << 20 } else { 0 }].into();
            devts::join(place.seeds(), Archive(scans)).data("archive")
        });
        let disk = cluster.machine(1).expect("the machine exists").disk();
        disk.set_capacity(Some(10 << 20));
        cluster.start_together(0..2, 20 * SECOND).await;
        let [first, node] = [0, 1].map(|node| cluster.handle(node));
        let got = node.with(|archive, _| archive.0.len());
        let Either::Left((got, _)) = select(pin!(got), world.sleep(SECOND)).await else {
            panic!("the call is blocked by the disk");
        };
        assert_eq!(got, Ok(12 << 20));
        assert!(first.view().member(node.id()).is_some_and(|member| member.ready));
        disk.set_capacity(None);
        world.sleep(70 * SECOND).await;
        assert!(disk.used() > 12 << 20, "the checkpoint is written once there is space");
    });
}

/// A node whose state is too large to be logged after every turn.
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
    with_world(1, async |world| {
        let snapshots = Arc::new(AtomicU32::new(0));
        let known = snapshots.clone();
        let cluster = SimCluster::new(world, 1, move |_| {
            devts::join((), Album { photos: vec![7; 8 << 20].into(), snapshots: known.clone() }).data("album")
        });
        let node = cluster.joined_after(0, SECOND).await;
        for _ in 0..600 {
            node.with(|_, _| ()).await.unwrap();
            world.sleep(SECOND / 2).await;
        }
        let encoded = snapshots.load(Relaxed);
        assert!((4..=6).contains(&encoded), "{encoded} times in five minutes");
        // Once the state is small, it is persisted within a minute.
        node.with(|album, _| album.photos = vec![1].into()).await.unwrap();
        world.sleep(61 * SECOND).await;
        cluster.apply(&Fault::kill(MachineId(0))).unwrap();
        let node = cluster.joined_after(0, SECOND).await;
        assert_eq!(node.with(|album, _| album.photos.to_vec()).await.unwrap(), [1]);
    });
}

#[test]
fn checkpoint_hangs_only_if_it_takes_much_longer_than_its_size_explains() {
    for (speed, hangs) in [(4 << 20, false), (2 << 20, true)] {
        with_world(1, async |world| {
            let host = world.machine("n0");
            let process = devts::Process::new(()).with_runtime(host.clone());
            let node = process.join(Archive(vec![7; 48 << 20].into())).data("archive").await.unwrap();
            world.sleep(5 * SECOND).await;
            host.disk().set_speed(Some(speed));
            node.with(|_, cx| devts::__private::request_checkpoint(cx)).await.unwrap();
            let mut has_hung = false;
            for _ in 0..40 {
                world.sleep(SECOND).await;
                has_hung |= process.ready().is_err();
            }
            assert_eq!(has_hung, hangs, "{speed} bytes a second");
            process.ready().unwrap();
        });
    }
}
