//! What a store keeps in its journal, and the types that messages and the journal share.
//!
//! This is format 1. A commit holds records, one after the other, in [postcard](https://postcard.jamesmunns.com). A checkpoint is one [`Saved`]. These
//! types never change: what is new gets a variant of [`Record`], [`Entry`] or `Only` after the last one. Messages have `Entry` and `Only`, too, so
//! their new variants stay hidden from other nodes: `tests/it/store_events.rs` shows how.

use super::map::{Map, Write};
use devts::data::{DataError, Found};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The id of a disk. Votes belong to disks, so that an empty disk in the place of a lost one cannot vote twice.
pub(crate) type DiskId = u64;

/// The place of an entry in the log. The same place holds the same entry on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// The disks that keep the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Voters {
    pub(crate) voters: BTreeSet<DiskId>,
    /// The voters after a change that has begun. Until its end decisions need a majority of both.
    pub(crate) next: BTreeSet<DiskId>,
    /// These follow without a vote.
    pub(crate) others: BTreeSet<DiskId>,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Entry {
    Term(u64),
    Voters(Voters),
    Write(Write),
}

/// All that a disk has to remember.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Saved {
    /// The first voters of the store. No other store has the same, so they are its name.
    pub(crate) founders: BTreeSet<DiskId>,
    pub(crate) term: u64,
    pub(crate) vote: Option<DiskId>,
    /// The log begins after this position, and these were the voters there.
    pub(crate) start: Position,
    pub(crate) voters: Voters,
    pub(crate) entries: Vec<Entry>,
    /// The map contains the entries up to this index.
    pub(crate) applied: u64,
    pub(crate) map: Map,
}

impl Saved {
    /// An empty map, and an empty log that starts after this index.
    pub(crate) fn starting_after(index: u64) -> Saved {
        Saved { start: Position { term: 0, index }, applied: index, ..Saved::default() }
    }
}

/// A record of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Record {
    /// Replaces all before it.
    State(Saved),
    Vote {
        term: u64,
        vote: Option<DiskId>,
    },
    /// The log continues with these entries after this index. Later ones that it had are void. See [`Record::committed`] for one without entries.
    Append {
        after: u64,
        entries: Vec<Entry>,
    },
}

/// What a journal held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) saved: Saved,
    /// The entries up to this index are committed.
    pub(crate) committed: u64,
}

impl Stored {
    /// Records that replace the journal's content with this.
    pub(crate) fn to_records(&self) -> Vec<u8> {
        let mut records = encode(&Record::State(self.saved.clone()));
        // The record of the commit index cuts the log there, so the entries after it are appended again.
        Record::committed(self.committed).add_to(&mut records);
        let committed_entries = (self.committed - self.saved.start.index) as usize;
        let entries = self.saved.entries[committed_entries..].to_vec();
        Record::Append { after: self.committed, entries }.add_to(&mut records);
        records
    }
}

impl From<Saved> for Stored {
    fn from(saved: Saved) -> Stored {
        Stored { committed: saved.applied, saved }
    }
}

impl Record {
    /// All entries that the log has, up to this index, are committed. Earlier releases read that as an append of nothing.
    pub(crate) fn committed(until: u64) -> Record {
        Record::Append { after: until, entries: Vec::new() }
    }

    /// Adds the record to a commit.
    pub(crate) fn add_to(&self, commit: &mut Vec<u8>) {
        commit.append(&mut encode(self));
    }
}

/// Encodes a value of the journal.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_allocvec(value).expect("the types have no maps or lists of unknown length")
}

/// What a journal held: `None` if it is new.
pub(crate) fn read(found: &Found) -> Result<Option<Stored>, DataError> {
    let unknown = || DataError::Newer { format: "1, with records of a later version".into() };
    let mut stored: Option<Stored> = match &found.state {
        Some(state) => Some(postcard::from_bytes::<Saved>(state).map_err(|_| unknown())?.into()),
        None => None,
    };
    for commit in &found.commits {
        let mut rest = &commit[..];
        while !rest.is_empty() {
            let (record, after) = postcard::take_from_bytes::<Record>(rest).map_err(|_| unknown())?;
            stored = Some(replay(stored, record).ok_or_else(unknown)?);
            rest = after;
        }
    }
    Ok(stored)
}

/// Applies a record. `None` if it does not continue what was before.
fn replay(stored: Option<Stored>, record: Record) -> Option<Stored> {
    if let Record::State(saved) = record {
        return Some(saved.into());
    }
    let mut stored = stored?;
    let saved = &mut stored.saved;
    match record {
        Record::State(_) => {}
        Record::Vote { term, vote } => (saved.term, saved.vote) = (term, vote),
        Record::Append { after, mut entries } => {
            let kept = usize::try_from(after.checked_sub(saved.start.index)?).ok()?;
            if kept > saved.entries.len() {
                return None;
            }
            stored.committed = match entries.is_empty() {
                true => stored.committed.max(after),
                false => stored.committed.min(after),
            };
            saved.entries.truncate(kept);
            saved.entries.append(&mut entries);
        }
    }
    Some(stored)
}

#[cfg(test)]
mod tests {
    use super::{Entry, Position, Record, Saved, Voters, encode, read};
    use crate::store::storage::map::{Map, Only, Write};
    use devts::data::Found;

    fn write(key: &str, value: Option<&'static str>, only: Only) -> Entry {
        Entry::Write(Write { key: key.into(), value: value.map(Into::into), only })
    }

    fn saved() -> Saved {
        let mut map = Map::default();
        let Entry::Write(first) = write("a", Some("1"), Only::Always) else { unreachable!() };
        map.apply(&first, 2);
        Saved {
            founders: [3, 500].into(),
            term: 4,
            vote: Some(3),
            start: Position { term: 1, index: 2 },
            voters: Voters { voters: [3, 500].into(), next: [3].into(), others: [9].into() },
            entries: vec![Entry::Term(4)],
            applied: 2,
            map,
        }
    }

    fn records() -> Vec<u8> {
        let entries = vec![
            write("b", None, Only::Version(7)),
            write("c", Some("2"), Only::Begins("x".into())),
            Entry::Voters(Voters::default()),
        ];
        let mut commit = Vec::new();
        Record::Vote { term: 5, vote: None }.add_to(&mut commit);
        Record::Append { after: 3, entries }.add_to(&mut commit);
        commit
    }

    /// Every later release must read these bytes.
    #[test]
    fn format_1_is_as_it_was() {
        assert_eq!(encode(&saved()), CHECKPOINT);
        assert_eq!(records(), COMMIT);
        let found = Found { state: Some(CHECKPOINT.into()), commits: vec![COMMIT.into()] };
        let read = read(&found).unwrap().unwrap().saved;
        assert_eq!((read.term, read.vote, read.entries.len()), (5, None, 4));
        assert_eq!(read.map, saved().map);
    }

    #[test]
    fn a_later_append_replaces_what_it_overlaps() {
        let mut commit = Vec::new();
        Record::State(saved()).add_to(&mut commit);
        for term in [5, 6] {
            Record::Append { after: 3, entries: vec![Entry::Term(term); 2] }.add_to(&mut commit);
        }
        let found = |commit: Vec<u8>| read(&Found { state: None, commits: vec![commit.into()] });
        assert_eq!(found(commit.clone()).unwrap().unwrap().saved.entries, [4, 6, 6].map(Entry::Term));
        Record::Append { after: 9, entries: vec![] }.add_to(&mut commit);
        assert!(found(commit).is_err(), "entries are missing");
    }

    const CHECKPOINT: &[u8] = b"\x02\x03\xf4\x03\x04\x01\x03\x01\x02\x02\x03\xf4\x03\x01\x03\x01\x09\x01\x00\x04\x02\x01\x01a\x011\x02";
    const COMMIT: &[u8] =
        b"\x01\x05\x00\x02\x03\x03\x02\x01b\x00\x01\x07\x02\x01c\x01\x012\x02\x01x\x01\x00\x00\x00";
}
