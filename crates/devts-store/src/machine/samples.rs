//! The digests that a node has taken of its state, for either kind of state machine.
//!
//! All nodes take a sample after the first command of each *period*, by the commands' timestamps. So they
//! choose the same commands without a marker in the Raft log, which older releases could not apply. A period
//! is [`MIN_PERIOD`] times a power of two, so nodes with different periods still have samples in common.

use super::digest::Digest;
use std::collections::VecDeque;
use std::time::Duration;

pub(crate) const MIN_PERIOD: Duration = Duration::from_secs(60);
/// The minimum interval between two samples. After a restart, a node may apply many minutes' worth of
/// commands at once.
pub(crate) const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples that are kept for comparison with lagging nodes.
const KEPT: usize = 64;

/// The digest of a node's state after some command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) digest: Digest,
    /// The hash of the [order of its maps](super::map_order). A disk machine has none, and neither has 0.1.6.
    pub(crate) map_order: Option<u64>,
    /// Whether it was taken from the state that serves reads, rather than from a replay of the commands.
    pub(crate) is_served: bool,
    /// The tag that a disk machine has given its records, or 0. Only samples with equal tags are comparable.
    pub(crate) tag: u32,
}

/// Returns whether a command that moves the time from `before` to `after` is the first of its period.
pub(crate) fn starts_period(before: Duration, after: Duration, period: Duration) -> bool {
    after.as_secs() / period.as_secs() > before.as_secs() / period.as_secs()
}

/// The last samples with the indexes of their commands, newest first.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<(u64, Sample)>);

impl Samples {
    pub(crate) fn add(&mut self, index: u64, sample: Sample) {
        self.0.retain(|(other, _)| *other != index);
        self.0.truncate(KEPT - 1);
        self.0.push_front((index, sample));
    }

    /// Returns the newest sample, with the index of the command after which it was taken.
    pub(crate) fn last(&self) -> Option<(u64, Sample)> {
        self.0.front().copied()
    }

    /// Returns the sample of the state after this command, if this node has taken one.
    pub(crate) fn get(&self, index: u64) -> Option<Sample> {
        self.0.iter().find(|(other, _)| *other == index).map(|(_, sample)| *sample)
    }
}
