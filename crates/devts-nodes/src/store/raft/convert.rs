//! Converts positions, configurations and entries between `noraft`'s types and our serialized types.

use crate::store::storage::record::{DiskId, Entry, Position, Voters};
use noraft::{ClusterConfig, LogEntries, LogEntry, LogIndex, LogPosition, Term};
use std::collections::BTreeSet;

pub(super) fn to_core(at: Position) -> LogPosition {
    LogPosition::new(Term::new(at.term), LogIndex::new(at.index))
}

pub(super) fn from_core(at: LogPosition) -> Position {
    Position { term: at.term.get(), index: at.index.get() }
}

pub(super) fn to_config(voters: &Voters) -> ClusterConfig {
    let ids = |set: &BTreeSet<DiskId>| set.iter().copied().map(noraft::NodeId::new).collect();
    let mut config = ClusterConfig::new();
    config.voters = ids(&voters.voters);
    config.new_voters = ids(&voters.next);
    config.non_voters = ids(&voters.others);
    config
}

pub(super) fn from_config(config: &ClusterConfig) -> Voters {
    let ids = |set: &BTreeSet<noraft::NodeId>| set.iter().map(|id| id.get()).collect();
    Voters { voters: ids(&config.voters), next: ids(&config.new_voters), others: ids(&config.non_voters) }
}

pub(super) fn to_entries(after: Position, entries: &[Entry]) -> LogEntries {
    let entry = |entry: &Entry| match entry {
        Entry::Term(term) => LogEntry::Term(Term::new(*term)),
        Entry::Voters(voters) => LogEntry::ClusterConfig(to_config(voters)),
        Entry::Proposal(_) => LogEntry::Command,
    };
    LogEntries::from_iter(to_core(after), entries.iter().map(entry))
}
