//! `QueueMap`: all queues by name, with the sums over them that every push needs.
//!
//! Only the queues are stored. The sums are rebuilt when a state is decoded, and stay exact because a queue
//! changes only inside [`QueueMap::change`].

use super::jobs::Jobs;
use super::state::QueueState;
use crate::queue::capacity::{Amount, Usage};
use crate::queue::limits::QUEUE_BYTES;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::ops::Deref;

/// What some queues hold of one kind: either unfinished jobs or dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sum {
    /// The number of queues that hold any.
    queues: u64,
    bytes: u64,
    /// Counts only the first [`QUEUE_BYTES`] of each queue.
    shared_bytes: u64,
}

impl Sum {
    /// Updates the sum after the size of one queue has changed.
    fn replace(&mut self, before: u64, after: u64) {
        self.queues = self.queues - u64::from(before > 0) + u64::from(after > 0);
        self.bytes = self.bytes - before + after;
        self.shared_bytes = self.shared_bytes - before.min(QUEUE_BYTES) + after.min(QUEUE_BYTES);
    }

    /// Describes one of the queues, which holds these jobs and bytes, beside all others.
    fn amount(mut self, jobs: u64, bytes: u64) -> Amount {
        self.replace(bytes, 0);
        Amount { jobs, bytes, others: self.queues, shared_by_others: self.shared_bytes }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct QueueMap {
    by_name: BTreeMap<String, QueueState>,
    unfinished: Sum,
    dead: Sum,
}

impl Deref for QueueMap {
    type Target = BTreeMap<String, QueueState>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl QueueMap {
    /// Changes a queue, if it exists.
    pub(super) fn change<T>(&mut self, name: &str, change: impl FnOnce(&mut QueueState) -> T) -> Option<T> {
        let queue = self.by_name.get_mut(name)?;
        let unfinished_before = queue.jobs.unfinished_bytes();
        let dead_before = queue.jobs.dead_bytes();
        let result = change(queue);
        self.unfinished.replace(unfinished_before, queue.jobs.unfinished_bytes());
        self.dead.replace(dead_before, queue.jobs.dead_bytes());
        Some(result)
    }

    /// Adds a queue unless it exists, and returns false if there is no place for it. Empty queues are kept
    /// for their counters, until their places are needed.
    pub(super) fn try_add(&mut self, name: &str, max_queues: u64) -> bool {
        if self.by_name.contains_key(name) {
            return true;
        }
        if self.by_name.len() as u64 >= max_queues {
            self.by_name.retain(|_, queue| queue.jobs.len() > 0);
        }
        let has_place = (self.by_name.len() as u64) < max_queues;
        if has_place {
            self.by_name.insert(name.into(), QueueState::default());
        }
        has_place
    }

    /// Returns the size of all jobs and dead letters.
    pub(super) fn bytes(&self) -> u64 {
        self.unfinished.bytes + self.dead.bytes
    }

    pub(super) fn usage(&self, name: &str) -> Usage {
        let queue = self.by_name.get(name);
        let empty = Jobs::default();
        let jobs = queue.map_or(&empty, |queue| &queue.jobs);
        let dead = jobs.dead().len() as u64;
        Usage {
            unfinished: self.unfinished.amount(jobs.len() - dead, jobs.unfinished_bytes()),
            dead: self.dead.amount(dead, jobs.dead_bytes()),
            running: jobs.count_running(),
            total_bytes: self.bytes(),
            raised: queue.and_then(|queue| queue.raised),
            activity: queue.map(QueueState::activity).unwrap_or_default(),
            waiting_in_lane: None,
        }
    }
}

impl Serialize for QueueMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.by_name.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueueMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<QueueMap, D::Error> {
        let mut map = QueueMap { by_name: BTreeMap::deserialize(deserializer)?, ..QueueMap::default() };
        for queue in map.by_name.values() {
            map.unfinished.replace(0, queue.jobs.unfinished_bytes());
            map.dead.replace(0, queue.jobs.dead_bytes());
        }
        Ok(map)
    }
}
