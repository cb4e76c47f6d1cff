//! What a quorum is: a majority of the voters, and during joint consensus also one of the new voters.

use crate::storage::record::{Configuration, DiskId};
use noraft::ClusterConfig;
use std::collections::BTreeSet;

pub(crate) fn quorum_of(voters: usize) -> usize {
    voters / 2 + 1
}

impl Configuration {
    /// Returns whether the disks that satisfy `has` form a quorum.
    pub(crate) fn is_quorum(&self, has: impl Fn(DiskId) -> bool) -> bool {
        has_majorities([&self.voters, &self.new_voters], has)
    }
}

/// The same as [`Configuration::is_quorum`], for a configuration of the core.
pub(super) fn is_quorum_of(config: &ClusterConfig, has: impl Fn(DiskId) -> bool) -> bool {
    has_majorities([&config.voters, &config.new_voters], |id| has(id.get()))
}

/// An empty set, as outside of joint consensus, needs no majority.
fn has_majorities<Id: Copy>(sets: [&BTreeSet<Id>; 2], has: impl Fn(Id) -> bool) -> bool {
    sets.iter().all(|set| set.is_empty() || set.iter().filter(|id| has(**id)).count() >= quorum_of(set.len()))
}
