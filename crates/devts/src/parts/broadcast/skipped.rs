//! [`Skipped`], which tells a peer the topics of the messages that were not sent to it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Bounds the size of the events that carry a [`Skipped`].
const MAX_TOPICS: usize = 32;

/// Consecutive messages of one publisher that were not sent to a peer. The next message or heartbeat to that
/// peer carries this. A peer that gets no such account of a gap reports it to all of its subscribers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Skipped {
    /// The number of the message before the first skipped one.
    pub(super) after: u64,
    /// The number of the last skipped message.
    pub(super) last: u64,
    /// How many of these messages each topic had.
    pub(super) topics: BTreeMap<String, u64>,
}

impl Skipped {
    /// Adds a message. If it does not fit, the account starts over with it, which leaves the earlier messages
    /// unexplained.
    pub(super) fn add(&mut self, number: u64, topic: &str) {
        let fits = self.topics.len() < MAX_TOPICS || self.topics.contains_key(topic);
        if !fits || number != self.last + 1 {
            *self = Skipped { after: number - 1, ..Skipped::default() };
        }
        self.last = number;
        *self.topics.entry(topic.to_owned()).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_TOPICS, Skipped};

    #[test]
    fn account_covers_only_consecutive_messages_of_a_limited_number_of_topics() {
        let mut skipped = Skipped::default();
        [(4, "a"), (7, "b"), (8, "c"), (9, "b")].into_iter().for_each(|(at, topic)| skipped.add(at, topic));
        assert_eq!(skipped, Skipped { after: 6, last: 9, topics: [("b".into(), 2), ("c".into(), 1)].into() });

        let last = 8 + MAX_TOPICS as u64;
        (10..=last).for_each(|number| skipped.add(number, &number.to_string()));
        assert_eq!(skipped, Skipped { after: last - 1, last, topics: [(last.to_string(), 1)].into() });
    }
}
