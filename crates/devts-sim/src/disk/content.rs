//! Models the content of one file: the page cache, the durable bytes, and the unsynced changes between them.

use super::PowerLossSeverity;
use crate::Rng;

const SECTOR: usize = 512;

/// The amount of unsynced data above which the kernel writes a file back. This also bounds the memory used by
/// `changes`.
const WRITE_BACK_BYTES: usize = 8 << 20;

#[derive(Clone, Default)]
pub(super) struct Content {
    /// The bytes that reads return.
    cache: Vec<u8>,
    /// The bytes that survive a power loss.
    durable: Vec<u8>,
    /// The page cache as it was before `changes`, if that differs from `durable`. They only differ after a
    /// failed fsync.
    base: Option<Vec<u8>>,
    changes: Vec<Change>,
    unsynced: usize,
}

#[derive(Clone)]
enum Change {
    /// A write. `clean` is set when an fsync has failed, so that later fsyncs skip the write.
    Write {
        offset: usize,
        bytes: Vec<u8>,
        clean: bool,
    },
    SetLen(usize),
}

/// How much of a write survives a power loss.
enum WriteSurvival {
    Lost,
    Kept,
    /// The first `n` sectors survive.
    Prefix(usize),
    /// The new file length and a random subset of the sectors survive.
    Scattered(Rng),
    /// Only the new file length survives.
    LengthOnly,
}

impl Content {
    pub(super) fn len(&self) -> u64 {
        self.cache.len() as u64
    }

    pub(super) fn read(&self, offset: u64, out: &mut [u8]) -> usize {
        let start = (offset.min(self.len())) as usize;
        let count = out.len().min(self.cache.len() - start);
        out[..count].copy_from_slice(&self.cache[start..start + count]);
        count
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let offset = offset as usize;
        put(&mut self.cache, offset, bytes);
        self.changes.push(Change::Write { offset, bytes: bytes.to_vec(), clean: false });
        self.unsynced += bytes.len();
        if self.unsynced > WRITE_BACK_BYTES {
            self.sync();
        }
    }

    pub(super) fn set_len(&mut self, len: u64) {
        let len = len as usize;
        if len != self.cache.len() {
            self.cache.resize(len, 0);
            self.changes.push(Change::SetLen(len));
        }
    }

    /// Marks all pending writes as clean, as Linux does after a failed fsync.
    pub(super) fn drop_changes(&mut self) {
        for change in &mut self.changes {
            if let Change::Write { clean, .. } = change {
                *clean = true;
            }
        }
    }

    pub(super) fn sync(&mut self) {
        let dropped = self.changes.iter().any(|change| matches!(change, Change::Write { clean: true, .. }));
        if dropped || self.base.is_some() {
            self.durable = self
                .replay(
                    |clean, _| if clean { WriteSurvival::LengthOnly } else { WriteSurvival::Kept },
                    |_| true,
                )
                .0;
            self.base = Some(self.cache.clone());
        } else {
            self.apply_changes();
        }
        self.changes.clear();
        self.unsynced = 0;
    }

    /// Applies all changes to `durable` in place, which avoids copying the whole file.
    fn apply_changes(&mut self) {
        for change in &self.changes {
            match change {
                Change::Write { offset, bytes, .. } => put(&mut self.durable, *offset, bytes),
                Change::SetLen(len) => self.durable.resize(*len, 0),
            }
        }
    }

    /// Simulates a power loss, and returns the number of lost bytes.
    pub(super) fn crash(&mut self, loss: PowerLossSeverity, rng: &mut Rng) -> u64 {
        let mut dice = rng.fork();
        let mut coin = rng.fork();
        let (found, lost) = self.replay(
            |_, sectors| WriteSurvival::draw(loss, sectors, &mut dice),
            |_| match loss {
                PowerLossSeverity::Everything => false,
                PowerLossSeverity::Nothing => true,
                PowerLossSeverity::Some => coin.percent(50),
            },
        );
        *self = Content { cache: found.clone(), durable: found, ..Content::default() };
        lost
    }

    /// Replays the changes on top of the durable content, applying the part of each that survives. Returns
    /// the resulting content and the number of lost bytes.
    fn replay(
        &self,
        mut survival: impl FnMut(bool, usize) -> WriteSurvival,
        mut keeps_len: impl FnMut(usize) -> bool,
    ) -> (Vec<u8>, u64) {
        let cache = self.base.as_ref().unwrap_or(&self.durable).clone();
        let mut replay = Replay { cache, found: self.durable.clone(), lost: 0, truncation_lost: false };
        for change in &self.changes {
            match change {
                Change::Write { bytes, .. } if replay.truncation_lost => replay.lost += bytes.len() as u64,
                Change::Write { offset, bytes, clean } => {
                    let sectors = (offset + bytes.len()).div_ceil(SECTOR) - offset / SECTOR;
                    replay.write(*offset, bytes, survival(*clean, sectors));
                }
                Change::SetLen(_) if replay.truncation_lost => {}
                Change::SetLen(len) => replay.set_len(*len, keeps_len(*len)),
            }
        }
        (replay.found, replay.lost)
    }
}

/// The state of a replay: the page cache and the content that ends up on disk. `cache` is always at least as
/// long as `found`.
struct Replay {
    cache: Vec<u8>,
    found: Vec<u8>,
    lost: u64,
    /// Whether a truncation was lost, in which case all later changes are lost too.
    truncation_lost: bool,
}

impl Replay {
    fn write(&mut self, offset: usize, bytes: &[u8], mut survival: WriteSurvival) {
        put(&mut self.cache, offset, bytes);
        let first = offset / SECTOR;
        let end = offset + bytes.len();
        if survival.keeps_len() && end > self.found.len() {
            self.found.resize(self.cache.len(), 0);
        }
        for sector in first..end.div_ceil(SECTOR) {
            let start = sector * SECTOR;
            let stop = (sector + 1) * SECTOR;
            if survival.keeps(sector - first) {
                self.keep(start, stop.min(self.cache.len()));
            } else {
                self.lost += (stop.min(end) - start.max(offset)) as u64;
            }
        }
    }

    /// Persists a sector with its current content in the page cache.
    fn keep(&mut self, start: usize, stop: usize) {
        self.found.resize(stop.max(self.found.len()), 0);
        self.found[start..stop].copy_from_slice(&self.cache[start..stop]);
    }

    fn set_len(&mut self, len: usize, kept: bool) {
        let shortens = len < self.cache.len();
        self.cache.resize(len, 0);
        match (kept, shortens) {
            (true, true) => self.found.truncate(len),
            (true, false) => self.found.resize(len, 0),
            (false, shortens) => self.truncation_lost = shortens,
        }
    }
}

impl WriteSurvival {
    fn draw(loss: PowerLossSeverity, sectors: usize, rng: &mut Rng) -> WriteSurvival {
        match (loss, rng.below(10)) {
            (PowerLossSeverity::Everything, _) | (PowerLossSeverity::Some, 0..3) => WriteSurvival::Lost,
            (PowerLossSeverity::Nothing, _) | (PowerLossSeverity::Some, 3..6) => WriteSurvival::Kept,
            (PowerLossSeverity::Some, 6..8) => WriteSurvival::Prefix(rng.below(sectors as u64) as usize),
            (PowerLossSeverity::Some, 8) => WriteSurvival::Scattered(rng.fork()),
            (PowerLossSeverity::Some, _) => WriteSurvival::LengthOnly,
        }
    }

    /// Returns whether the new file length survives.
    fn keeps_len(&self) -> bool {
        matches!(self, WriteSurvival::Kept | WriteSurvival::Scattered(_) | WriteSurvival::LengthOnly)
    }

    /// Returns whether the given sector of the write survives.
    fn keeps(&mut self, sector: usize) -> bool {
        match self {
            WriteSurvival::Lost | WriteSurvival::LengthOnly => false,
            WriteSurvival::Kept => true,
            WriteSurvival::Prefix(sectors) => sector < *sectors,
            WriteSurvival::Scattered(rng) => rng.percent(50),
        }
    }
}

fn put(into: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if into.len() < offset {
        into.resize(offset, 0);
    }
    let (overwriting, appended) = bytes.split_at(bytes.len().min(into.len() - offset));
    into[offset..offset + overwriting.len()].copy_from_slice(overwriting);
    into.extend_from_slice(appended);
}
