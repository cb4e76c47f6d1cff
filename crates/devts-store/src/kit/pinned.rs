//! A snapshot that is read slowly while its machine changes. The store would read one of a test's size at
//! once.

use super::engine::Engine;
use super::reference::Reference;
use super::report::Rule;
use crate::disk_machine::snapshot::Snapshot;
use devts::Result;
use devts::sim::host::Rng;

pub(super) struct Pinned {
    version: usize,
    /// The records of another snapshot of the same version, which was read at once.
    expected: Vec<Vec<u8>>,
    read: Vec<Vec<u8>>,
    rest: Snapshot,
}

impl Pinned {
    pub(super) fn new(engine: &mut dyn Engine, version: usize) -> Result<Pinned> {
        let rest = engine.snapshot()?;
        Ok(Pinned { version, expected: engine.snapshot()?.collect::<Result<_>>()?, read: Vec::new(), rest })
    }

    /// Reads a few records. Returns whether the snapshot is complete.
    pub(super) fn advance(&mut self, rng: &mut Rng) -> Result<bool> {
        for _ in 0..rng.below(self.expected.len() as u64 / 4 + 2) {
            let Some(record) = self.rest.next() else { return Ok(true) };
            self.read.push(record?);
        }
        Ok(false)
    }

    pub(super) fn check(self, reference: &Reference) -> Result {
        if self.read == self.expected {
            return Ok(());
        }
        // Different bytes may still encode the same state.
        reference.check_snapshot(self.version, &self.expected, Rule::COMPLETE)?;
        reference.check_snapshot(self.version, &self.read, Rule::PINNED)
    }
}
