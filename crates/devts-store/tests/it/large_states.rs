//! Tests of a state machine that is larger than the message limit: on disk, in snapshots and in backups.

use bytes::Bytes;
use devts::rt::Runtime;
use devts::sim::{Disk, Fault, MachineId, Place, Run, Sim, seeds};
use devts::{Builder, Result};
use devts_fixtures::store::download;
use devts_fixtures::store::stores::{leader, replaceable, store_on};
use devts_fixtures::store::workload::completes_within;
use devts_fixtures::{MILLISECOND, SECOND, logs, slow_link, wait_while};
use devts_store::{At, Machine, RemoteStore, Store, StoreHandle, status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number and the size of the pages in the state.
const PAGES: u8 = 20;
const PAGE: usize = 1_000_000;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Book {
    pages: BTreeMap<u8, Bytes>,
    writes: u64,
}

impl Machine for Book {
    const NAME: &'static str = "book";
    type Command = (u8, Bytes);
    type Reply = u64;

    fn apply(&mut self, (number, page): (u8, Bytes), _at: &mut At) -> u64 {
        self.pages.insert(number, page);
        self.writes += 1;
        self.writes
    }
}

fn page(number: u8) -> Bytes {
    (0..=250).map(|byte| byte ^ number).collect::<Vec<u8>>().repeat(PAGE / 251).into()
}

fn start(place: &Place, directory: &str) -> Builder<Store<Book>> {
    let disk = place.runtime().disk(directory.as_ref()).expect("simulated disks always open");
    devts::join(place.seeds(), Store::on(disk).machine::<Book>()).expect(3)
}

async fn fill(store: &StoreHandle<Book>) -> Result {
    for number in 0..PAGES {
        store.apply((number, page(number))).await?;
    }
    Ok(())
}

/// Returns the number of writes, if the node has all pages intact.
async fn writes(store: StoreHandle<Book>) -> Result<Option<u64>> {
    let is_whole = |book: &Book| (0..PAGES).all(|number| book.pages.get(&number) == Some(&page(number)));
    Ok(store.read(move |book| is_whole(book).then_some(book.writes)).await?)
}

/// The snapshot takes about ten seconds. Meanwhile the log grows by more than a leader normally keeps, and
/// the connection is reset once.
#[test]
#[ignore = "slow"]
fn large_snapshot_is_sent_only_once_under_continuous_writes() {
    seeds(1).check(|sim: &mut Sim<Store<Book>>| {
        let disks = replaceable(sim, start);
        completes_within(sim, 60, async move |run: Run<Store<Book>>| -> Result {
            fill(&store_on(&run, 0)).await?;
            logs::capture();
            let at = leader(&run).await;
            let new = (at + 1) % 3;
            let store = store_on(&run, at);
            run.apply(&slow_link(MachineId(at), MachineId(new), MILLISECOND, Some(3 << 20)))?;
            run.kill(new);
            disks.with(|disks| disks[new] += 1);
            run.start(new);
            let mut last = 0;
            for second in 0..20 {
                last = store.apply((PAGES, vec![0; 700_000].into())).await?;
                if second == 5 {
                    run.apply(&Fault::reset(MachineId(at), MachineId(new)))?;
                }
                run.sleep(SECOND).await;
            }
            assert_eq!(writes(store_on(&run, new)).await?, Some(last));
            assert_eq!(logs::count("the state of `book`"), 1, "only one snapshot may be sent");
            for (id, status) in status(store.node()).await {
                assert_eq!(status?.term, 1, "node {id} saw an unexpected election");
            }
            (0..3).for_each(|at| run.power_off(at));
            (0..3).for_each(|at| run.start(at));
            run.sleep(5 * SECOND).await;
            for at in 0..3 {
                assert_eq!(writes(store_on(&run, at)).await?, Some(last));
            }
            Ok(())
        });
    });
}

/// Interrupts a snapshot with a fault of the leader, and expects a write to succeed within `limit`. The next
/// leader needs the follower for its quorum, so no write succeeds until its own snapshot has arrived.
fn lose_leader_during_snapshot(fault: fn(MachineId) -> Fault, limit: Duration) {
    seeds(2).check(|sim: &mut Sim<Store<Book>>| {
        replaceable(sim, start);
        completes_within(sim, 90, async move |run: Run<Store<Book>>| -> Result {
            store_on(&run, 0).apply((0, page(0))).await?;
            let at = leader(&run).await;
            let lagging = (at + 1) % 3;
            run.kill(lagging);
            for number in (0..5).cycle().take(30) {
                store_on(&run, at).apply((number, page(number))).await?;
                run.sleep(SECOND / 2).await;
            }
            logs::capture();
            run.apply(&slow_link(MachineId(at), MachineId(lagging), MILLISECOND, Some(1 << 20)))?;
            run.start(lagging);
            while logs::count("sending the state of `book`") == 0 {
                run.sleep(SECOND / 100).await;
            }
            run.sleep(SECOND).await;
            run.apply(&fault(MachineId(at)))?;
            let lost_at = run.now();
            store_on(&run, (at + 2) % 3).apply((0, page(0))).await?;
            let outage = run.now() - lost_at;
            assert!(outage < limit, "the write has waited for {outage:?}");
            assert_eq!(logs::count("sending the state of `book`"), 2, "no offer may be declined");
            Ok(())
        });
    });
}

#[test]
#[ignore = "slow"]
fn next_snapshot_is_accepted_at_once_after_the_leader_is_killed() {
    lose_leader_during_snapshot(Fault::kill, 2 * SECOND);
}

#[test]
#[ignore = "slow"]
fn next_snapshot_is_accepted_at_once_after_the_leader_loses_power() {
    lose_leader_during_snapshot(Fault::power_off, 5 * SECOND);
}

/// A large snapshot is written as a checkpoint instead of a record. Whatever interrupts that write, the
/// follower must have the snapshot on its own disk in the end.
#[test]
#[ignore = "slow"]
fn large_snapshot_is_persisted_despite_disk_faults() {
    let faults: [fn(&Disk); 3] =
        [|_| {}, |disk| disk.set_capacity(Some(disk.used() + 3_000_000)), Disk::fail_next_sync];
    for fault in faults {
        seeds(1).check(move |sim: &mut Sim<Store<Book>>| {
            let disks = replaceable(sim, start);
            completes_within(sim, 60, async move |run: Run<Store<Book>>| -> Result {
                for number in 0..6 {
                    store_on(&run, 0).apply((number, page(number))).await?;
                }
                logs::capture();
                let new = (leader(&run).await + 1) % 3;
                let disk = run.cluster().machine(new).expect("the host exists").disk();
                let snapshots = || logs::count("sending the state of `book`");
                let before = snapshots();
                run.kill(new);
                disks.with(|disks| disks[new] += 1);
                run.start(new);
                wait_while(run.cluster().world(), Duration::from_millis(1), || snapshots() == before).await;
                fault(&disk);
                run.sleep(3 * SECOND).await;
                disk.set_capacity(None);
                run.sleep(5 * SECOND).await;
                let sent = snapshots();
                run.power_off(new);
                run.start(new);
                run.sleep(3 * SECOND).await;
                let is_whole = |book: &Book| (0..6).all(|number| book.pages[&number] == page(number));
                assert!(store_on(&run, new).read(is_whole).await?);
                assert_eq!(snapshots(), sent, "the follower needed another snapshot after its restart");
                Ok(())
            });
        });
    }
}

#[test]
#[ignore = "slow"]
fn large_state_is_restored_from_a_backup() {
    seeds(1).check(|sim: &mut Sim<Store<Book>>| {
        let disks = replaceable(sim, start);
        completes_within(sim, 60, async move |run: Run<Store<Book>>| -> Result {
            let store = store_on(&run, 0);
            fill(&store).await?;
            let backup = download(RemoteStore::new(store.node(), store_on(&run, 1).node().id())).await?;
            (0..3).for_each(|at| run.kill(at));
            disks.set([1; 3]);
            let machine = run.cluster().machine(2).expect("the host exists");
            (0..3).for_each(|at| run.start(at));
            let file = Runtime::disk(&machine, "store-1".as_ref())?.open("backup")?;
            file.write_at(0, &backup)?;
            file.sync()?;
            run.sleep(10 * SECOND).await;
            for at in 0..3 {
                assert_eq!(writes(store_on(&run, at)).await?, Some(PAGES.into()));
            }
            Ok(())
        });
    });
}
