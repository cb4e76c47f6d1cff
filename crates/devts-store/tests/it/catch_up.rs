//! A follower that returns is sent the entries that it has missed, from the leader's retained log.

use bytes::Bytes;
use devts::Result;
use devts::sim::host::{Mode, What};
use devts::sim::{self, Fault, Settings, World};
use devts_fixtures::store::hosts::{leader_among, start, start_all, start_in};
use devts_fixtures::{SECOND, logs};
use devts_store::{At, Machine, StoreHandle};
use futures_util::future::{try_join, try_join_all};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

const MB: u64 = 1_000_000;
const PAGE: u64 = 100_000;
const STATE: u64 = 16 * MB;
/// More than the log in memory, and less than the state.
const MISSED: u64 = 12 * MB;
/// After this time, a leader no longer keeps entries in memory for a node that has lost power.
const DEPARTURE: Duration = Duration::from_secs(30);

#[derive(Default, Serialize, Deserialize)]
struct Ring {
    pages: BTreeMap<u64, Bytes>,
    written: u64,
}

impl Machine for Ring {
    const NAME: &'static str = "ring";
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, page: Bytes, _at: &mut At) {
        self.written += page.len() as u64;
        self.pages.insert(self.written % STATE, page);
    }
}

/// Three nodes with a full state. At the start, node 0 leads.
struct Trio<'a> {
    world: &'a World,
    hosts: Vec<sim::Machine>,
    stores: Vec<StoreHandle<Ring>>,
    written: Cell<u64>,
}

fn with_trio(test: impl AsyncFnOnce(&mut Trio<'_>) -> Result) {
    let world = World::with(1, Settings::default(), Mode::keep());
    let hosts = Vec::from(["n1", "n2", "n3"].map(|name| world.machine(name)));
    let run = async {
        let stores = start_all(&hosts).await?;
        let mut trio = Trio { world: &world, hosts, stores, written: Cell::new(0) };
        trio.write(0, STATE).await?;
        world.sleep(SECOND).await;
        let leader = leader_among(&trio.stores).await;
        trio.hosts.swap(0, leader);
        trio.stores.swap(0, leader);
        logs::capture();
        test(&mut trio).await
    };
    world.block_on(run).unwrap().unwrap();
}

impl Trio<'_> {
    async fn write(&self, at: usize, bytes: u64) -> Result {
        for _ in 0..bytes / PAGE {
            self.stores[at].apply(vec![1; PAGE as usize].into()).await?;
            self.written.set(self.written.get() + PAGE);
        }
        Ok(())
    }

    fn power_off(&self, at: usize) {
        self.world.apply(&Fault::PowerOff { node: self.hosts[at].id() }).unwrap();
    }

    async fn start(&mut self, at: usize) -> Result {
        self.hosts[at] = self.hosts[at].start();
        self.stores[at] = start(&self.hosts[at]).await?;
        Ok(())
    }

    async fn assert_current(&self, at: usize) -> Result {
        assert_eq!(self.stores[at].read(|ring| ring.written).await?, self.written.get());
        Ok(())
    }

    /// Starts a node, and checks that it is sent little more than it has missed.
    async fn assert_catches_up(&mut self, at: usize) -> Result {
        let before = traffic(self.world);
        self.start(at).await?;
        self.assert_current(at).await?;
        let sent = traffic(self.world) - before;
        assert!((MISSED..MISSED / 10 * 11).contains(&sent), "{sent} bytes were sent");
        assert_eq!(snapshots(), 0);
        Ok(())
    }

    /// Starts a fourth node, and powers it off for so long that the leader removes it from the configuration.
    async fn lose_spare(&mut self) -> Result {
        self.hosts.push(self.world.machine("n4"));
        self.stores.push(start(&self.hosts[3]).await?);
        self.assert_current(3).await?;
        self.world.sleep(SECOND).await;
        self.power_off(3);
        self.world.sleep(DEPARTURE).await;
        logs::capture();
        Ok(())
    }

    fn retained_files(&self, at: usize) -> Vec<sim::File> {
        let disk = self.hosts[at].disk();
        let names = disk.list().into_iter().filter(|name| name.contains("retained-"));
        names.map(|name| disk.open(&name).unwrap()).collect()
    }

    /// Returns the size of a node's retained log, on which its gauge and its disk must agree.
    async fn retained_bytes(&self, at: usize) -> u64 {
        self.world.sleep(2 * SECOND).await;
        let gauges = self.stores[at].node().stats().await.unwrap().gauges;
        let gauge = gauges.iter().find(|gauge| gauge.name == "devts_store_retained_log_bytes").unwrap();
        assert_eq!(gauge.value, self.retained_files(at).iter().map(|file| file.len().unwrap()).sum::<u64>());
        gauge.value
    }
}

/// Returns the bytes that all hosts have sent.
pub(crate) fn traffic(world: &World) -> u64 {
    let len = |what: &What| if let What::Write { len, .. } = what { u64::from(*len) } else { 0 };
    world.trace(|trace| trace.lines().map(|line| len(&line.what)).sum())
}

pub(crate) fn snapshots() -> usize {
    logs::count("sending the state of")
}

#[test]
#[ignore = "slow"]
fn no_log_is_retained_while_all_followers_keep_up() {
    with_trio(async |trio| {
        for _ in 0..4 {
            trio.write(0, 3 * MB).await?;
            for at in 0..3 {
                assert_eq!(trio.retained_bytes(at).await, 0);
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn removed_spare_receives_what_it_missed_also_after_a_failover_or_restarts() {
    for meanwhile in ["nothing", "failover", "restarts"] {
        with_trio(async |trio| {
            trio.lose_spare().await?;
            match meanwhile {
                "failover" => trio.power_off(0),
                "restarts" => {
                    for at in 0..3 {
                        trio.power_off(at);
                        trio.start(at).await?;
                    }
                }
                _ => {}
            }
            trio.write(1, MISSED).await?;
            trio.assert_catches_up(3).await
        });
    }
}

#[test]
#[ignore = "slow"]
fn log_is_no_longer_retained_once_a_removed_spare_would_need_a_snapshot() {
    with_trio(async |trio| {
        trio.lose_spare().await?;
        trio.write(0, MISSED).await?;
        assert!(trio.retained_bytes(1).await > 8 * MB);
        trio.write(0, 3 * STATE).await?;
        for at in 0..3 {
            assert_eq!(trio.retained_bytes(at).await, 0);
        }
        Ok(())
    });
}

/// Without a spare, the absent voter stays in the configuration, and its match index stands still.
#[test]
#[ignore = "slow"]
fn log_for_an_absent_voter_is_bounded_and_is_dropped_after_its_return() {
    with_trio(async |trio| {
        trio.power_off(2);
        trio.world.sleep(DEPARTURE).await;
        trio.write(0, 4 * STATE).await?;
        for at in 0..2 {
            assert!((STATE / 2..3 * STATE).contains(&trio.retained_bytes(at).await));
        }
        trio.start(2).await?;
        trio.assert_current(2).await?;
        trio.write(0, STATE / 2).await?;
        assert_eq!((trio.retained_bytes(0).await, trio.retained_bytes(1).await, snapshots()), (0, 0, 1));
        Ok(())
    });
}

/// The other two nodes commit the command, so the commit index arrives while the follower is still writing.
#[test]
#[ignore = "slow"]
fn follower_with_a_slow_disk_applies_a_command_without_waiting_for_a_heartbeat() {
    with_trio(async |trio| {
        trio.stores[0].apply(Bytes::new()).await?; // the first small commit preallocates space in the journal
        trio.world.sleep(5 * SECOND).await;
        trio.hosts[1].disk().set_speed(Some(4096 * 50)); // an fsync takes 20 ms
        for number in 1..=10 {
            trio.stores[0].apply("x".into()).await?;
            trio.world.sleep(SECOND / 10).await;
            assert_eq!(trio.stores[1].read_local(|ring| ring.written).await?, STATE + number);
            trio.world.sleep(SECOND * 103 / 100).await;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn follower_receives_what_it_missed_although_the_other_nodes_lost_power() {
    with_trio(async |trio| {
        trio.power_off(2);
        for _ in 0..2 {
            trio.write(0, MISSED / 2).await?;
            for at in 0..2 {
                trio.power_off(at);
                trio.start(at).await?;
            }
            trio.assert_current(0).await?;
        }
        trio.assert_catches_up(2).await
    });
}

#[test]
#[ignore = "slow"]
fn deposed_leader_drops_its_uncommitted_entries_and_receives_what_it_missed() {
    with_trio(async |trio| {
        (1..3).for_each(|at| trio.power_off(at));
        let uncommitted = (0..20).map(|_| trio.stores[0].apply("lost".into()));
        assert!(try_join_all(uncommitted).await.is_err());
        trio.power_off(0);
        (1..3).for_each(|at| trio.hosts[at] = trio.hosts[at].start());
        trio.stores.splice(1.., start_all(&trio.hosts[1..]).await?);
        trio.write(1, MISSED).await?;
        trio.assert_catches_up(0).await
    });
}

#[test]
#[ignore = "slow"]
fn follower_catches_up_with_a_busy_leader() {
    with_trio(async |trio| {
        trio.power_off(2);
        trio.world.sleep(DEPARTURE).await;
        trio.write(0, MISSED).await?;
        let before = traffic(trio.world);
        trio.start(2).await?;
        let lag =
            async || trio.stores[2].read_local(|ring| ring.written).await.map(|own| trio.written.get() - own);
        while lag().await? >= MISSED {
            trio.world.sleep(SECOND / 1000).await;
        }
        let writers = try_join_all((0..10).map(|_| trio.write(0, 4 * MB)));
        let caught_up = async {
            trio.stores[2].apply(Bytes::new()).await?;
            Ok(trio.written.get())
        };
        let (_, written_by_then) = try_join(writers, caught_up).await?;
        assert!(written_by_then < trio.written.get(), "the follower only caught up when the writes stopped");
        trio.assert_current(2).await?;
        let excess = traffic(trio.world) - before - MISSED - 2 * 40 * MB;
        assert!(excess < MISSED / 2, "{excess} bytes were sent in vain");
        assert_eq!(snapshots(), 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn damaged_retained_log_is_replaced_by_a_snapshot() {
    with_trio(async |trio| {
        trio.power_off(2);
        trio.world.sleep(DEPARTURE).await;
        trio.write(0, MISSED).await?;
        trio.retained_files(0).iter().try_for_each(|file| file.write_at(5000, b"?"))?;
        trio.start(2).await?;
        trio.assert_current(2).await?;
        assert_eq!((snapshots(), logs::count("the file is damaged")), (1, 1));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn retained_log_is_given_up_when_the_disk_is_full() {
    with_trio(async |trio| {
        trio.power_off(2);
        trio.write(0, MISSED).await?;
        assert!(trio.retained_bytes(1).await > 8 * MB);
        let disk = trio.hosts[1].disk();
        disk.set_capacity(Some(disk.used()));
        trio.write(0, 3 * MB).await?;
        assert_eq!(trio.retained_bytes(1).await, 0);
        assert_eq!(logs::count("cannot retain the Raft log"), 1);
        disk.set_capacity(None);
        trio.world.sleep(600 * SECOND).await;
        trio.write(0, STATE + 4 * MB).await?;
        assert!(trio.retained_bytes(1).await > 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn no_log_is_retained_soon_after_a_full_disk_that_had_none() {
    with_trio(async |trio| {
        let disk = trio.hosts[1].disk();
        disk.set_capacity(Some(disk.used()));
        trio.write(0, MB).await?;
        disk.set_capacity(None);
        trio.world.sleep(5 * SECOND).await;
        trio.power_off(2);
        trio.write(0, MISSED).await?;
        assert!(trio.retained_bytes(0).await > 8 * MB);
        assert_eq!(trio.retained_bytes(1).await, 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn log_is_held_from_the_start_of_a_snapshot_until_the_follower_has_caught_up() {
    with_trio(async |trio| {
        let from = trio.hosts[0].id().into();
        let to = trio.hosts[2].id().into();
        let latency = SECOND / 1000;
        trio.world.apply(&Fault::Slow {
            from,
            to,
            both: true,
            latency,
            jitter: latency,
            rate: Some(3 * MB),
        })?;
        trio.power_off(2);
        trio.stores[2] = start_in(&trio.hosts[2].start(), "empty").await?;
        trio.world.sleep(SECOND).await;
        assert_eq!(snapshots(), 1);
        trio.write(0, 3 * STATE).await?;
        assert!(trio.retained_bytes(0).await > 2 * STATE);
        trio.world.sleep(30 * SECOND).await;
        trio.assert_current(2).await?;
        assert_eq!(snapshots(), 1);
        assert!(trio.retained_bytes(0).await < 2 * STATE);
        Ok(())
    });
}
