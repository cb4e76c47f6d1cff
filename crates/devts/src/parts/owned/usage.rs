//! The size of a member's own entries, and the rule that keeps one huge topic from locking out the others.

use crate::parts::error::PartError;
use crate::parts::handle::PartHandle;
use std::collections::BTreeMap;

/// The total size up to which every topic can grow.
const BYTES_MAX: usize = 12 << 20;
/// The total size including the reserve for small topics. A snapshot must fit in one message of 16 MiB.
const BYTES_WITH_RESERVE: usize = 15 << 20;

#[derive(Debug, Default)]
pub(super) struct Usage {
    total: usize,
    /// Invariant: the sizes are positive, and add up to `total`.
    by_topic: BTreeMap<String, usize>,
}

impl Usage {
    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Accounts for an entry whose size changes from `old`, which is 0 for a new entry, to `new`.
    ///
    /// In the reserve, a topic may be as large as the space that it leaves free. No single topic can
    /// therefore use it up.
    pub(super) fn resize(&mut self, topic: &str, old: usize, new: usize) -> Result<(), PartError> {
        let total = self.total - old + new;
        let of_topic = self.by_topic.get(topic).unwrap_or(&0) - old + new;
        if new > old && total > BYTES_MAX && total + of_topic > BYTES_WITH_RESERVE {
            return Err(PartError::Full);
        }
        self.total = total;
        match self.by_topic.get_mut(topic) {
            Some(bytes) => *bytes = of_topic,
            None => _ = self.by_topic.insert(topic.to_owned(), of_topic),
        }
        Ok(())
    }

    /// Accounts for the removal of an entry.
    pub(super) fn release(&mut self, topic: &str, size: usize) {
        self.total -= size;
        let bytes = self.by_topic.get_mut(topic).expect("the entry was counted");
        *bytes -= size;
        if *bytes == 0 {
            self.by_topic.remove(topic);
        }
    }

    pub(super) fn report<P: 'static>(&self, handle: &PartHandle<P>) {
        let bound = format!("{}.entries", handle.name());
        handle.core.report_usage(&bound, self.total as u64, BYTES_MAX as u64, || {
            let largest = self.by_topic.iter().map(|(topic, bytes)| (*bytes, topic.as_str())).max();
            let (bytes, topic) = largest.unwrap_or_default();
            format!(
                "These are the bytes of this member's own entries, such as presence, and {bytes} of them are in \
                 the largest topic, {topic:?}. At the limit, large topics accept no further entries. Use \
                 smaller values, or add members"
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_WITH_RESERVE, Usage};

    const ENTRY: usize = 1 << 10;

    fn fill(usage: &mut Usage, topic: &str) -> usize {
        std::iter::from_fn(|| usage.resize(topic, 0, ENTRY).ok()).count()
    }

    #[test]
    fn each_topic_gets_half_of_the_remaining_reserve() {
        let mut usage = Usage::default();
        assert_eq!(["a", "b", "c"].map(|topic| fill(&mut usage, topic)), [12 << 10, 1536, 768]);
        (0..2000).for_each(|topic| _ = fill(&mut usage, &topic.to_string()));
        assert_eq!(usage.total(), BYTES_WITH_RESERVE - ENTRY);
    }

    #[test]
    fn entry_of_a_full_topic_can_be_replaced_and_its_removal_frees_the_space() {
        let mut usage = Usage::default();
        let entries = fill(&mut usage, "huge");
        usage.resize("small", 0, ENTRY).unwrap();
        assert_eq!(usage.resize("huge", ENTRY, ENTRY), Ok(()));
        (0..entries).for_each(|_| usage.release("huge", ENTRY));
        assert_eq!(usage.by_topic, [("small".into(), ENTRY)].into());
    }
}
