//! Tests of the files in which a node keeps the encoding of a large state.

use devts::Result;
use devts::rt::{Disk, File, Runtime};
use devts::sim::{Run, Shared, Sim, seeds};
use devts_fixtures::store::machines::Book;
use devts_fixtures::store::workload::completes_within;
use devts_fixtures::{forward, logs};
use devts_store::{Store, StoreHandle};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const PAGE: usize = 1_000_000;
/// An idle store compacts its state within this time.
const COMPACTION: Duration = Duration::from_secs(65);
const RESTART: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct Probe {
    corrupts_scratch: bool,
    /// The longest read of a checkpoint or a scratch file.
    longest_read: usize,
    /// The bytes in all scratch files that have not been fsynced, and the most that there have been.
    unsynced: usize,
    most_unsynced: usize,
}

#[derive(Debug)]
struct ProbedDisk(Arc<dyn Disk>, Shared<Probe>);

impl Disk for ProbedDisk {
    forward!(0: list, remove, rename, sync, lock);

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let file = self.0.open(name)?;
        let is_scratch = name.contains("scratch");
        match is_scratch || name.starts_with("state-") {
            true => Ok(Box::new(ProbedFile {
                file,
                is_scratch,
                unsynced: AtomicUsize::new(0),
                probe: self.1.clone(),
            })),
            false => Ok(file),
        }
    }
}

#[derive(Debug)]
struct ProbedFile {
    file: Box<dyn File>,
    is_scratch: bool,
    unsynced: AtomicUsize,
    probe: Shared<Probe>,
}

impl File for ProbedFile {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.size()? as usize];
        self.read_into(0, &mut bytes).map(|()| bytes)
    }
    fn read_into(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_into(offset, out)?;
        self.probe.with(|probe| {
            probe.longest_read = probe.longest_read.max(out.len());
            if self.is_scratch && probe.corrupts_scratch {
                out[out.len() / 2] ^= 1;
            }
        });
        Ok(())
    }
    fn has_random_access(&self) -> bool {
        true
    }
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.is_scratch {
            self.unsynced.fetch_add(bytes.len(), Relaxed);
            self.probe.with(|probe| {
                probe.unsynced += bytes.len();
                probe.most_unsynced = probe.most_unsynced.max(probe.unsynced);
            });
        }
        self.file.write_at(offset, bytes)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn sync(&self) -> io::Result<()> {
        self.probe.with(|probe| probe.unsynced -= self.unsynced.swap(0, Relaxed));
        self.file.sync()
    }
}

fn single_node(sim: &mut Sim<Store<Book>>) -> Shared<Probe> {
    let probe = Shared::<Probe>::default();
    let shared = probe.clone();
    sim.joining(1, move |place| {
        let disk = ProbedDisk(place.runtime().disk("store".as_ref()).unwrap(), shared.clone());
        devts::join(place.seeds(), Store::on(Arc::new(disk)).machine::<Book>()).expect(1)
    });
    probe
}

async fn append(run: &Run<Store<Book>>, pages: std::ops::Range<u8>) -> Result {
    for number in pages {
        StoreHandle::from(run.node(0).unwrap()).apply(vec![number; PAGE].into()).await?;
    }
    Ok(())
}

async fn assert_pages_after_power_loss(run: &Run<Store<Book>>, count: u8) -> Result {
    run.power_off(0);
    run.start(0);
    run.sleep(RESTART).await;
    let pages = StoreHandle::from(run.node(0).unwrap()).read(|book| book.0.clone()).await?;
    assert!(pages.into_iter().eq((0..count).map(|number| vec![number; PAGE])));
    Ok(())
}

/// Returns how many pages fit into the space that unlinked files take.
fn pages_in_scratch(run: &Run<Store<Book>>) -> u64 {
    let disk = run.cluster().machine(0).unwrap().disk();
    let named: u64 = disk.list().iter().map(|name| disk.open(name).unwrap().len().unwrap()).sum();
    (disk.used() - named) / PAGE as u64
}

#[test]
#[ignore = "slow"]
fn only_a_large_state_and_its_commands_are_kept_in_files() {
    seeds(1).check(|sim: &mut Sim<Store<Book>>| {
        let probe = single_node(sim);
        completes_within(sim, 300, async move |run: Run<Store<Book>>| -> Result {
            append(&run, 0..3).await?;
            run.sleep(COMPACTION).await;
            assert_eq!(pages_in_scratch(&run), 0);
            // With pauses, compactions keep up, so the last checkpoint has a large state.
            for page in 3..25 {
                append(&run, page..page + 1).await?;
                run.sleep(Duration::from_millis(200)).await;
            }
            run.sleep(COMPACTION).await;
            assert_eq!(pages_in_scratch(&run), 25);
            // The first of these starts a compaction. The other nine are too few for another.
            append(&run, 25..26).await?;
            run.sleep(RESTART).await;
            append(&run, 26..35).await?;
            run.sleep(RESTART).await;
            assert_eq!(pages_in_scratch(&run), 35);
            run.sleep(COMPACTION).await;

            let directory = Runtime::disk(&run.cluster().machine(0).unwrap(), "store".as_ref())?;
            directory.open("machine-scratch-999")?.sync()?;
            directory.sync()?;
            assert_pages_after_power_loss(&run, 35).await?;
            assert!(!directory.list()?.iter().any(|name| name.contains("scratch")));
            let longest_read = probe.with(|probe| probe.longest_read);
            assert!(longest_read < 2 * PAGE, "{longest_read}");
            Ok(())
        });
    });
}

/// The kernel would flush a backlog all at once, and an fsync of the journal would wait for that.
#[test]
#[ignore = "slow"]
fn scratch_files_are_fsynced_as_they_are_written() {
    seeds(1).check(|sim: &mut Sim<Store<Book>>| {
        let probe = single_node(sim);
        completes_within(sim, 300, async move |run: Run<Store<Book>>| -> Result {
            append(&run, 0..30).await?;
            run.sleep(COMPACTION).await;
            assert_eq!(pages_in_scratch(&run), 30);
            assert_eq!(probe.with(|probe| (probe.most_unsynced, probe.unsynced)), (8 << 20, 0));
            Ok(())
        });
    });
}

#[test]
#[ignore = "slow"]
fn corrupt_scratch_file_is_replaced_from_the_write_ahead_log() {
    seeds(1).check(|sim: &mut Sim<Store<Book>>| {
        let probe = single_node(sim);
        completes_within(sim, 300, async move |run: Run<Store<Book>>| -> Result {
            append(&run, 0..5).await?;
            run.sleep(COMPACTION).await;
            logs::capture();
            probe.with(|probe| probe.corrupts_scratch = true);
            append(&run, 5..6).await?;
            run.sleep(COMPACTION).await;
            assert_eq!(logs::count("reopening it: cannot read a scratch file: checksum mismatch"), 1);
            append(&run, 6..14).await?;
            probe.with(|probe| probe.corrupts_scratch = false);
            assert_pages_after_power_loss(&run, 14).await
        });
    });
}

/// Without free space the journal fails first, and with some the next scratch file does.
#[test]
#[ignore = "slow"]
fn full_disk_gets_the_space_of_the_scratch_files_back() {
    for free in [0, 3 * PAGE as u64] {
        seeds(1).check(move |sim: &mut Sim<Store<Book>>| {
            single_node(sim);
            completes_within(sim, 300, async move |run: Run<Store<Book>>| -> Result {
                append(&run, 0..5).await?;
                run.sleep(COMPACTION).await;
                logs::capture();
                let disk = run.cluster().machine(0).unwrap().disk();
                disk.set_capacity(Some(disk.used() + free));
                append(&run, 5..6).await?;
                run.sleep(COMPACTION).await;
                assert_eq!(logs::count("cannot keep the encoded state on disk"), 1);
                assert_eq!(pages_in_scratch(&run), 0);
                append(&run, 6..7).await?;
                assert_pages_after_power_loss(&run, 7).await
            });
        });
    }
}
