//! The expiry deadlines of one node's entries, on its monotonic clock.

use crate::kv::entry::Version;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How a deadline was determined. More reliable sources sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Source {
    /// Counted down on monotonic clocks ever since a node received the write. Wall clocks were not involved.
    Measured,
    /// The countdown was interrupted, and the downtime was taken from a wall clock. The deadline may be early
    /// or late.
    Estimated,
    /// The time of the write is unknown, or known only by another node's wall clock.
    Assumed,
}

/// The time at which one version of an entry expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) version: Version,
    pub(crate) source: Source,
    pub(crate) at: Duration,
}

/// The deadlines of all entries with a TTL. Each key of `by_key` is in either `armed` or `unchecked`.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    by_key: BTreeMap<String, Deadline>,
    /// The deadlines at which this node expires entries, earliest first.
    armed: BTreeSet<(Duration, String)>,
    /// Estimates that have not been compared with the deadlines of other members yet. They expire nothing,
    /// because a node that restarts with a wrong wall clock would delete live entries on all nodes.
    unchecked: BTreeSet<String>,
}

impl Deadlines {
    /// Returns the deadline of this version of a key.
    pub(crate) fn get(&self, key: &str, version: Version) -> Option<Deadline> {
        self.by_key.get(key).copied().filter(|deadline| deadline.version == version)
    }

    /// Records a deadline, unless one from a better source, or an earlier one from an equal source, is known.
    /// Delays in transit only ever make a deadline late, so the earlier one is the more accurate.
    pub(crate) fn offer(&mut self, key: &str, new: Deadline) {
        if self.get(key, new.version).is_some_and(|known| (known.source, known.at) <= (new.source, new.at)) {
            return;
        }
        self.remove(key);
        self.by_key.insert(key.to_owned(), new);
        match new.source {
            Source::Measured => self.armed.insert((new.at, key.to_owned())),
            Source::Estimated | Source::Assumed => self.unchecked.insert(key.to_owned()),
        };
    }

    /// Arms an unchecked deadline, after replacing it with the median of the local estimate and those of
    /// other members. With the median, a single wrong wall clock cannot expire an entry early.
    pub(crate) fn arm(&mut self, key: &str, version: Version, others: &[Duration]) {
        if let Some(deadline) = self.by_key.get_mut(key).filter(|deadline| deadline.version == version)
            && let Some(key) = self.unchecked.take(key)
        {
            let mut estimates = others.to_vec();
            if deadline.source == Source::Estimated {
                estimates.push(deadline.at);
            }
            estimates.sort_unstable();
            deadline.at = estimates.get(estimates.len() / 2).copied().unwrap_or(deadline.at);
            self.armed.insert((deadline.at, key));
        }
    }

    pub(crate) fn remove(&mut self, key: &str) {
        if let Some((key, deadline)) = self.by_key.remove_entry(key) {
            self.unchecked.remove(&key);
            self.armed.remove(&(deadline.at, key));
        }
    }

    /// Returns the entries that have expired by `now`.
    pub(crate) fn due(&self, now: Duration) -> impl Iterator<Item = (String, Version)> {
        let due = self.armed.iter().take_while(move |(at, _)| *at <= now);
        due.map(|(_, key)| (key.clone(), self.by_key[key].version))
    }

    /// Returns the entries whose deadlines are not armed yet.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = (String, Version)> {
        self.unchecked.iter().map(|key| (key.clone(), self.by_key[key].version))
    }
}
