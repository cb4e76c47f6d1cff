//! The followers of a disk machine: those that keep up, were absent or are slow, and full disks.

use crate::catch_up::{snapshots, traffic};
use bytes::Bytes;
use devts::Result;
use devts::rt::Runtime;
use devts::sim::host::Mode;
use devts::sim::{Fault, MachineId, Settings, Shared, SimCluster, World};
use devts_fixtures::{Operate, SECOND, logs};
use devts_store::{At, DiskMachine, OnDisk, Snapshot, Store, StoreHandle, status};
use futures_util::future::try_join_all;
use std::io::{self, ErrorKind};

const MB: u64 = 1_000_000;
const PAGE: u64 = 100_000;

#[derive(Default)]
struct Files {
    position: Option<Vec<u8>>,
    total: u64,
    batches: u64,
    /// The total at which the machine reports a full disk.
    capacity: Option<u64>,
}

impl Files {
    fn store(&mut self, total: u64, position: &[u8]) -> Result {
        if self.capacity.is_some_and(|capacity| total > capacity) {
            return Err(io::Error::from(ErrorKind::StorageFull).into());
        }
        self.total = total;
        self.batches += 1;
        self.position = Some(position.into());
        Ok(())
    }
}

/// Adds up the sizes of its commands, in memory that survives restarts.
struct Meter(Shared<Files>);

impl DiskMachine for Meter {
    const NAME: &'static str = "meter";
    type Command = Bytes;
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.0.with(|files| files.position.clone()))
    }

    fn apply(&mut self, batch: Vec<(Bytes, At)>, position: &[u8]) -> Result<Vec<()>> {
        let bytes: u64 = batch.iter().map(|(page, _)| page.len() as u64).sum();
        self.0.with(|files| files.store(files.total + bytes, position))?;
        Ok(vec![(); batch.len()])
    }

    fn sync(&mut self) -> Result {
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let total = self.0.with(|files| files.total);
        Ok(Snapshot::new(std::iter::once(Ok(vec![0; total as usize]))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let total = snapshot.map(|record| Ok(record?.len() as u64)).sum::<Result<u64>>()?;
        self.0.with(|files| files.store(total, position))
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

/// Three instances, of which a test troubles one follower.
struct Trio {
    world: World,
    cluster: SimCluster<Store<OnDisk<Meter>>>,
    leader: usize,
    follower: usize,
    /// The follower's files.
    files: Shared<Files>,
}

fn with_trio(test: impl AsyncFnOnce(&Trio) -> Result) {
    let world = World::with(1, Settings::default(), Mode::keep());
    let files: [Shared<Files>; 3] = Default::default();
    let all_files = files.clone();
    let cluster = SimCluster::of_processes(&world, 3, move |process, place| {
        let meter = Meter(all_files[place.node()].clone());
        let disk = place.runtime().disk("store".as_ref());
        async move { Result::Ok(process.join(Store::on(disk?).disk_machine(meter)).expect(3)) }
    });
    let run = async {
        cluster.start_together(0..3, 10 * SECOND).await;
        let statuses = status(&cluster.node(0).unwrap()).await;
        let (id, _) = statuses.iter().find(|(_, status)| status.as_ref().unwrap().leads).unwrap();
        let leader = (0..3).find(|at| cluster.node(*at).unwrap().id() == *id).unwrap();
        let follower = (leader + 1) % 3;
        logs::capture();
        test(&Trio { world: world.clone(), cluster, leader, follower, files: files[follower].clone() }).await
    };
    world.block_on(run).unwrap().unwrap();
}

impl Trio {
    /// Writes through the leader, with ten concurrent callers.
    async fn write(&self, bytes: u64) -> Result {
        let store = StoreHandle::from(self.cluster.node(self.leader).unwrap());
        for _ in 0..bytes / PAGE / 10 {
            try_join_all((0..10).map(|_| store.apply(vec![1; PAGE as usize].into()))).await?;
        }
        Ok(())
    }

    fn power_off(&self, at: usize) {
        self.cluster.apply(&Fault::PowerOff { node: MachineId(at) }).unwrap();
    }

    fn total(&self) -> u64 {
        self.files.with(|files| files.total)
    }

    fn retains_log(&self) -> bool {
        let names = self.cluster.machine(self.follower).unwrap().disk().list();
        names.iter().any(|name| name.contains("retained-"))
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        let deadline = self.world.now() + 60 * SECOND;
        while !condition() {
            assert!(self.world.now() < deadline, "the follower is stuck at {} bytes", self.total());
            self.world.sleep(SECOND / 100).await;
        }
    }

    async fn restart_follower(&self) -> Result {
        self.power_off(self.follower);
        self.cluster.start_and_wait(self.follower, 10 * SECOND).await;
        Ok(())
    }

    /// Restarts the follower without the files of its machine, so that it needs a snapshot.
    fn lose_files(&self, capacity: Option<u64>) -> Result {
        self.power_off(self.follower);
        self.files.with(|files| *files = Files { capacity, ..Files::default() });
        Ok(self.cluster.start(self.follower)?)
    }
}

#[test]
#[ignore = "slow"]
fn follower_receives_what_it_missed_from_a_new_leader_that_has_restarted() {
    with_trio(async |trio| {
        trio.power_off(trio.follower);
        trio.write(40 * MB).await?;
        trio.world.sleep(SECOND).await;
        let successor = (trio.follower + 1) % 3;
        trio.power_off(trio.leader);
        trio.power_off(successor);
        let before = traffic(&trio.world);
        trio.cluster.start(successor)?;
        trio.cluster.start(trio.follower)?;
        trio.until(|| trio.total() == 40 * MB).await;
        let sent = traffic(&trio.world) - before;
        assert!(sent < 44 * MB, "{sent} bytes were sent");
        assert_eq!(snapshots(), 0);
        Ok(())
    });
}

#[test]
fn busy_follower_applies_fewer_batches_and_does_not_delay_the_last_commands() {
    const COMMANDS: u64 = 300;
    with_trio(async |trio| {
        let store = StoreHandle::from(trio.cluster.node(trio.leader).unwrap());
        let call = async |number| {
            trio.world.sleep(SECOND / 1000 * number).await;
            store.apply(vec![1].into()).await
        };
        try_join_all((0..COMMANDS as u32).map(call)).await?;
        trio.world.sleep(SECOND / 100).await;
        assert_eq!(trio.total(), COMMANDS);
        let batches = trio.files.with(|files| files.batches);
        assert!(batches < COMMANDS / 8, "the follower has applied {batches} batches");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn throttled_follower_is_sent_little_in_vain() {
    with_trio(async |trio| {
        let before = traffic(&trio.world);
        for second in 0..30 {
            trio.files.with(|files| files.capacity = Some(2 * MB * second));
            trio.write(if second < 15 { 4 * MB } else { 0 }).await?;
            trio.world.sleep(SECOND).await;
        }
        trio.files.with(|files| files.capacity = None);
        trio.until(|| trio.total() == 60 * MB).await;
        let sent = traffic(&trio.world) - before - 60 * MB;
        assert!(sent < 90 * MB, "{sent} bytes were sent to the slow follower");
        assert_eq!(snapshots(), 0);
        Ok(())
    });
}

/// The backlog takes all but the last entries, which the leader still has in memory.
#[test]
#[ignore = "slow"]
fn stalled_follower_is_only_sent_probes() {
    with_trio(async |trio| {
        trio.files.with(|files| files.capacity = Some(0));
        trio.write(25 * MB).await?;
        trio.world.sleep(2 * SECOND).await;
        let before = traffic(&trio.world);
        trio.world.sleep(10 * SECOND).await;
        let sent = traffic(&trio.world) - before;
        assert!((PAGE..10 * MB).contains(&sent), "{sent} bytes were sent");
        trio.files.with(|files| files.capacity = None);
        trio.until(|| trio.total() == 25 * MB).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn restarted_follower_cannot_serve_until_it_has_caught_up() {
    with_trio(async |trio| {
        trio.write(2 * MB).await?;
        trio.power_off(trio.follower);
        trio.write(18 * MB).await?;
        let from = MachineId(trio.leader).into();
        let to = MachineId(trio.follower).into();
        let latency = SECOND / 1000;
        let rate = Some(3 * MB);
        trio.cluster.apply(&Fault::Slow { from, to, both: true, latency, jitter: latency, rate })?;
        trio.cluster.start(trio.follower)?;
        trio.until(|| trio.cluster.node(trio.follower).is_some()).await;
        trio.until(|| trio.cluster.process(trio.follower).unwrap().can_serve().is_ok()).await;
        assert_eq!(trio.total(), 20 * MB);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn retained_log_is_given_up_if_commands_or_a_snapshot_do_not_fit() {
    for step in ["apply", "install", "spool"] {
        with_trio(async |trio| {
            trio.restart_follower().await?; // it then retains log, although no node is absent
            trio.write(7 * MB).await?;
            trio.world.sleep(2 * SECOND).await;
            assert!(trio.retains_log());
            let disk = trio.cluster.machine(trio.follower).unwrap().disk();
            match step {
                "apply" => trio.files.with(|files| files.capacity = Some(0)),
                "install" => trio.lose_files(Some(0))?,
                _ => {
                    disk.set_capacity(Some(disk.used() + 6 * MB));
                    trio.lose_files(None)?;
                }
            }
            trio.write(MB).await?;
            trio.until(|| !trio.retains_log()).await;
            trio.files.with(|files| files.capacity = None);
            trio.until(|| trio.total() == 8 * MB).await;
            Ok(())
        });
    }
}
