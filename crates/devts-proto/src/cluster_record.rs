//! [`ClusterRecord`]: the id of a cluster, and the node kinds that have persistent data.
//!
//! The record is a CRDT. Every member has a copy, and passes on what changes it.

use crate::codec::{CodecError, Reader, put_bytes, put_varint};
use crate::config::MAX_NAME;
use crate::sorted::SortedMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt;

/// A record ignores further kinds once it has this many, including the retired ones.
pub const MAX_KINDS: usize = 16_384;

/// How binding a [`ClusterId`] is. An id only ever advances to a later state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum IdState {
    /// The cluster has no id. Its members share the number anyway, so that they agree on the id if several of
    /// them create the cluster at once.
    #[default]
    Draft = 0,
    /// The id was made for data that had none. Other parts of the same cluster may have made ids of their
    /// own, so these ids merge.
    Provisional = 1,
    /// All known members have agreed on a provisional id.
    Agreed = 2,
    /// The id was made when the cluster was created, so the cluster has never had data without it.
    Created = 3,
}

/// The identity of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterId {
    /// How binding the id is.
    pub state: IdState,
    /// A random number. It is 0 until the node is a member.
    pub number: u64,
}

impl ClusterId {
    /// Returns whether the two ids belong to different clusters.
    pub fn conflicts_with(self, other: ClusterId) -> bool {
        use IdState::{Agreed, Created, Provisional};
        let states = (self.state.min(other.state), self.state.max(other.state));
        self.number != other.number && matches!(states, (Provisional, Created) | (Agreed | Created, _))
    }

    /// Returns the id that two nodes of the same cluster continue with.
    pub fn merged(self, other: ClusterId) -> ClusterId {
        core::cmp::max_by_key(self, other, |id| (id.state, id.number != 0, Reverse(id.number)))
    }

    /// Appends the id. Data directories use this encoding too, so it must never change.
    pub fn put(self, out: &mut Vec<u8>) {
        out.push(self.state as u8);
        out.extend_from_slice(&self.number.to_le_bytes());
    }

    /// Reads an id that [`ClusterId::put`] has written.
    pub fn read(reader: &mut Reader) -> Result<ClusterId, CodecError> {
        let states = [IdState::Draft, IdState::Provisional, IdState::Agreed, IdState::Created];
        let state = *states.get(usize::from(reader.u8()?)).ok_or(CodecError::Invalid("id state"))?;
        Ok(ClusterId { state, number: reader.u64()? })
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.number)
    }
}

/// What a cluster knows about the data of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum KindState {
    /// The kind has no data yet, and its nodes may start empty.
    Requested = 0,
    /// The nodes may start empty, but must not serve until a backup has been restored into them.
    Restoring = 1,
    /// The kind has data.
    Founded = 2,
    /// An operator has removed the kind.
    Retired = 3,
}

impl KindState {
    /// Converts a wire value.
    pub fn from_number(number: u8) -> Option<KindState> {
        let all = [KindState::Requested, KindState::Restoring, KindState::Founded, KindState::Retired];
        all.get(usize::from(number)).copied()
    }
}

/// The state of a kind, with its place in that kind's history. Of two entries, the greater one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KindEntry {
    /// How often the kind has gone back to an earlier state.
    pub generation: u32,
    /// The state.
    pub state: KindState,
}

/// A kind and its entry.
pub type Kind = (String, KindEntry);

/// Appends a list of kinds. Data directories use this encoding too, so it must never change.
pub fn put_kinds(out: &mut Vec<u8>, kinds: &[Kind]) {
    put_varint(out, kinds.len() as u64);
    for (kind, entry) in kinds {
        put_bytes(out, kind.as_bytes());
        out.extend_from_slice(&entry.generation.to_le_bytes());
        out.push(entry.state as u8);
    }
}

/// Reads a list that [`put_kinds`] has written.
pub fn read_kinds(reader: &mut Reader) -> Result<Vec<Kind>, CodecError> {
    let read = |reader: &mut Reader| {
        let kind = reader.string(MAX_NAME, "kind")?;
        let generation = reader.u32()?;
        let state = KindState::from_number(reader.u8()?).ok_or(CodecError::Invalid("kind state"))?;
        Ok((kind, KindEntry { generation, state }))
    };
    let count = reader.count(MAX_KINDS, 6, "kind count")?;
    (0..count).map(|_| read(reader)).collect()
}

/// What a cluster consists of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    /// The id of the cluster.
    pub id: ClusterId,
    kinds: SortedMap<String, KindEntry>,
}

impl ClusterRecord {
    /// Returns whether the cluster has been created. A cluster on loopback exists without an id.
    pub fn exists(&self) -> bool {
        self.id.state != IdState::Draft || !self.kinds.is_empty()
    }

    /// Returns the state of a kind, or `None` if the cluster has never had it.
    pub fn state_of(&self, kind: &str) -> Option<KindState> {
        self.kinds.get(kind).map(|entry| entry.state)
    }

    /// Returns the kinds whose data a complete backup contains, in alphabetical order.
    pub fn kinds_with_data(&self) -> impl Iterator<Item = &str> {
        let has_data = |state| matches!(state, KindState::Restoring | KindState::Founded);
        self.kinds.iter().filter(move |(_, entry)| has_data(entry.state)).map(|(kind, _)| kind.as_str())
    }

    /// Returns all entries, in alphabetical order.
    pub fn entries(&self) -> Vec<Kind> {
        self.kinds.iter().map(|(kind, entry)| (kind.clone(), *entry)).collect()
    }

    /// Returns whether the record has no capacity for another kind.
    pub fn is_full(&self) -> bool {
        self.kinds.len() >= MAX_KINDS
    }

    /// Returns the entry that puts a kind into `state` when it is merged.
    pub fn entry_for(&self, kind: &str, state: KindState) -> Kind {
        let next = |known: &KindEntry| known.generation.saturating_add(u32::from(state < known.state));
        (kind.into(), KindEntry { generation: self.kinds.get(kind).map_or(0, next), state })
    }

    /// Merges entries into the record, and returns those that have changed it.
    pub fn merge_kinds(&mut self, mut kinds: Vec<Kind>) -> Vec<Kind> {
        kinds.retain(|(kind, entry)| {
            let is_news = self.kinds.get(kind).map_or(!self.is_full(), |known| entry > known);
            if is_news {
                self.kinds.insert(kind.clone(), *entry);
            }
            is_news
        });
        kinds
    }
}

#[cfg(test)]
mod tests {
    use super::IdState::{Agreed, Created, Draft, Provisional};
    use super::KindState::{Founded, Requested, Retired};
    use super::{ClusterId, ClusterRecord};

    #[test]
    fn only_drafts_and_the_ids_of_an_upgrade_merge_with_another_number() {
        let states = [Draft, Provisional, Agreed, Created];
        let conflicts = |number| {
            states.map(|own| {
                let own = ClusterId { state: own, number: 1 };
                states.map(|state| own.conflicts_with(ClusterId { state, number }))
            })
        };
        assert_eq!(conflicts(1), [[false; 4]; 4]);
        let expected = [
            [false, false, false, false],
            [false, false, false, true],
            [false, false, true, true],
            [false, true, true, true],
        ];
        assert_eq!(conflicts(2), expected);
    }

    #[test]
    fn later_state_wins_and_then_the_lower_number() {
        let id = |state, number| ClusterId { state, number };
        let ascending = [id(Draft, 0), id(Draft, 9), id(Draft, 1), id(Provisional, 9), id(Provisional, 5)];
        for pair in ascending.windows(2) {
            assert_eq!((pair[0].merged(pair[1]), pair[1].merged(pair[0])), (pair[1], pair[1]));
        }
    }

    #[test]
    fn old_copy_undoes_no_later_change_of_a_kind() {
        let mut record = ClusterRecord::default();
        let mut copies = Vec::new();
        for state in [Requested, Founded, Retired, Requested, Founded, Requested] {
            let entry = record.entry_for("orders", state);
            assert_eq!(record.merge_kinds(vec![entry.clone()]), [entry]);
            copies.extend(record.entries());
            assert_eq!(record.merge_kinds(copies.clone()), []);
            assert_eq!(record.state_of("orders"), Some(state));
        }
    }
}
