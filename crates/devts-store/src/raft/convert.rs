//! Converts positions, configurations and entries between `noraft`'s types and our serialized types.

use crate::storage::record::{Configuration, DiskId, Entry, Position};
use noraft::{ClusterConfig, LogEntries, LogEntry, LogIndex, LogPosition, Term};
use std::collections::BTreeSet;

pub(super) fn to_core(at: Position) -> LogPosition {
    LogPosition::new(Term::new(at.term), LogIndex::new(at.index))
}

pub(super) fn from_core(at: LogPosition) -> Position {
    Position { term: at.term.get(), index: at.index.get() }
}

pub(super) fn to_config(voters: &Configuration) -> ClusterConfig {
    let ids = |set: &BTreeSet<DiskId>| set.iter().copied().map(noraft::NodeId::new).collect();
    let mut config = ClusterConfig::new();
    config.voters = ids(&voters.voters);
    config.new_voters = ids(&voters.new_voters);
    config.non_voters = ids(&voters.learners);
    config
}

pub(super) fn from_config(config: &ClusterConfig) -> Configuration {
    let ids = |set: &BTreeSet<noraft::NodeId>| set.iter().map(|id| id.get()).collect();
    Configuration {
        voters: ids(&config.voters),
        new_voters: ids(&config.new_voters),
        learners: ids(&config.non_voters),
    }
}

pub(super) fn to_entries(after: Position, entries: &[Entry]) -> LogEntries {
    let entry = |entry: &Entry| match entry {
        Entry::Term(term) => LogEntry::Term(Term::new(*term)),
        Entry::Configuration(voters) => LogEntry::ClusterConfig(to_config(voters)),
        Entry::Proposal(_) => LogEntry::Command,
    };
    LogEntries::from_iter(to_core(after), entries.iter().map(entry))
}
