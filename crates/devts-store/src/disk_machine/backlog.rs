//! The committed commands that a disk machine has not applied yet.

use crate::storage::record::Position;
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// The target size of a batch. The last command may exceed it.
const BATCH_BYTES: usize = 1 << 20;
/// The size that is charged per command in addition to its payload.
const OVERHEAD: usize = 256;

#[derive(Debug)]
struct Pending {
    position: Position,
    payload: Bytes,
    since: Duration,
}

/// The commands in log order. A batch stays here while it is being applied.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    commands: VecDeque<Pending>,
    bytes: usize,
}

impl Backlog {
    pub(crate) fn push(&mut self, position: Position, payload: Bytes, now: Duration) {
        self.bytes += payload.len() + OVERHEAD;
        self.commands.push_back(Pending { position, payload, since: now });
    }

    /// Removes the commands up to and including this index.
    pub(crate) fn remove_until(&mut self, index: u64) {
        let count = self.commands.partition_point(|command| command.position.index <= index);
        self.bytes -=
            self.commands.drain(..count).map(|command| command.payload.len() + OVERHEAD).sum::<usize>();
    }

    /// Returns the index and the payload of the first commands.
    pub(crate) fn batch(&self) -> Vec<(u64, Bytes)> {
        let mut batch = Vec::with_capacity(self.commands.len().min(BATCH_BYTES / OVERHEAD));
        let mut bytes = 0;
        for command in &self.commands {
            batch.push((command.position.index, command.payload.clone()));
            bytes += command.payload.len() + OVERHEAD;
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        batch
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn first(&self) -> Option<Position> {
        self.commands.front().map(|command| command.position)
    }

    pub(crate) fn last(&self) -> Option<Position> {
        self.commands.back().map(|command| command.position)
    }

    /// Returns how long the first command has been waiting.
    pub(crate) fn lag(&self, now: Duration) -> Duration {
        self.commands.front().map_or(Duration::ZERO, |command| now.saturating_sub(command.since))
    }
}
