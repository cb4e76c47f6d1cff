//! The container format of a backup file, which holds the data of one or several node kinds.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | [`STORE_HEAD`] if the first section is a store, otherwise [`KV_HEAD`] |
//! | 8 | a hash of everything that follows |
//! | | the data of the sections |
//! | | format 2 only: [`Contents`] in postcard, its length in 8 bytes, and [`TAIL`] |
//!
//! Format 1 has one section, of a store whose kind it does not name. Format 2 has its table of contents at
//! the end because readers of format 1 ignore what follows their section. They can therefore still restore
//! the first store after a rollback.

use super::record::encode;
use crate::hash::hash_bytes;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) const HEAD_LEN: usize = 16;
const STORE_HEAD: &[u8; HEAD_LEN] = b"devts store 1\r\n\0";
const KV_HEAD: &[u8; HEAD_LEN] = b"devts kv 2\r\n\0\0\0\0";
const HASH_LEN: usize = 8;
/// A file of format 1 ends with a varint, whose last byte is below 0x80.
const TAIL: &[u8; 16] = b"devts backup 2\0\xff";
/// The kind of the section that holds the map of the `Kv` nodes. All other sections are stores.
pub(crate) const KV: &str = "kv";

/// The data of one node kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    /// `None` in format 1.
    pub(crate) kind: Option<String>,
    pub(crate) data: Bytes,
}

impl Section {
    pub(crate) fn is_store(&self) -> bool {
        self.kind.as_deref() != Some(KV)
    }

    /// Encodes a file of format 1 with only this section, which must be that of a store.
    pub(crate) fn to_file(&self) -> Bytes {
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
pub(crate) struct Archive {
    pub(crate) sections: Vec<Section>,
    /// The node kinds of the cluster that are not included, each with the reason.
    pub(crate) omitted: Vec<(String, String)>,
}

impl Archive {
    /// Encodes a file of format 2. Every section must have a kind.
    pub(crate) fn encode(&self) -> Bytes {
        let describe = |section: &Section| {
            (section.kind.clone().expect("a new section has a kind"), section.data.len() as u64)
        };
        let sections = self.sections.iter().map(describe).collect();
        let contents = encode(&Contents { sections, omitted: self.omitted.clone() });
        let len = (contents.len() as u64).to_le_bytes();
        let head = if self.sections.first().is_some_and(Section::is_store) { STORE_HEAD } else { KV_HEAD };
        let mut pieces: Vec<&[u8]> = vec![head, &[0; HASH_LEN]];
        pieces.extend(self.sections.iter().map(|section| &section.data[..]));
        pieces.extend([&contents[..], &len, TAIL]);
        seal(pieces.concat()).into()
    }

    /// Decodes a file of either format. Returns `None` if it is incomplete or damaged.
    pub(crate) fn decode(file: &Bytes) -> Option<Archive> {
        let (hash, body) = file.get(HEAD_LEN..)?.split_first_chunk::<HASH_LEN>()?;
        if !has_head(file) || hash_bytes(body).to_le_bytes() != *hash {
            return None;
        }
        let Some(body) = body.strip_suffix(TAIL) else {
            let sections = vec![Section { kind: None, data: file.slice_ref(body) }];
            return file.starts_with(STORE_HEAD).then_some(Archive { sections, omitted: Vec::new() });
        };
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
    use super::{Archive, HASH_LEN, HEAD_LEN, Section, encode_store};
    use crate::store::storage::map::Map;
    use bytes::Bytes;

    /// The section of a store with an empty map, at index 7.
    const STORE: &[u8] = b"\x07\0";
    const FORMAT_1: &[u8] = b"devts store 1\r\n\0\x91\x8c\x25\xf5\x2a\xa0\x5a\x9e\x07\0";
    const FORMAT_2: &[u8] = b"devts store 1\r\n\0\x9f\x05\x30\x8a\x66\xcb\x6b\xaa\
        \x07\0keys\x02\x0araft-store\x02\x02kv\x04\x01\x04chat\x03why\x1b\0\0\0\0\0\0\0devts backup 2\0\xff";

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
