//! The three instances, and the record of the writes that they have acknowledged.

use super::volume::Volume;
use super::{Kind, RIG};
use crate::child;
use crate::parent::TIMEOUT;
use devts::{Error, Result};
use devts_harness::{Directory, Fleet, Logs, wait_within};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub(super) const EVERYONE: [usize; 3] = [0, 1, 2];
/// What a leader logs when it sends a snapshot of the `Machine`.
const TRANSFER: &str = "sending the state of `in-memory`";
/// A checkpoint takes only a few times as long.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

type Numbers = BTreeMap<Kind, BTreeSet<u64>>;

pub(super) struct Hosts {
    /// Dropped first, because a volume with open files cannot be unmounted.
    fleet: Fleet,
    instances: Vec<Instance>,
    /// The number of processes so far. Each writes numbers from a range of its own.
    starts: u64,
    acknowledged: Numbers,
    /// Whether a [`TRANSFER`] has been logged since the last start.
    has_transferred: bool,
    /// Holds the images, so it is dropped last.
    _directory: Directory,
}

struct Instance {
    volume: Volume,
    /// What the process has last reported as its data.
    stored: Numbers,
    is_installing: bool,
}

impl Hosts {
    pub(super) fn create(file_system: &str) -> Result<Hosts> {
        let directory = Directory::new(RIG.name);
        let mut fleet = Fleet::new(directory.path(), EVERYONE.len(), Logs::Captured)?;
        fleet.set_for_all("RUST_LOG", "info"); // the rig waits for a line of the log
        let instance = |index: usize| {
            let volume = Volume::format(directory.path().join(index.to_string()), file_system)?;
            fleet.set(index, "DEVTS_DATA", volume.path().join("data"));
            Ok(Instance { volume, stored: Numbers::new(), is_installing: false })
        };
        Ok(Hosts {
            instances: EVERYONE.into_iter().map(instance).collect::<Result<_>>()?,
            fleet,
            starts: 0,
            acknowledged: Kind::ALL.map(|kind| (kind, BTreeSet::new())).into(),
            has_transferred: false,
            _directory: directory,
        })
    }

    pub(super) fn start(&mut self, indexes: &[usize]) -> Result {
        indexes.iter().try_for_each(|index| self.instances[*index].volume.mount())?;
        self.has_transferred = false;
        for &index in indexes {
            self.starts += 1;
            self.fleet.set(
                index,
                "DEVTS_RUNTIME",
                if self.starts.is_multiple_of(2) { "smol" } else { "tokio" },
            );
            let first_number = (self.starts << 32).to_string();
            self.fleet.start(index, std::env::current_exe()?, &[RIG.name, child::FLAG, &first_number])?;
            let instance = &mut self.instances[index];
            instance.stored.clear();
            instance.is_installing = false;
        }
        Ok(())
    }

    /// The shutdown interrupts the writes and fsyncs of the dying processes. It must not come first, because
    /// ext4 can report success for an fsync that it interrupts, which a machine without power cannot.
    pub(super) fn cut_power(&mut self, indexes: &[usize]) -> Result {
        for index in indexes {
            self.fleet[*index].start_kill();
            self.instances[*index].volume.press_switch();
        }
        indexes.iter().try_for_each(|index| self.instances[*index].volume.wait_until_off())?;
        for index in indexes {
            self.fleet[*index].stdout().rest()?.iter().try_for_each(|line| self.on_line(*index, line))?;
            self.fleet.kill(*index);
            self.instances[*index].volume.unmount()?;
        }
        Ok(())
    }

    /// Waits until so many further writes of each kind have been acknowledged.
    pub(super) fn wait_for_writes(&mut self, count: usize) -> Result {
        let goals = Kind::ALL.map(|kind| (kind, self.acknowledged[&kind].len() + count));
        self.wait_until("acknowledged writes", |hosts| {
            goals.iter().all(|(kind, goal)| hosts.acknowledged[kind].len() >= *goal)
        })
    }

    /// Waits until one of these instances is writing the file of a checkpoint.
    pub(super) fn wait_for_checkpoint(&mut self, indexes: &[usize], kind: Kind) -> Result {
        let is_unfinished = |name: &str| name.starts_with("state-") && name.ends_with(".new");
        let is_writing = |instance: &Instance| {
            let entries = std::fs::read_dir(instance.volume.path().join("data").join(kind.name()));
            entries
                .into_iter()
                .flatten()
                .flatten()
                .any(|entry| is_unfinished(&entry.file_name().to_string_lossy()))
        };
        self.wait_until("a checkpoint", |hosts| {
            indexes.iter().any(|index| is_writing(&hosts.instances[*index]))
        })
    }

    pub(super) fn wait_for_transfer(&mut self) -> Result {
        self.wait_until("the transfer of a snapshot", |hosts| hosts.has_transferred)
    }

    pub(super) fn wait_for_install(&mut self, index: usize) -> Result {
        self.wait_until("the install of a snapshot", |hosts| hosts.instances[index].is_installing)
    }

    /// Waits until each instance has all writes that have been acknowledged so far, and returns their number.
    pub(super) fn check(&mut self) -> Result<usize> {
        let expected = self.acknowledged.clone();
        let mut missing = Vec::new();
        let outcome = wait_within(TIMEOUT, "all acknowledged writes", || {
            if let Err(error) = self.read_output() {
                return Some(Err(error));
            }
            missing = self.missing(&expected);
            missing.is_empty().then_some(Ok(()))
        });
        let outcome = outcome.unwrap_or_else(|_| Err(Error::msg(missing.join(", "))));
        outcome.map_err(|error| Error::msg(format!("the data has not survived a power failure: {error}")))?;
        Ok(expected.values().map(BTreeSet::len).sum())
    }

    fn missing(&self, expected: &Numbers) -> Vec<String> {
        let mut missing = Vec::new();
        for (index, instance) in self.instances.iter().enumerate() {
            for (kind, expected) in expected {
                let Some(stored) = instance.stored.get(kind) else {
                    missing.push(format!("{kind:?} on instance {index} has not started"));
                    continue;
                };
                let lost: Vec<&u64> = expected.difference(stored).collect();
                if let Some(first) = lost.first() {
                    missing.push(format!(
                        "{kind:?} on instance {index} is missing {} writes from {first:#x} on",
                        lost.len()
                    ));
                }
            }
        }
        missing
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&Hosts) -> bool) -> Result {
        let deadline = Instant::now() + 3 * TIMEOUT;
        while Instant::now() < deadline {
            self.read_output()?;
            if condition(self) {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(Error::msg(format!("timed out waiting for {what}")))
    }

    /// Fails if a process has exited.
    fn read_output(&mut self) -> Result {
        self.fleet.check_running()?;
        for index in self.fleet.running() {
            let process = &self.fleet[index];
            while let Some(line) = process.stderr().try_next_line() {
                self.has_transferred |= line.contains(TRANSFER);
            }
            let lines: Vec<String> = std::iter::from_fn(|| process.stdout().try_next_line()).collect();
            lines.iter().try_for_each(|line| self.on_line(index, line))?;
        }
        Ok(())
    }

    /// [`program`](super::program) lists the lines.
    fn on_line(&mut self, index: usize, line: &str) -> Result {
        // The kill may have cut off the last line.
        let Some(line) = line.strip_suffix('.') else { return Ok(()) };
        let unknown = || Error::msg(format!("cannot parse the line {line:?}"));
        let kind = |name: &str| Kind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(unknown);
        match &line.split_whitespace().collect::<Vec<_>>()[..] {
            ["wrote", name, number] => {
                _ = self.acknowledged.entry(kind(name)?).or_default().insert(number.parse()?)
            }
            ["has", name, numbers @ ..] => {
                let numbers = numbers.iter().map(|number| Ok(number.parse()?)).collect::<Result<_>>()?;
                self.instances[index].stored.insert(kind(name)?, numbers);
            }
            ["installing"] => self.instances[index].is_installing = true,
            _ => return Err(unknown()),
        }
        Ok(())
    }
}
