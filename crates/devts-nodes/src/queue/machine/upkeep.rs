//! Reads of the state for the tasks that look after all queues.

use super::Queues;
use super::state::Holder;
use std::collections::BTreeMap;

impl Queues {
    /// Returns the workers that hold jobs, by their queue and their id.
    pub(crate) fn all_holders(&self) -> BTreeMap<(String, u64), Holder> {
        let of_queue = |name: &String| {
            let name = name.clone();
            self.holders(&name).into_iter().map(move |(worker, holder)| ((name.clone(), worker), holder))
        };
        self.queues.keys().flat_map(of_queue).collect()
    }

    /// Returns how far each queue's time is ahead of the store's, if a job depends on that time.
    pub(crate) fn offsets_in_use(&self) -> BTreeMap<String, u64> {
        let of_queue = |name: &String| self.offset_in_use(name).map(|offset| (name.clone(), offset));
        self.queues.keys().filter_map(of_queue).collect()
    }
}
