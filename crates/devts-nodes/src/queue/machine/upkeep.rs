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
}
