//! Reads of the state for the tasks that look after all queues.

use super::Queues;
use super::state::Holder;
use std::collections::BTreeMap;

impl Queues {
    /// Returns the workers that hold jobs, by their queue and their id.
    pub(crate) fn all_holders(&self) -> BTreeMap<(String, u64), Holder> {
        let holders = self.queues.iter().flat_map(|(name, queue)| {
            queue.holders.iter().map(|(worker, holder)| ((name.clone(), *worker), *holder))
        });
        holders.collect()
    }

    /// Returns how far each queue's time is ahead of the store's, if a job depends on that time.
    pub(crate) fn offsets_in_use(&self) -> BTreeMap<String, u64> {
        let in_use = self.queues.iter().filter(|(_, queue)| queue.jobs.unfinished_bytes() > 0);
        in_use.map(|(name, queue)| (name.clone(), queue.offset)).collect()
    }
}
