//! Checkpoints, snapshots and backups have only a map, so a state machine is stored as entries of that map:
//!
//! | key | value | version |
//! |---|---|---|
//! | `\0machine` | the [head](super::head) of the base state | 0 |
//! | `\0machine/state` | the base state | the index of its last command |
//! | `\0machine/<index>` | a chunk of commands | the index of its last command, as in the key |

use crate::storage::blob::{Blob, LARGE};
use crate::storage::encoded::{BaseState, EncodedMachine};
use crate::storage::map::{Map, Versioned};
use crate::storage::parser::Parser;
use crate::storage::record::encode;
use bytes::Bytes;
use serde::ser::{Error, Serialize, Serializer};
use std::collections::BTreeMap;
use std::io;

/// The key of the head, which is also the prefix of the other keys.
const HEAD: &str = "\0machine";
const STATE: &str = "\0machine/state";

/// An entry whose value may be in a file.
pub(crate) struct Part {
    pub(crate) key: String,
    pub(crate) value: Blob,
    pub(crate) version: u64,
}

impl From<(String, Versioned)> for Part {
    fn from((key, Versioned { value, version }): (String, Versioned)) -> Part {
        Part { key, value: value.into(), version }
    }
}

impl From<BTreeMap<String, Versioned>> for Map {
    fn from(entries: BTreeMap<String, Versioned>) -> Map {
        let (parts, entries): (BTreeMap<_, _>, _) =
            entries.into_iter().partition(|(key, _)| key.starts_with(HEAD));
        let machine = assemble(parts.into_iter().map(Part::from)).expect("all parts are in memory");
        Map::from_parts(entries, machine)
    }
}

/// This reads a state machine into memory, which [`Map::to_blobs`] avoids.
impl Serialize for Map {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (mut entries, machine) = self.clone().into_parts();
        for Part { key, value, version } in to_parts(machine) {
            entries.insert(key, Versioned { value: value.into_bytes().map_err(S::Error::custom)?, version });
        }
        entries.serialize(serializer)
    }
}

impl Map {
    /// Returns the postcard encoding of the map in pieces, without reading or copying the state machine.
    pub(crate) fn to_blobs(&self) -> Vec<Blob> {
        let (entries, machine) = self.clone().into_parts();
        let mut parts: Vec<Part> = entries.into_iter().map(Part::from).chain(to_parts(machine)).collect();
        parts.sort_by(|left, right| left.key.cmp(&right.key));
        let mut blobs = Vec::new();
        let mut pending = encode(&parts.len());
        for Part { key, value, version } in parts {
            pending.extend(encode(&(&key, value.len())));
            match value {
                Blob::Memory(bytes) if !key.starts_with(HEAD) => pending.extend_from_slice(&bytes),
                shared => blobs.extend([Bytes::from(std::mem::take(&mut pending)).into(), shared]),
            }
            pending.extend(encode(&version));
        }
        blobs.push(Bytes::from(pending).into());
        blobs
    }

    /// Decodes a map from the front of a blob. A large state and its commands remain ranges of that blob.
    ///
    /// This blocks, and fails with `InvalidData` if the encoding is malformed.
    pub(crate) fn take_from(blob: &mut Blob) -> io::Result<Map> {
        let mut parser = Parser::new(blob);
        let mut entries = BTreeMap::new();
        let mut parts = Vec::new();
        for _ in 0..parser.value::<u64>()? {
            let key: String = parser.value()?;
            if key.starts_with(HEAD) {
                parts.push(Part { key, value: parser.blob()?, version: parser.value()? });
            } else {
                entries.insert(key, parser.value()?);
            }
        }
        let is_large = parts.iter().any(|part| is_large_state(&part.key, part.value.len()));
        for part in parts.iter_mut().filter(|part| !is_large || part.key == HEAD) {
            // A slice would keep the whole input in memory.
            part.value = Bytes::copy_from_slice(&part.value.clone().into_bytes()?).into();
        }
        Ok(Map::from_parts(entries, assemble(parts)?))
    }
}

/// Returns whether a part with this key and length is a base state that belongs in a file.
pub(crate) fn is_large_state(key: &str, len: u64) -> bool {
    key == STATE && len >= LARGE
}

/// Assembles a state machine from its parts. This blocks if the head is in a file.
pub(crate) fn assemble(parts: impl IntoIterator<Item = Part>) -> io::Result<EncodedMachine> {
    let mut base = BaseState::default();
    let mut chunks = BTreeMap::new();
    for Part { key, value, version } in parts {
        match &*key {
            HEAD => base.head = value.into_bytes()?,
            STATE => {
                base.state = value;
                base.index = version;
            }
            _ => _ = chunks.insert(version, value),
        }
    }
    Ok(EncodedMachine::from_parts(base, chunks))
}

/// Returns the entries that store a state machine.
pub(crate) fn to_parts(machine: EncodedMachine) -> impl Iterator<Item = Part> {
    let (BaseState { head, state, index }, chunks) = machine.into_parts();
    let chunks = chunks.map(|(last, chunk)| (format!("{HEAD}/{last}"), chunk, last));
    let parts = [(HEAD.into(), head.into(), 0), (STATE.into(), state, index)].into_iter().chain(chunks);
    parts.map(|(key, value, version)| Part { key, value, version }).filter(|part| !part.value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_in_pieces_has_the_encoding_of_serde() {
        let entry = |key: &str| (key.into(), Versioned { value: vec![7; 40_000].into(), version: 300 });
        let mut map = Map::from(BTreeMap::from(["\0lease/a", "b", "c"].map(entry)));
        map.machine.replace_base(BaseState {
            head: "head".into(),
            state: Blob::Memory("state".into()),
            index: 7,
        });
        (8..12).for_each(|index| map.machine.push(index, &vec![1; 200_000]));
        let whole = encode(&map);
        let pieces: Vec<Bytes> = map.to_blobs().into_iter().flat_map(Blob::into_bytes).collect();
        assert!(pieces.concat() == whole);

        let mut input = Blob::Memory([&whole[..], b"rest"].concat().into());
        for len in [0, 5, 100_000, whole.len() as u64 - 1] {
            let error = Map::take_from(&mut input.clone().split_to(len)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
        assert!(Map::take_from(&mut input).unwrap() == map);
        assert_eq!(input.into_bytes().unwrap(), "rest");
    }
}
