//! The replicated map, and the writes that change it.

use super::encoded::EncodedMachine;
use crate::support::hash::{hash_bytes, hash_words};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The key prefix of leases. User keys cannot start with a NUL character.
pub(crate) const LEASES: &str = "\0lease/";

/// A namespace of the map. Each has its own limits, so that user entries and leases cannot starve each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Namespace {
    Users,
    Leases,
}

impl Namespace {
    pub(crate) const COUNT: usize = 2;

    /// Returns the namespace that a key belongs to.
    pub(crate) fn of(key: &str) -> Namespace {
        if key.starts_with(LEASES) { Namespace::Leases } else { Namespace::Users }
    }
}

/// A value with its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned {
    /// The value.
    pub value: Bytes,
    /// The Raft log index of the write that set the value. Versions are unique within a store, and later
    /// writes have greater ones.
    pub version: u64,
}

/// The precondition of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Precondition {
    Always,
    /// The key has this version, where 0 means that it does not exist.
    Version(u64),
    /// The value starts with these bytes.
    #[serde(rename = "Begins")]
    StartsWith(Bytes),
}

/// A write in the Raft log. A value of `None` deletes the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) key: String,
    pub(crate) value: Option<Bytes>,
    #[serde(rename = "only")]
    pub(crate) precondition: Precondition,
}

impl Write {
    /// Returns the write that deletes a key if it still has this version.
    pub(crate) fn delete(key: String, version: u64) -> Write {
        Write { key, value: None, precondition: Precondition::Version(version) }
    }

    /// Returns the size of the resulting entry, including overhead.
    pub(crate) fn len(&self) -> usize {
        len(&self.key, self.value.as_ref())
    }
}

/// The result of applying a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WriteOutcome {
    /// The write was applied, and has this version.
    #[serde(rename = "Done")]
    Applied(u64),
    /// The precondition did not hold. Contains the key's current value.
    #[serde(rename = "Changed")]
    Conflict(Option<Versioned>),
}

/// The size that is charged per entry in addition to its key and value.
const OVERHEAD: usize = 32;

/// The replicated map. It is identical on all nodes that have applied the same writes.
///
/// Its encoding is in `format/machine_entries.rs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeMap<String, Versioned>")]
pub(crate) struct Map {
    entries: BTreeMap<String, Versioned>,
    /// The total size of the entries in each [`Namespace`].
    bytes: [usize; Namespace::COUNT],
    /// The sum of the hashes of all entries.
    digest: u64,
    /// The encoded state machine. It is not part of the digest, because nodes compact it at different times.
    pub(crate) machine: Box<EncodedMachine>,
}

/// Returns the approximate size of an entry in a message or on disk.
fn len(key: &str, value: Option<&Bytes>) -> usize {
    OVERHEAD + key.len() + value.map_or(0, Bytes::len)
}

fn hash(key: &str, value: &Versioned) -> u64 {
    hash_words(&[hash_bytes(key.as_bytes()), hash_bytes(&value.value), value.version])
}

impl Map {
    pub(crate) fn from_parts(entries: BTreeMap<String, Versioned>, machine: EncodedMachine) -> Map {
        let mut bytes = [0; Namespace::COUNT];
        let mut digest = 0_u64;
        for (key, value) in &entries {
            bytes[Namespace::of(key) as usize] += len(key, Some(&value.value));
            digest = digest.wrapping_add(hash(key, value));
        }
        Map { entries, bytes, digest, machine: machine.into() }
    }

    pub(crate) fn into_parts(self) -> (BTreeMap<String, Versioned>, EncodedMachine) {
        (self.entries, *self.machine)
    }

    /// Returns a hash of all entries, excluding the state machine.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Versioned> {
        self.entries.get(key)
    }

    /// Returns the size of a key's entry, or 0 if it does not exist.
    pub(crate) fn len_of(&self, key: &str) -> usize {
        self.get(key).map_or(0, |found| len(key, Some(&found.value)))
    }

    /// Returns all entries whose key starts with `prefix`, sorted by key.
    pub(crate) fn scan<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a String, &'a Versioned)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.entries.range::<str, _>(from).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Returns the total size of all entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// Returns the approximate size of a checkpoint of the entries and the state machine.
    pub(crate) fn stored_len(&self) -> usize {
        self.bytes() + self.machine.state_len() + self.machine.commands_len()
    }

    /// Returns the total size of the entries in one namespace.
    pub(crate) fn bytes_of(&self, namespace: Namespace) -> usize {
        self.bytes[namespace as usize]
    }

    /// Applies a write with the given version. This is deterministic, so all nodes get the same outcome.
    pub(crate) fn apply(&mut self, write: &Write, version: u64) -> WriteOutcome {
        let found = self.entries.get(&write.key);
        let holds = match &write.precondition {
            Precondition::Always => true,
            Precondition::Version(version) => found.map_or(0, |found| found.version) == *version,
            Precondition::StartsWith(bytes) => found.is_some_and(|found| found.value.starts_with(bytes)),
        };
        if !holds {
            return WriteOutcome::Conflict(found.cloned());
        }
        let len = |value: &Versioned| len(&write.key, Some(&value.value));
        let new = write.value.clone().map(|value| Versioned { value, version });
        let bytes = &mut self.bytes[Namespace::of(&write.key) as usize];
        *bytes += new.as_ref().map_or(0, len);
        let hash = |value: &Versioned| hash(&write.key, value);
        self.digest = self.digest.wrapping_add(new.as_ref().map_or(0, hash));
        let old = match new {
            Some(new) => self.entries.insert(write.key.clone(), new),
            None => self.entries.remove(&write.key),
        };
        *bytes -= old.as_ref().map_or(0, len);
        self.digest = self.digest.wrapping_sub(old.as_ref().map_or(0, hash));
        WriteOutcome::Applied(version)
    }

    /// Returns the keys that differ from `other`, each with its value in this map or `None` if it was
    /// deleted.
    pub(crate) fn changes<'a>(
        &'a self,
        other: &'a Map,
    ) -> impl Iterator<Item = (&'a String, Option<&'a Versioned>)> {
        // Comparing versions is not enough, because the maps can be those of different stores.
        let new = self.entries.iter().filter(|(key, value)| other.get(key) != Some(value));
        let gone = other.entries.keys().filter(|key| self.get(key).is_none());
        new.map(|(key, value)| (key, Some(value))).chain(gone.map(|key| (key, None)))
    }
}

#[cfg(test)]
mod tests {
    use super::{LEASES, Map, Namespace, Precondition, Versioned, Write, WriteOutcome};
    use bytes::Bytes;

    fn write(key: &str, value: Option<&'static str>, precondition: Precondition) -> Write {
        Write { key: key.into(), value: value.map(Bytes::from), precondition }
    }

    #[test]
    fn write_is_applied_only_if_its_precondition_holds() {
        let mut map = Map::default();
        let one = Versioned { value: "one".into(), version: 5 };
        assert_eq!(
            map.apply(&write("a", Some("one"), Precondition::Version(0)), 5),
            WriteOutcome::Applied(5)
        );
        assert_eq!(
            map.apply(&write("a", Some("two"), Precondition::Version(0)), 6),
            WriteOutcome::Conflict(Some(one.clone()))
        );
        assert_eq!(
            map.apply(&write("a", None, Precondition::StartsWith("x".into())), 7),
            WriteOutcome::Conflict(Some(one))
        );
        assert_eq!(
            map.apply(&write("a", Some("three"), Precondition::StartsWith("on".into())), 8),
            WriteOutcome::Applied(8)
        );
        assert_eq!(map.apply(&write("b", None, Precondition::Version(1)), 9), WriteOutcome::Conflict(None));
        assert_eq!(map.get("a").unwrap().version, 8);
    }

    #[test]
    fn size_tracks_overwrites_and_deletes() {
        let mut map = Map::default();
        for (version, value) in [Some("long value"), Some("short"), None, None].into_iter().enumerate() {
            map.apply(&write("a", value, Precondition::Always), version as u64);
            assert_eq!(map.bytes(), value.map_or(0, |value| super::OVERHEAD + 1 + value.len()));
        }
    }

    #[test]
    fn leases_are_counted_separately_from_user_entries() {
        let mut map = Map::default();
        map.apply(&write("a", Some("1"), Precondition::Always), 1);
        let users = map.bytes();
        map.apply(&write(&format!("{LEASES}job"), Some("long value"), Precondition::Always), 2);
        assert_eq!(map.bytes_of(Namespace::Users), users);
        assert_eq!(map.bytes_of(Namespace::Leases), map.bytes() - users);
        assert_eq!(Map::from(map.entries.clone()), map);
    }

    #[test]
    fn changes_are_the_difference_of_two_maps() {
        let mut old = Map::default();
        let mut new = Map::default();
        for map in [&mut old, &mut new] {
            map.apply(&write("same", Some("1"), Precondition::Always), 1);
        }
        old.apply(&write("gone", Some("1"), Precondition::Always), 2);
        old.apply(&write("other", Some("1"), Precondition::Always), 3);
        new.apply(&write("other", Some("1"), Precondition::Always), 4);
        let changes: Vec<_> = new.changes(&old).map(|(key, value)| (key.as_str(), value.is_some())).collect();
        assert_eq!(changes, [("other", true), ("gone", false)]);
    }
}
