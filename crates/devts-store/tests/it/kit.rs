//! Tests that the test kit injects each kind of fault, passes a correct machine, and names each mistake.

use devts::rt::{self, Disk};
use devts::sim::host::Rng;
use devts::{Error, Event, Result};
use devts_store::{At, DiskMachine, Snapshot, kit};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    GlobalCounter,
    IndexOfBatch,
    EventOfBatch,
    MissingReply,
    StalePosition,
    LazySnapshot,
    MergingInstall,
    IgnoredRecordError,
    UnsyncedInstall,
    EffectBeforeWrite,
    RefusedCommand,
    ComparedPosition,
}

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event("counters.changed")]
struct Changed(u64);

type Sums = BTreeMap<u8, u64>;

/// Counters in a file, to which each change appends a checksummed copy of the position and the whole state.
struct Counters {
    file: Box<dyn rt::File>,
    len: u64,
    position: Option<Vec<u8>>,
    sums: Arc<Mutex<Sums>>,
    mistake: Mistake,
}

impl Counters {
    fn open(disk: Arc<dyn Disk>, mistake: Mistake) -> Result<Counters> {
        let file = disk.open("counters")?;
        let content = file.read()?;
        let mut rest = &content[..];
        let mut last = None;
        while let Ok(((copy, checksum), next)) = postcard::take_from_bytes::<(&[u8], u32)>(rest)
            && !copy.is_empty()
            && crc32c::crc32c(copy) == checksum
        {
            last = Some(copy);
            rest = next;
        }
        let (position, sums) = last.map(postcard::from_bytes).transpose()?.unwrap_or_default();
        let len = (content.len() - rest.len()) as u64;
        file.set_len(len)?;
        file.sync()?;
        Ok(Counters { file, len, position, sums: Arc::new(Mutex::new(sums)), mistake })
    }

    fn state(&mut self) -> Result<Sums> {
        Ok(self.sums.lock().unwrap().clone())
    }

    fn store(&mut self, sums: Sums, position: &[u8]) -> Result {
        if self.mistake == Mistake::EffectBeforeWrite {
            self.sums.lock().unwrap().clone_from(&sums);
        }
        let copy = postcard::to_vec(&(Some(position), &sums))?;
        let record = postcard::to_vec(&(&copy, crc32c::crc32c(&copy)))?;
        self.file.write_at(self.len, &record)?;
        self.len += record.len() as u64;
        *self.sums.lock().unwrap() = sums;
        if self.mistake != Mistake::StalePosition || self.position.is_none() {
            self.position = Some(position.into());
        }
        Ok(())
    }
}

impl DiskMachine for Counters {
    const NAME: &'static str = "counters";
    /// A counter, and whether to remove it instead of adding to it.
    type Command = (u8, bool);
    type Reply = Option<u64>;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn apply(&mut self, batch: Vec<((u8, bool), At)>, position: &[u8]) -> Result<Vec<Option<u64>>> {
        static GLOBAL: AtomicU64 = AtomicU64::new(0);
        let mut sums = self.state()?;
        let mut replies = Vec::new();
        for ((key, removes), at) in &batch {
            let amount = match self.mistake {
                Mistake::GlobalCounter => GLOBAL.fetch_add(1, Relaxed),
                Mistake::IndexOfBatch => batch[0].1.index(),
                Mistake::MissingReply if *removes => continue,
                Mistake::RefusedCommand if *removes => return Err(Error::msg("no such counter")),
                _ => at.index(),
            };
            let sum = sums.get(key).unwrap_or(&0) + amount;
            let announced = if self.mistake == Mistake::EventOfBatch { batch.len() as u64 } else { sum };
            at.announce([*key], || Changed(announced));
            replies.push(if *removes { sums.remove(key) } else { sums.insert(*key, sum) });
        }
        self.store(sums, position)?;
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        Ok(self.file.sync()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let sums = match self.mistake {
            Mistake::LazySnapshot => self.sums.clone(),
            _ => Arc::new(Mutex::new(self.state()?)),
        };
        let entries = (0..KEYS).filter_map(move |key| Some((key, *sums.lock().unwrap().get(&key)?)));
        Ok(Snapshot::new(entries.map(|entry| Ok(postcard::to_vec(&entry)?))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let mut sums = if self.mistake == Mistake::MergingInstall { self.state()? } else { Sums::new() };
        for record in snapshot.filter(|record| record.is_ok() || self.mistake != Mistake::IgnoredRecordError)
        {
            let (key, sum) = postcard::from_bytes(&record?)?;
            sums.insert(key, sum);
        }
        self.store(sums, position)?;
        if self.mistake == Mistake::UnsyncedInstall { Ok(()) } else { self.sync() }
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        let position = self.position.as_ref().filter(|_| self.mistake == Mistake::ComparedPosition);
        let record = postcard::to_vec(&(self.sums.lock().unwrap().clone(), position))?;
        Ok(Some((1, Snapshot::new([Ok(record)].into_iter()))))
    }
}

const KEYS: u8 = 12;

fn command(rng: &mut Rng) -> (u8, bool) {
    (rng.below(KEYS.into()) as u8, rng.percent(30))
}

/// Enough random seeds to reach even the rare situations.
const SEEDS: u64 = 12;

/// Returns whether the environment replaces [`SEEDS`] with a smaller number, or replays a single seed.
#[expect(clippy::disallowed_methods, reason = "the variables configure a test, not a node")]
fn runs_fewer_seeds() -> bool {
    let number = |name| std::env::var(name).ok()?.trim().parse::<u64>().ok();
    let count = number("DEVTS_SIM_RUNS").or_else(|| number("DEVTS_SEEDS"));
    number("DEVTS_SEED").is_some() || count.is_some_and(|count| count < SEEDS)
}

#[test]
#[ignore = "slow"]
fn correct_machine_passes_through_every_kind_of_fault() -> Result {
    let counts = kit::check(SEEDS, |disk| Counters::open(disk, Mistake::None), command, Counters::state)?;
    if runs_fewer_seeds() {
        return Ok(());
    }
    for situation in [
        "command",
        "read",
        "event",
        "`Lagged`",
        "empty batch",
        "batch of several commands",
        "power loss inside `open`",
        "power loss inside `apply`",
        "power loss inside `sync`",
        "power loss inside `install`",
        "power loss of all nodes",
        "unsynced commands lost",
        "full disk inside `apply`",
        "full disk inside `install`",
        "full disk under the Raft log",
        "failed snapshot inside `install`",
        "`install` over an older state",
        "snapshot read across `apply`",
        "snapshot read across `install`",
        "kill",
        "partition",
        "deleted files",
        "replaced instance",
    ] {
        assert!(counts.contains_key(situation), "no {situation} in {counts:#?}");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn each_mistake_is_reported_with_its_rule_and_seed() {
    for (mistake, rule) in [
        (Mistake::GlobalCounter, "is deterministic"),
        (Mistake::IndexOfBatch, "batch boundaries"),
        (Mistake::EventOfBatch, "the event `counters.changed`"),
        (Mistake::MissingReply, "one reply for each command"),
        (Mistake::StalePosition, "`applied` returns the position"),
        (Mistake::LazySnapshot, "unaffected by later calls"),
        (Mistake::IgnoredRecordError, "`install` is atomic"),
        (Mistake::UnsyncedInstall, "`install` is durable"),
        (Mistake::EffectBeforeWrite, "`StorageFull` has no effect"),
        (Mistake::RefusedCommand, "works while its disk does"),
        (Mistake::MergingInstall, "replace the whole state"),
        (Mistake::ComparedPosition, "yields the same records"),
    ] {
        let outcome = kit::check(20, move |disk| Counters::open(disk, mistake), command, Counters::state);
        let report = outcome.expect_err(rule).to_string();
        assert!(report.contains(rule) && report.contains("DEVTS_SEED="), "expected {rule:?}: {report}");
    }
}

#[test]
#[ignore = "slow"]
fn same_seed_gives_the_same_run() -> Result {
    let run = || kit::check(1, |disk| Counters::open(disk, Mistake::None), command, Counters::state);
    assert_eq!(run()?, run()?);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn machine_with_its_own_io_is_checked_in_temporary_directories() -> Result {
    static USED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    let check = |seeds, mistake| {
        let open = move |directory: &Path| {
            USED.lock().unwrap().push(directory.into());
            Counters::open(rt::directory(directory)?, mistake)
        };
        kit::check_in_directories(seeds, open, command, Counters::state)
    };
    assert!(check(1, Mistake::None)?.contains_key("replaced instance"));
    let report = check(20, Mistake::IgnoredRecordError).unwrap_err().to_string();
    assert!(report.contains("`install` is atomic"), "{report}");
    assert_eq!(USED.lock().unwrap().iter().find(|directory| directory.exists()), None);
    Ok(())
}

#[test]
fn machine_that_cannot_be_opened_is_reported() {
    let report = kit::check(1, |_| Err(Error::msg("no schema")), command, Counters::state).unwrap_err();
    assert!(report.to_string().contains("a new instance of the machine: no schema"), "{report}");
}
