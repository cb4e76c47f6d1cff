//! Type erasure for a disk machine. All other code reaches the user's `DiskMachine` through this file.

use super::DiskMachine;
use super::snapshot::Snapshot;
use crate::machine::At;
use crate::machine::erased::AnyReply;
use crate::machine::format::decode;
use devts::{Error, Result};
use std::fmt;

pub(crate) type EncodedCommands<'a, 'b> = &'a mut dyn Iterator<Item = (&'b [u8], At)>;

/// The replies to a batch. Each is boxed only when it is taken, because most nodes have no caller for it.
pub(crate) type Replies = Box<dyn ExactSizeIterator<Item = Box<dyn AnyReply>> + Send>;

/// The object-safe counterpart of [`DiskMachine`].
pub(crate) trait AnyDiskMachine: Send {
    fn applied(&mut self) -> Result<Option<Vec<u8>>>;
    fn apply(&mut self, batch: EncodedCommands<'_, '_>, position: &[u8]) -> Result<Replies>;
    fn sync(&mut self) -> Result;
    fn snapshot(&mut self) -> Result<Snapshot>;
    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result;
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>>;
    fn is_import(&mut self) -> Result<bool>;
    fn reusable_bytes(&mut self) -> Result<u64>;
}

/// The error of a batch that has not reached the machine, because this binary does not know a command in it.
#[derive(Debug)]
pub(super) struct Undecodable {
    index: u64,
    why: String,
}

impl fmt::Display for Undecodable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this binary cannot decode command {}: {}", self.index, self.why)
    }
}

impl std::error::Error for Undecodable {}

impl<D: DiskMachine> AnyDiskMachine for D {
    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        DiskMachine::applied(self)
    }

    fn apply(&mut self, batch: EncodedCommands<'_, '_>, position: &[u8]) -> Result<Replies> {
        let mut decoded = Vec::with_capacity(batch.size_hint().0);
        for (command, at) in batch {
            decoded.push((decode(command).map_err(|why| Undecodable { index: at.index(), why })?, at));
        }
        let replies = DiskMachine::apply(self, decoded, position)?;
        Ok(Box::new(replies.into_iter().map(|reply| Box::new(reply) as Box<dyn AnyReply>)))
    }

    fn sync(&mut self) -> Result {
        DiskMachine::sync(self)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        DiskMachine::snapshot(self)
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        DiskMachine::install(self, snapshot, position)
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        DiskMachine::snapshot_to_compare(self)
    }

    fn is_import(&mut self) -> Result<bool> {
        DiskMachine::is_import(self)
    }

    fn reusable_bytes(&mut self) -> Result<u64> {
        DiskMachine::reusable_bytes(self)
    }
}

/// Formats an error of the user's machine and its causes on one line.
pub(super) fn describe(error: &Error) -> String {
    error.chain().map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
