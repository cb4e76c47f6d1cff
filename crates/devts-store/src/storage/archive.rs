//! The container format of a backup file, which holds the data of one or several node kinds.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | [`STORE_HEAD`] if the first section is a store, otherwise [`KV_HEAD`] |
//! | 8 | a hash of everything that follows |
//! | | the data of the sections |
//! | | from format 2 on: [`Contents`] in postcard, its length in 8 bytes, and [`TAIL_2`] or [`TAIL_3`] |
//!
//! Format 1 has one section, of a store whose kind it does not name. Format 2 has its table of contents at
//! the end because readers of format 1 ignore what follows their section. They can therefore still restore
//! the first store after a rollback.
//!
//! Format 3 adds the sections of named maps, which would be stores in format 2. It is written only if there
//! is such a section.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use super::record::encode;
use crate::support::hash::hash_bytes;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) const HEAD_LEN: usize = 16;
const STORE_HEAD: &[u8; HEAD_LEN] = b"devts store 1\r\n\0";
const KV_HEAD: &[u8; HEAD_LEN] = b"devts kv 2\r\n\0\0\0\0";
const HASH_LEN: usize = 8;
/// A file of format 1 ends with a varint, whose last byte is below 0x80. All later formats end with 0xff.
const TAIL_2: &[u8; 16] = b"devts backup 2\0\xff";
const TAIL_3: &[u8; 16] = b"devts backup 3\0\xff";
/// The kind of the section that holds the map of the unnamed `Kv` nodes.
pub const KV: &str = "kv";

/// The data of one node kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Section {
    /// `None` in format 1.
    pub kind: Option<String>,
    pub data: Bytes,
}

impl Section {
    /// Returns whether `kind` is that of a `Kv`, with or without a name. The kind of a store can contain `#`
    /// too, in the name of its state machine.
    pub fn is_map_kind(kind: &str) -> bool {
        kind.strip_prefix(KV).is_some_and(|name| name.is_empty() || name.starts_with('#'))
    }

    pub fn is_store(&self) -> bool {
        !self.kind.as_deref().is_some_and(Section::is_map_kind)
    }

    pub(crate) fn is_named_map(&self) -> bool {
        !self.is_store() && self.kind.as_deref() != Some(KV)
    }

    /// Encodes a file of format 1 with only this section, which must be that of a store.
    pub fn to_file(&self) -> Bytes {
        seal([STORE_HEAD, &[0; HASH_LEN][..], &self.data].concat()).into()
    }
}

/// The table of contents. This schema is frozen.
#[derive(Serialize, Deserialize)]
struct Contents {
    /// The kind and the length of each section.
    sections: Vec<(String, u64)>,
    omitted: Vec<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archive {
    pub sections: Vec<Section>,
    /// The node kinds of the cluster that are not included, each with the reason.
    pub omitted: Vec<(String, String)>,
}

impl Archive {
    /// Encodes a file of format 2 or 3. Every section must have a kind.
    pub fn encode(&self) -> Bytes {
        let describe = |section: &Section| {
            (section.kind.clone().expect("a new section has a kind"), section.data.len() as u64)
        };
        let sections = self.sections.iter().map(describe).collect();
        let contents = encode(&Contents { sections, omitted: self.omitted.clone() });
        let len = (contents.len() as u64).to_le_bytes();
        let head = if self.sections.first().is_some_and(Section::is_store) { STORE_HEAD } else { KV_HEAD };
        let mut pieces: Vec<&[u8]> = vec![head, &[0; HASH_LEN]];
        pieces.extend(self.sections.iter().map(|section| &section.data[..]));
        let tail = if self.sections.iter().any(Section::is_named_map) { TAIL_3 } else { TAIL_2 };
        pieces.extend([&contents[..], &len, tail]);
        seal(pieces.concat()).into()
    }

    /// Decodes a file of any format. Returns `None` if it is incomplete, damaged or of a later format.
    pub fn decode(file: &Bytes) -> Option<Archive> {
        let (hash, body) = file.get(HEAD_LEN..)?.split_first_chunk::<HASH_LEN>()?;
        if !has_head(file) || hash_bytes(body).to_le_bytes() != *hash {
            return None;
        }
        if body.last() != TAIL_2.last() {
            let sections = vec![Section { kind: None, data: file.slice_ref(body) }];
            return file.starts_with(STORE_HEAD).then_some(Archive { sections, omitted: Vec::new() });
        }
        let body = body.strip_suffix(TAIL_2).or_else(|| body.strip_suffix(TAIL_3))?;
        let (body, len) = body.split_last_chunk::<8>()?;
        let start = body.len().checked_sub(usize::try_from(u64::from_le_bytes(*len)).ok()?)?;
        let (mut data, contents) = body.split_at(start);
        let Contents { sections, omitted } = postcard::from_bytes(contents).ok()?;
        let section = |(kind, len)| {
            let data = file.slice_ref(data.split_off(..usize::try_from(len).ok()?)?);
            Some(Section { kind: Some(kind), data })
        };
        Some(Archive { sections: sections.into_iter().map(section).collect::<Option<_>>()?, omitted })
    }
}

/// Returns whether a file starts like a backup.
pub(crate) fn has_head(file: &[u8]) -> bool {
    file.starts_with(STORE_HEAD) || file.starts_with(KV_HEAD)
}

/// Encodes a file of format 1, whose section is `store` in postcard.
pub(super) fn encode_store(store: &impl Serialize) -> Vec<u8> {
    seal(encode(&(STORE_HEAD, [0_u8; HASH_LEN], store)))
}

/// Fills in the hash.
fn seal(mut file: Vec<u8>) -> Vec<u8> {
    let (hash, body) = file[HEAD_LEN..].split_at_mut(HASH_LEN);
    hash.copy_from_slice(&hash_bytes(body).to_le_bytes());
    file
}

#[cfg(test)]
mod tests {
    use super::{Archive, HASH_LEN, HEAD_LEN, Section, encode_store, seal};
    use crate::storage::map::Map;
    use bytes::Bytes;

    /// The section of a store with an empty map, at index 7.
    const STORE: &[u8] = b"\x07\0";
    const FORMAT_1: &[u8] = b"devts store 1\r\n\0\x91\x8c\x25\xf5\x2a\xa0\x5a\x9e\x07\0";
    const FORMAT_2: &[u8] = b"devts store 1\r\n\0\x9f\x05\x30\x8a\x66\xcb\x6b\xaa\
        \x07\0keys\x02\x0araft-store\x02\x02kv\x04\x01\x04chat\x03why\x1b\0\0\0\0\0\0\0devts backup 2\0\xff";
    const FORMAT_3: &[u8] = b"devts store 1\r\n\0\x3d\xb3\x1f\x0b\xd0\x20\xe9\x3d\
        \x07\0keys\x02\x0eraft-store/a#b\x02\x08kv#carts\x04\0\x1c\0\0\0\0\0\0\0devts backup 3\0\xff";

    fn archive() -> Archive {
        let section = |kind: &str, data| Section { kind: Some(kind.into()), data: Bytes::from_static(data) };
        let sections = vec![section("raft-store", STORE), section("kv", b"keys")];
        Archive { sections, omitted: vec![("chat".into(), "why".into())] }
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn backup_formats_are_stable() {
        assert_eq!(Bytes::from(encode_store(&(7_u64, Map::default()))), FORMAT_1);
        let sections = Archive::decode(&FORMAT_1.into()).unwrap().sections;
        assert_eq!(sections, [Section { kind: None, data: STORE.into() }]);
        assert_eq!(archive().encode(), FORMAT_2);
        assert_eq!(Archive::decode(&FORMAT_2.into()), Some(archive()));
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn backup_with_a_named_map_has_format_3() {
        let section = |kind: &str, data| Section { kind: Some(kind.into()), data: Bytes::from_static(data) };
        let sections = vec![section("raft-store/a#b", STORE), section("kv#carts", b"keys")];
        assert!(sections[0].is_store() && !sections[1].is_store());
        let mut archive = Archive { sections, omitted: Vec::new() };
        assert_eq!(archive.encode(), FORMAT_3);
        assert_eq!(Archive::decode(&FORMAT_3.into()).as_ref(), Some(&archive));
        archive.sections.pop();
        assert!(archive.encode().ends_with(b"devts backup 2\0\xff"));
    }

    #[test]
    fn later_format_is_not_mistaken_for_format_1() {
        let mut file = FORMAT_3.to_vec();
        file[FORMAT_3.len() - 3] = b'4';
        assert_eq!(Archive::decode(&seal(file).into()), None);
    }

    #[test]
    fn reader_of_format_1_finds_the_first_store_in_format_2() {
        assert_eq!(FORMAT_2[..HEAD_LEN], FORMAT_1[..HEAD_LEN]);
        let store = postcard::from_bytes::<(u64, Map)>(&FORMAT_2[HEAD_LEN + HASH_LEN..]);
        assert_eq!(store, Ok((7, Map::default())));
    }

    #[test]
    fn truncated_backup_is_rejected() {
        assert!((0..FORMAT_2.len()).all(|len| Archive::decode(&FORMAT_2[..len].into()).is_none()));
    }
}
