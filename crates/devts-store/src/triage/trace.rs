//! Finds a command that ends the process, or that fails as one of a batch.
//!
//! Such a command fails again after each start, before the node has caught up with a leader. Until then, the
//! node writes a *mark* before it applies commands, and each start narrows down the mark of the previous one:
//!
//! 1. Without a mark, the node applies batches, and marks the index at which each ends.
//! 2. With such a mark, it applies the commands up to that index one at a time, and marks the id of each.
//! 3. With the mark of an id, it reports that command before it applies it again.
//!
//! A mark is only a hint, so it is not synced, and errors are ignored. One that remains after a kill merely
//! slows down the next start. The file has the index and the id (8 bytes each), and their CRC-32C (4 bytes),
//! little endian.

use devts::rt::{Disk, File};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

const FILE: &str = ".applying";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Mark {
    /// The last index of the commands that were being applied.
    until: u64,
    /// The id of the command, or 0 if there were several.
    id: u64,
}

impl Mark {
    fn encode(self) -> Vec<u8> {
        let body = [self.until, self.id].map(u64::to_le_bytes).concat();
        [&body[..], &crc32c::crc32c(&body).to_le_bytes()].concat()
    }

    fn decode(file: &[u8]) -> Option<Mark> {
        let (until, rest) = file.split_first_chunk()?;
        let mark = Mark { until: u64::from_le_bytes(*until), id: u64::from_le_bytes(*rest.first_chunk()?) };
        (mark.encode() == file).then_some(mark)
    }
}

/// The methods that read or write the mark block. The default has no file, and is never on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trace(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    disk: Option<Arc<dyn Disk>>,
    /// The mark of the previous process.
    previous: OnceLock<Mark>,
    /// The last index of the Raft log when this process started.
    log_end: AtomicU64,
    is_on: AtomicBool,
}

impl Trace {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Trace {
        Trace(Arc::new(Shared { disk: Some(disk), ..Shared::default() }))
    }

    /// Starts tracing, unless this process has done so before. The caller must have locked the directory.
    pub(crate) fn start(&self, log_end: u64) {
        let Some(disk) = &self.0.disk else { return };
        self.0.previous.get_or_init(|| {
            self.0.log_end.store(log_end, Relaxed);
            self.0.is_on.store(true, Relaxed);
            disk.read(FILE).ok().and_then(|file| Mark::decode(&file)).unwrap_or_default()
        });
    }

    /// Stops tracing. If it was on, returns the blocking work that removes the mark.
    pub(crate) fn stop(&self) -> Option<impl FnOnce() + Send + use<>> {
        let disk = self.0.disk.clone().filter(|_| self.0.is_on.swap(false, Relaxed))?;
        Some(move || _ = disk.remove(FILE))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_on.load(Relaxed)
    }

    /// Returns whether the command at this index must be applied by itself. A command that has failed before
    /// was committed, so a majority has it in its Raft log already, and later ones need not be slowed down.
    pub(crate) fn isolates(&self, index: u64) -> bool {
        index <= self.previous().until.min(self.0.log_end.load(Relaxed))
    }

    /// Returns whether the previous process has ended while it applied this command.
    pub(super) fn has_ended_in(&self, id: u64) -> bool {
        id != 0 && id == self.previous().id
    }

    /// Makes the next process isolate the commands up to this index, unless the mark is removed before.
    pub(crate) fn mark_batch(&self, until: u64) {
        self.write(self.open().as_deref(), Mark { until, id: 0 });
    }

    pub(super) fn during_command<T>(&self, id: u64, index: u64, apply: impl FnOnce() -> T) -> T {
        // The file stays open, because a mark that could not be removed would blame the command.
        let file = self.open();
        self.write(file.as_deref(), Mark { until: index, id });
        let outcome = apply();
        self.write(file.as_deref(), Mark { until: index, id: 0 });
        outcome
    }

    fn previous(&self) -> Mark {
        self.0.previous.get().copied().filter(|_| self.is_on()).unwrap_or_default()
    }

    fn open(&self) -> Option<Box<dyn File>> {
        self.0.disk.as_ref()?.open(FILE).ok()
    }

    fn write(&self, file: Option<&dyn File>, mark: Mark) {
        let mark = Mark { until: mark.until.max(self.previous().until), ..mark };
        if let Some(file) = file {
            _ = file.write_at(0, &mark.encode());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Mark;

    #[test]
    fn torn_mark_is_ignored() {
        let mark = Mark { until: 7, id: 9 };
        let mut file = mark.encode();
        assert_eq!(Mark::decode(&file), Some(mark));
        assert_eq!(Mark::decode(&file[..19]), None);
        file[8] ^= 1;
        assert_eq!(Mark::decode(&file), None);
    }
}
