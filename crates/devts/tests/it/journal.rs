//! Tests the journal on simulated disks: every successful commit survives crashes, power losses, full disks
//! and failed fsyncs.

use devts::NodeId;
use devts::data::{Checkpoint, DataError, Found, Identity, Journal, Owner};
use devts::rt::{self, Runtime};
use devts_fixtures::forward;
use devts_sim::{Disk, Rng, World};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

const SEEDS: u64 = 1000;
/// The step by which a long segment grows.
const STEP: u64 = 256 << 10;

fn owner() -> Owner {
    Owner { cluster: String::new(), kind: "test".into(), node: None }
}

type Files = BTreeMap<String, Vec<u8>>;

/// Reads the log segments and checkpoints of a directory, skipping other files such as the lock and the
/// README.
fn files(runtime: &impl Runtime, directory: &str) -> Files {
    let disk = runtime.disk(Path::new(directory)).unwrap();
    let names = disk.list().unwrap().into_iter().filter(|name| name.contains('-'));
    names.map(|name| (name.clone(), disk.read(&name).unwrap())).collect()
}

fn put(runtime: &impl Runtime, directory: &str, files: &Files) {
    let disk = runtime.disk(Path::new(directory)).unwrap();
    files.iter().for_each(|(name, content)| disk.open(name).unwrap().write_at(0, content).unwrap());
}

fn try_open(runtime: &impl Runtime) -> Result<(Journal, Found), DataError> {
    let new = Identity { node: NodeId::new(1).unwrap(), disk: 1 };
    Journal::open(runtime.disk(Path::new("data")).unwrap(), &owner(), new)
}

fn open(runtime: &impl Runtime, disk: &Disk) -> (Journal, Found) {
    loop {
        match try_open(runtime) {
            Ok(opened) => return opened,
            Err(DataError::Io { source, .. }) if source.kind() == ErrorKind::StorageFull => {
                disk.set_full(false)
            }
            Err(DataError::Io { .. }) => {} // a failed fsync: retry, as a restart would
            Err(error) => panic!("{error}"),
        }
    }
}

/// Returns the highest recovered record number, and asserts that there are no holes. Records are consecutive
/// numbers, and a checkpoint stores the last number that it covers.
fn last(found: &Found) -> u64 {
    let number = |bytes: &[u8]| u64::from_le_bytes(bytes[..8].try_into().unwrap());
    let state = found.state.as_ref().map_or(0, |state| number(state));
    found.commits.iter().flat_map(|commit| commit.chunks(24)).map(number).fold(state, |last, next| {
        assert!(next <= last + 1, "{next} follows {last}");
        last.max(next)
    })
}

/// A process that writes to the journal. `next` is the next record number, and `durable` is the last
/// committed one.
struct Process {
    journal: Journal,
    next: u64,
    durable: u64,
    checkpoint: Option<(Checkpoint, u64)>,
}

impl Process {
    fn push(&mut self, records: u64) {
        for _ in 0..records {
            let mut record = [7; 24];
            record[..8].copy_from_slice(&self.next.to_le_bytes());
            self.journal.push(&record);
            self.next += 1;
        }
    }

    fn step(&mut self, disk: &Disk, rng: &mut Rng) -> io::Result<()> {
        match rng.below(100) {
            0..70 => {
                self.push(1 + rng.below(40));
                self.journal.commit()?;
                self.durable = self.next - 1;
            }
            70..80 if self.checkpoint.is_none() => {
                self.checkpoint = Some((self.journal.checkpoint()?, self.next - 1));
                self.durable = self.next - 1;
            }
            80..90 => {
                if let Some((checkpoint, last)) = self.checkpoint.take() {
                    let mut state = vec![0; 8 + rng.below(3000) as usize];
                    state[..8].copy_from_slice(&last.to_le_bytes());
                    _ = checkpoint.store(&state); // a failed checkpoint does not fail the journal
                }
            }
            90..93 => {
                disk.set_late(rng.percent(50));
                disk.set_full(true);
            }
            93..97 => disk.set_full(false),
            97 => disk.fail_next_sync(),
            _ => {}
        }
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn acknowledged_records_survive_power_losses_full_disks_and_failed_syncs() {
    check_faults(SEEDS, false);
}

#[test]
#[ignore = "slow"]
fn acknowledged_records_survive_the_same_faults_in_preallocated_space() {
    check_faults(SEEDS / 10, true);
}

/// With `fills_first_step`, each process first commits so much that its later commits preallocate.
fn check_faults(seeds: u64, fills_first_step: bool) {
    for seed in 0..seeds {
        let mut rng = Rng::new(seed);
        let world = World::new(seed);
        let machine = world.machine("n1");
        let disk = machine.disk();
        let mut durable = 0;
        for _life in 0..6 {
            let (journal, found) = open(&machine, &disk);
            let last = last(&found);
            assert!(last >= durable, "seed {seed}: {durable} was acknowledged, and the disk holds {last}");
            let mut process = Process { journal, next: last + 1, durable: last, checkpoint: None };
            if fills_first_step {
                process.push(STEP / 24 - rng.below(100));
            }
            for _ in 0..rng.below(60) {
                match process.step(&disk, &mut rng) {
                    Err(_) if process.journal.is_failed() => break,
                    Err(error) => assert_eq!(error.kind(), ErrorKind::StorageFull),
                    Ok(()) => {}
                }
            }
            durable = process.durable;
            disk.set_full(rng.percent(20));
            match rng.percent(70) {
                true => disk.crash(&mut rng),
                false => disk.detach(),
            }
        }
    }
}

fn commit(journal: &mut Journal, record: &[u8]) {
    journal.push(record);
    journal.commit().unwrap();
}

/// Returns a journal whose next small commit preallocates.
fn with_first_step_filled(runtime: &impl Runtime) -> Journal {
    let (mut journal, _) = try_open(runtime).unwrap();
    commit(&mut journal, &vec![7; STEP as usize]);
    journal
}

#[test]
fn small_commits_do_not_change_the_length_of_a_long_segment() {
    let machine = World::new(1).machine("n1");
    let mut journal = with_first_step_filled(&machine);
    for _ in 0..3 {
        commit(&mut journal, b"small");
        assert_eq!(files(&machine, "data")["log-0"].len() as u64, 2 * STEP);
    }
    drop(journal);
    assert_eq!(try_open(&machine).unwrap().1.commits[1..], [&b"small"[..]; 3]);
}

/// The format allows preallocated space only in the last segment.
#[test]
fn completed_segment_ends_with_its_last_commit() {
    let machine = World::new(1).machine("n1");
    let mut journal = with_first_step_filled(&machine);
    commit(&mut journal, b"small");
    drop(journal.checkpoint().unwrap());
    assert!(files(&machine, "data")["log-0"].ends_with(b"small"));
}

#[test]
fn commit_succeeds_if_only_the_preallocation_does_not_fit() {
    for is_reported_late in [false, true] {
        let machine = World::new(1).machine("n1");
        let mut journal = with_first_step_filled(&machine);
        machine.disk().set_late(is_reported_late);
        machine.disk().set_capacity(Some(STEP + STEP / 2));
        commit(&mut journal, b"small");
        assert!(files(&machine, "data")["log-0"].ends_with(b"small"));
    }
}

#[test]
fn corrupt_commit_before_preallocated_space_is_refused() {
    let world = World::new(1);
    let machine = world.machine("n1");
    let mut journal = with_first_step_filled(&machine);
    let start = files(&machine, "data")["log-0"].len();
    commit(&mut journal, b"small");
    drop(journal);
    let file = Runtime::disk(&machine, Path::new("data")).unwrap().open("log-0").unwrap();
    let intact = file.read().unwrap();
    let frame_len = 12 + b"small".len();
    for (offset, byte) in intact.iter().enumerate().skip(start).take(frame_len) {
        file.write_at(offset as u64, &[byte ^ 1]).unwrap();
        let Err(DataError::Damaged { at, .. }) = try_open(&machine) else {
            panic!("byte {offset} is ignored")
        };
        assert_eq!(at, start as u64);
        file.write_at(offset as u64, &[*byte]).unwrap();
    }
}

/// Simulates two incremental backups into one directory, where the second does not delete the files of the
/// first.
#[test]
fn backup_copied_over_an_older_backup_opens_with_the_newest_state() {
    let machine = World::new(1).machine("n1");
    let mut copy = BTreeMap::new();
    for state in [b"A", b"B"] {
        let (mut journal, _) = try_open(&machine).unwrap();
        journal.push(b"a record");
        journal.checkpoint().unwrap().store(state).unwrap();
        drop(journal);
        copy.extend(files(&machine, "data"));
    }
    assert_eq!(copy.len(), 4, "{:?}", copy.keys());
    put(&machine, "data", &copy);
    for _ in 0..2 {
        assert_eq!(try_open(&machine).unwrap().1, Found { state: Some(b"B"[..].into()), commits: vec![] });
    }
}

/// Copies each file at a different moment, as `cp -r` does. If the copy opens, it must contain every record
/// that was durable when copying started.
#[test]
fn copy_of_a_live_journal_is_complete_or_reported_as_incomplete() {
    let mut opened = 0;
    let mut refused = 0;
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let world = World::new(seed);
        let [machine, other] = ["n1", "n2"].map(|name| world.machine(name));
        let (journal, _) = try_open(&machine).unwrap();
        let mut process = Process { journal, next: 1, durable: 0, checkpoint: None };
        let mut run = |steps| {
            for _ in 0..steps {
                // Start a new segment early, as the journal does after 16 MiB.
                match rng.below(8) {
                    0 => drop(process.journal.checkpoint().unwrap()),
                    _ => process.step(&Disk::new(), &mut rng).unwrap(),
                }
            }
            process.durable
        };
        let durable = run(30);
        let source = Runtime::disk(&machine, Path::new("data")).unwrap();
        let mut copy = Files::new();
        let mut rng_order = Rng::new(!seed);
        let mut names = source.list().unwrap();
        names.sort_by_cached_key(|_| rng_order.below(1000)); // file systems list in any order
        for name in names {
            copy.extend(source.read(&name).ok().map(|content| (name, content))); // may have been deleted
            run(5);
        }
        put(&other, "data", &copy);
        match try_open(&other) {
            Ok((_, found)) => {
                opened += 1;
                assert!(last(&found) >= durable, "seed {seed}"); // `last` also fails for a hole
            }
            Err(error @ DataError::Incomplete { .. }) => {
                refused += 1;
                assert!(error.to_string().contains("copied while the node was running"), "{error}");
            }
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    assert!(opened > 0 && refused > 0, "{opened}, {refused}");
}

/// Some file systems compress or deduplicate blocks, which would shrink the reserved space.
#[test]
fn reserve_file_is_incompressible() {
    let machine = World::new(1).machine("n1");
    let (mut journal, _) = try_open(&machine).unwrap();
    journal.set_reserve(1 << 20);
    journal.fill_reserve().unwrap();
    let content = Runtime::disk(&machine, Path::new("data")).unwrap().read("reserve").unwrap();
    let words: BTreeSet<&[u8]> = content.chunks(8).collect();
    assert_eq!((content.len(), words.len()), (1 << 20, 1 << 17));
}

#[test]
fn mix_of_files_from_two_journals_is_refused() {
    let machine = World::new(1).machine("n1");
    let open = |directory: &str, disk| {
        let new = Identity { node: NodeId::new(1).unwrap(), disk };
        Journal::open(Runtime::disk(&machine, Path::new(directory)).unwrap(), &owner(), new)
    };
    // The node lost its disk after a backup and started with an empty one.
    for (directory, checkpoints) in [("lost", 2), ("new", 1)] {
        let (mut journal, _) = open(directory, checkpoints).unwrap();
        (0..checkpoints).for_each(|_| journal.checkpoint().unwrap().store(b"state").unwrap());
    }
    let lost = files(&machine, "lost");
    let new = files(&machine, "new");
    put(&machine, "lost", &new);
    let Err(DataError::Mixed { file, other }) = open("lost", 3) else { panic!("the journal was accepted") };
    assert_eq!((&*file, &*other), ("log-1", "log-2"));
    assert_eq!(files(&machine, "lost"), new.into_iter().chain(lost).collect());
}

#[test]
fn failed_journal_repeats_the_original_error() {
    let world = World::new(1);
    let machine = world.machine("n1");
    let (mut journal, _) = try_open(&machine).unwrap();
    journal.push(b"one");
    machine.disk().fail_next_sync();
    let first = journal.commit().unwrap_err().to_string();
    let later = journal.commit().unwrap_err().to_string();
    assert!(later.starts_with("an earlier write has failed") && later.ends_with(&first), "{later}");
}

#[test]
fn a_long_segment_opens_on_a_full_disk() {
    let world = World::new(1);
    let machine = world.machine("n1");
    let disk = machine.disk();
    let record = vec![7; 5 << 20];
    let (mut journal, _) = try_open(&machine).unwrap();
    journal.push(&record);
    journal.commit().unwrap();
    drop(journal);
    disk.set_full(true);
    assert_eq!(try_open(&machine).unwrap().1.commits, [&record[..]]);
}

/// Otherwise the next process could read files that the pending checkpoint is about to delete.
#[test]
fn pending_checkpoint_keeps_the_directory_locked() {
    let machine = World::new(1).machine("n1");
    let (mut journal, _) = try_open(&machine).unwrap();
    let checkpoint = journal.checkpoint().unwrap();
    drop(journal);
    assert!(matches!(try_open(&machine), Err(DataError::InUse)));
    checkpoint.store(b"state").unwrap();
    assert!(try_open(&machine).is_ok());
}

/// A disk on which every file is already gone when it is removed, as if a concurrent checkpoint had deleted
/// it.
#[derive(Debug)]
struct Shared(Arc<dyn rt::Disk>);

impl rt::Disk for Shared {
    forward!(0: open, list, rename, sync, lock);

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)?;
        self.0.remove(name)
    }
}

#[test]
fn concurrent_checkpoints_can_delete_the_same_files() {
    let machine = World::new(1).machine("n1");
    let disk = Shared(Runtime::disk(&machine, Path::new("data")).unwrap());
    let new = Identity { node: NodeId::new(1).unwrap(), disk: 1 };
    let (mut journal, _) = Journal::open(Arc::new(disk), &owner(), new).unwrap();
    let [earlier, later] = [(); 2].map(|()| journal.checkpoint().unwrap());
    later.store(b"later").unwrap();
    earlier.store(b"earlier").unwrap();
    drop(journal);
    assert_eq!(try_open(&machine).unwrap().1.state.as_deref(), Some(&b"later"[..]));
}
