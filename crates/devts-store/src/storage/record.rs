//! The records of a store's journal, and the types that the journal shares with Raft messages.
//!
//! This is format 1. A commit is a sequence of records in [postcard](https://postcard.jamesmunns.com), and a
//! checkpoint is one [`DurableState`]. The existing types are frozen. The format can only be extended by
//! appending a variant to [`Record`] and its encoding in `format::store::record`, to [`Entry`] or to
//! `Precondition`. The last two also appear in messages, so a new variant must be hidden from the schema
//! fingerprint. `tests/quick/events.rs` shows how.

use super::blob::Blob;
use super::map::Map;
use super::parser::Parser;
use super::proposal::Proposal;
use devts::data::{DataError, Found};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

/// The id of a disk, which is its Raft identity. A node that loses its disk returns as a new voter, and so
/// cannot vote twice in one term.
pub(crate) type DiskId = u64;

/// The term and index of a log entry. A position identifies the same entry on all nodes (Raft's log matching
/// property).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub term: u64,
    pub index: u64,
}

/// A Raft cluster configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Configuration {
    pub(crate) voters: BTreeSet<DiskId>,
    /// The new voters during joint consensus, when a quorum needs a majority of both sets. Otherwise empty.
    #[serde(rename = "next")]
    pub(crate) new_voters: BTreeSet<DiskId>,
    /// The learners, which replicate the log without voting.
    #[serde(rename = "others")]
    pub(crate) learners: BTreeSet<DiskId>,
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Entry<P = Proposal> {
    Term(u64),
    #[serde(rename = "Voters")]
    Configuration(Configuration),
    #[serde(rename = "Write")]
    Proposal(P),
}

/// The full durable state of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableState {
    /// The initial voters. They identify the store, because no other store has the same ones.
    pub(crate) founders: BTreeSet<DiskId>,
    pub(crate) term: u64,
    pub(crate) vote: Option<DiskId>,
    /// The position after which `entries` starts. `voters` is the configuration at that position.
    pub(crate) start: Position,
    pub(crate) voters: Configuration,
    pub(crate) entries: Vec<Entry>,
    /// The index of the last entry that has been applied to `map`.
    pub(crate) applied: u64,
    pub(crate) map: Map,
}

impl DurableState {
    /// Returns a state with an empty map, and an empty log that starts after this index.
    pub(crate) fn starting_after(index: u64) -> DurableState {
        DurableState { start: Position { term: 0, index }, applied: index, ..DurableState::default() }
    }

    /// Returns the postcard encoding in pieces, without reading or copying the state machine.
    pub(crate) fn to_blobs(&self) -> Vec<Blob> {
        let DurableState { founders, term, vote, start, voters, entries, applied, map } = self;
        let log = encode(&(founders, term, vote, start, voters, entries, applied));
        [Blob::Memory(log.into())].into_iter().chain(map.to_blobs()).collect()
    }

    /// Decodes a checkpoint. A large state machine remains a range of the blob.
    fn from_blob(mut blob: Blob) -> io::Result<DurableState> {
        let mut parser = Parser::new(&mut blob);
        let (founders, term, vote, start, voters) = parser.value()?;
        let entries = (0..parser.value::<u64>()?).map(|_| parser.value()).collect::<io::Result<_>>()?;
        let applied = parser.value()?;
        let map = Map::take_from(&mut blob)?;
        Ok(DurableState { founders, term, vote, start, voters, entries, applied, map })
    }

    /// Removes the entries after this index. Returns `None` if the index is outside of the log.
    fn truncate_log(&mut self, index: u64) -> Option<()> {
        let kept = usize::try_from(index.checked_sub(self.start.index)?).ok()?;
        (kept <= self.entries.len()).then(|| self.entries.truncate(kept))
    }
}

/// A record of the journal. Its encoding is in `format/record.rs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// A full state, which supersedes all earlier records.
    State(DurableState),
    Vote {
        term: u64,
        vote: Option<DiskId>,
    },
    /// Truncates the log after index `after`, then appends `entries`.
    Append {
        after: u64,
        entries: Vec<Entry>,
    },
    /// Marks the log as committed up to index `until`, and truncates it there.
    Committed {
        until: u64,
    },
}

/// The state that was recovered from a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecoveredState {
    pub(crate) saved: DurableState,
    /// The entries up to this index are committed.
    pub(crate) committed: u64,
}

impl RecoveredState {
    /// Returns the records that restore the commit index after a full state.
    pub(crate) fn commit_records(&self) -> Vec<u8> {
        let mut records = Vec::new();
        // The record of the commit index cuts the log there, so the entries after it are appended again.
        Record::Committed { until: self.committed }.add_to(&mut records);
        let committed_entries = (self.committed - self.saved.start.index) as usize;
        let entries = self.saved.entries[committed_entries..].to_vec();
        Record::Append { after: self.committed, entries }.add_to(&mut records);
        records
    }
}

impl From<DurableState> for RecoveredState {
    fn from(saved: DurableState) -> RecoveredState {
        RecoveredState { committed: saved.applied, saved }
    }
}

impl Record {
    /// Appends the encoded record to a commit.
    pub(crate) fn add_to(&self, commit: &mut Vec<u8>) {
        add_record(self, commit);
    }
}

/// Appends a value that has the encoding of a [`Record`] to a commit.
pub(crate) fn add_record(record: &impl Serialize, commit: &mut Vec<u8>) {
    postcard::to_extend(record, commit).expect("all lengths are known");
}

/// Encodes a value for the journal.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("the types have no maps or lists of unknown length")
}

/// Recovers the state from a checkpoint and the commits after it. Returns `None` for a new journal.
///
/// `checkpoint` is given if the state was left in its file. Each commit is freed as soon as it is decoded.
pub(crate) fn read(found: Found, checkpoint: Option<Blob>) -> Result<Option<RecoveredState>, DataError> {
    let unknown = || DataError::Newer { format: "1, with records of a later version".into() };
    let checkpoint = checkpoint.or(found.state.map(Blob::from)).map(DurableState::from_blob);
    let mut stored = match checkpoint.transpose() {
        Ok(saved) => saved.map(RecoveredState::from),
        Err(error) if error.kind() == ErrorKind::InvalidData => return Err(unknown()),
        Err(source) => return Err(DataError::Io { file: "the checkpoint".into(), source }),
    };
    for commit in found.commits {
        let mut rest = &commit[..];
        while !rest.is_empty() {
            let (record, after) = postcard::take_from_bytes::<Record>(rest).map_err(|_| unknown())?;
            stored = Some(replay(stored, record).ok_or_else(unknown)?);
            rest = after;
        }
    }
    Ok(stored)
}

/// Applies one record. Returns `None` if the record does not fit the state before it.
fn replay(stored: Option<RecoveredState>, record: Record) -> Option<RecoveredState> {
    if let Record::State(saved) = record {
        return Some(saved.into());
    }
    let mut stored = stored?;
    let saved = &mut stored.saved;
    match record {
        Record::State(_) => {}
        Record::Vote { term, vote } => (saved.term, saved.vote) = (term, vote),
        Record::Append { after, mut entries } => {
            saved.truncate_log(after)?;
            saved.entries.append(&mut entries);
            stored.committed = stored.committed.min(after);
        }
        Record::Committed { until } => {
            saved.truncate_log(until)?;
            stored.committed = stored.committed.max(until);
        }
    }
    Some(stored)
}

#[cfg(test)]
mod tests {
    use super::{Configuration, DurableState, Entry, Position, Record, encode, read};
    use crate::storage::map::{Map, Precondition, Write};
    use devts::data::Found;

    fn write(key: &str, value: Option<&'static str>, precondition: Precondition) -> Entry {
        Entry::Proposal(Write { key: key.into(), value: value.map(Into::into), precondition }.into())
    }

    fn saved() -> DurableState {
        let mut map = Map::default();
        let first = Write { key: "a".into(), value: Some("1".into()), precondition: Precondition::Always };
        map.apply(&first, 2);
        DurableState {
            founders: [3, 500].into(),
            term: 4,
            vote: Some(3),
            start: Position { term: 1, index: 2 },
            voters: Configuration { voters: [3, 500].into(), new_voters: [3].into(), learners: [9].into() },
            entries: vec![Entry::Term(4)],
            applied: 2,
            map,
        }
    }

    fn records() -> Vec<u8> {
        let entries = vec![
            write("b", None, Precondition::Version(7)),
            write("c", Some("2"), Precondition::StartsWith("x".into())),
            Entry::Configuration(Configuration::default()),
        ];
        let mut commit = Vec::new();
        Record::Vote { term: 5, vote: None }.add_to(&mut commit);
        Record::Append { after: 3, entries }.add_to(&mut commit);
        commit
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn journal_format_1_is_stable() {
        assert_eq!(encode(&saved()), CHECKPOINT);
        let pieces = saved().to_blobs().into_iter().flat_map(|blob| blob.into_bytes().unwrap());
        assert_eq!(pieces.collect::<Vec<u8>>(), CHECKPOINT);
        assert_eq!(records(), COMMIT);
        let found = Found { state: Some(CHECKPOINT.into()), commits: vec![COMMIT.into()] };
        let read = read(found, None).unwrap().unwrap().saved;
        assert_eq!((read.term, read.vote, read.entries.len()), (5, None, 4));
        assert_eq!(read.map, saved().map);
    }

    #[test]
    fn later_append_overwrites_overlapping_entries() {
        let mut commit = Vec::new();
        Record::State(saved()).add_to(&mut commit);
        for term in [5, 6] {
            Record::Append { after: 3, entries: vec![Entry::Term(term); 2] }.add_to(&mut commit);
        }
        let found = |commit: Vec<u8>| read(Found { state: None, commits: vec![commit.into()] }, None);
        assert_eq!(found(commit.clone()).unwrap().unwrap().saved.entries, [4, 6, 6].map(Entry::Term));
        Record::Append { after: 9, entries: vec![] }.add_to(&mut commit);
        assert!(found(commit).is_err(), "entries are missing");
    }

    const CHECKPOINT: &[u8] = b"\x02\x03\xf4\x03\x04\x01\x03\x01\x02\x02\x03\xf4\x03\x01\x03\x01\x09\x01\x00\x04\x02\x01\x01a\x011\x02";
    const COMMIT: &[u8] =
        b"\x01\x05\x00\x02\x03\x03\x02\x01b\x00\x01\x07\x02\x01c\x01\x012\x02\x01x\x01\x00\x00\x00";
}
