//! How much a queue may hold. Its unfinished jobs and its dead letters are bounded separately, by this rule.
//!
//! Each queue has a capacity of its own. The first [`QUEUE_BYTES`] of all queues also share [`SHARED_BYTES`],
//! which bounds the memory of a service with many queues. So that full queues cannot block a healthy one,
//! each queue can always use an equal part of that, and at least [`RESERVED_BYTES`].

use super::limits::{
    JOB_BYTES_IF_RAISED, MAX_QUEUE_BYTES, QUEUE_BYTES, QUEUE_JOBS, RESERVED_BYTES, SHARED_BYTES, TOTAL_BYTES,
};
use serde::{Deserialize, Serialize};

/// The two things that a queue holds, each within a capacity of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    Unfinished,
    Dead,
}

/// What a queue holds of one kind: either unfinished jobs or dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Amount {
    pub(crate) jobs: u64,
    pub(crate) bytes: u64,
    /// How many other queues hold some of this kind.
    pub(crate) others: u64,
    /// What the other queues use of [`SHARED_BYTES`].
    pub(crate) shared_by_others: u64,
}

/// What a queue holds. It travels between releases as CBOR with named fields, so a new field needs a default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) unfinished: Amount,
    pub(crate) dead: Amount,
    pub(crate) running: u64,
    /// The size of all jobs and dead letters of all queues.
    pub(crate) total_bytes: u64,
    /// The capacity that a pusher has raised the queue to.
    pub(crate) raised: Option<Capacity>,
    #[serde(default)]
    pub(crate) activity: Activity,
    /// The waiting jobs of the lane that a query has named.
    #[serde(default)]
    pub(crate) waiting_in_lane: Option<u64>,
}

/// What a queue shows of its workers, apart from running jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Activity {
    /// No attempt has ended yet.
    #[default]
    Unused,
    Idle,
    /// Jobs are postponed, or wait for a retry.
    Retrying,
}

impl Usage {
    /// Returns the capacity for a caller with this setting.
    ///
    /// A caller without a setting follows one that has raised the capacity. Otherwise a large backlog would
    /// make its pushes fail.
    pub(crate) fn capacity(self, setting: Option<Capacity>) -> Capacity {
        setting.or(self.raised).unwrap_or_default()
    }

    /// Returns how much of that capacity the other queues leave for unfinished jobs.
    pub(crate) fn available(self, setting: Option<Capacity>) -> Capacity {
        let capacity = self.capacity(setting).beside_others(self.unfinished);
        let in_store = self.unfinished.bytes + TOTAL_BYTES.saturating_sub(self.total_bytes);
        Capacity { bytes: capacity.bytes.min(in_store.max(RESERVED_BYTES)), ..capacity }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Capacity {
    pub(crate) jobs: u64,
    pub(crate) bytes: u64,
}

impl Default for Capacity {
    fn default() -> Capacity {
        Capacity { jobs: QUEUE_JOBS, bytes: QUEUE_BYTES }
    }
}

impl Capacity {
    /// Returns the capacity for this many jobs. Beyond the default, the size grows with their number.
    pub(crate) fn for_jobs(jobs: u64) -> Capacity {
        let bytes = if jobs > QUEUE_JOBS { jobs.saturating_mul(JOB_BYTES_IF_RAISED) } else { QUEUE_BYTES };
        Capacity { jobs, bytes: bytes.min(MAX_QUEUE_BYTES) }
    }

    pub(crate) fn at_least(self, other: Capacity) -> Capacity {
        Capacity { jobs: self.jobs.max(other.jobs), bytes: self.bytes.max(other.bytes) }
    }

    /// Returns what remains of this capacity while the other queues hold what they do.
    pub(crate) fn beside_others(self, amount: Amount) -> Capacity {
        let reserve = (SHARED_BYTES / (amount.others + 1)).max(RESERVED_BYTES);
        let share = SHARED_BYTES.saturating_sub(amount.shared_by_others).max(reserve);
        Capacity { bytes: self.bytes.min(self.bytes.saturating_sub(QUEUE_BYTES) + share), ..self }
    }

    /// Returns the part that any bulk push may fill. It is below the level that is logged as a warning.
    pub(crate) fn for_bulk(self) -> Capacity {
        self.without_one_part_in(4)
    }

    pub(crate) fn without_one_part_in(self, parts: u64) -> Capacity {
        Capacity { jobs: self.jobs - self.jobs / parts, bytes: self.bytes - self.bytes / parts }
    }

    /// Returns whether one more job of this weight fits.
    pub(crate) fn admits(self, amount: Amount, weight: u64) -> bool {
        amount.jobs < self.jobs && amount.bytes + weight <= self.bytes
    }

    pub(crate) fn is_exceeded_by(self, amount: Amount) -> bool {
        amount.jobs > self.jobs || amount.bytes > self.bytes
    }

    /// Returns the usage of whichever limit is closer, in percent.
    pub(crate) fn percent(self, amount: Amount) -> u64 {
        (amount.jobs * 100 / self.jobs.max(1)).max(amount.bytes * 100 / self.bytes.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// `others` is the number of other queues, and their size in MiB.
    fn mebibytes_beside(capacity: Capacity, (others, size): (u64, u64)) -> u64 {
        capacity.beside_others(Amount { others, shared_by_others: size * MIB, ..Amount::default() }).bytes
            / MIB
    }

    #[test]
    fn full_queues_leave_each_other_queue_an_equal_part() {
        let others = [(0, 0), (1, 64), (2, 128), (9, 100), (200, 500)];
        assert_eq!(others.map(|others| mebibytes_beside(Capacity::default(), others)), [64, 64, 42, 28, 4]);
    }

    #[test]
    fn raised_capacity_is_not_shared() {
        let million = Capacity::for_jobs(1_000_000);
        assert_eq!([(0, 0), (200, 500)].map(|others| mebibytes_beside(million, others)), [732, 672]);
        assert_eq!(Capacity::for_jobs(u64::MAX).bytes, MAX_QUEUE_BYTES);
    }

    #[test]
    fn raised_queues_leave_a_reserve_in_the_store() {
        let available = |total_bytes| {
            Usage { total_bytes, ..Usage::default() }.available(Some(Capacity::for_jobs(u64::MAX))).bytes
                / MIB
        };
        assert_eq!([0, MAX_QUEUE_BYTES, TOTAL_BYTES].map(available), [768, 128, 4]);
    }
}
