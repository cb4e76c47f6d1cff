//! Converts between fingerprints and the entries of a type table, which carry the legacy hashes too.

use super::hashes::{LegacyHashes, Source};
use crate::schema::fingerprint::Fingerprint;
use devts_proto::claim::TypeEntry;

/// Pseudo codec ids. A type table entry with one of these ids describes no type. It carries an additional
/// hash for the type that follows it.
pub(super) const CURRENT: u8 = 253;
pub(super) const CUT: u8 = 254;
pub(super) const DETAIL: u8 = 255;

/// Returns the type table entries for a schema. The last entry is the type itself.
pub fn table_entries(name: &str, version: u16, fingerprint: &Fingerprint) -> Vec<TypeEntry> {
    let [first, detail] = fingerprint.legacy.marked[0];
    let entry = |version, (schema, codec)| TypeEntry { name: name.into(), version, shape: schema, codec };
    let others =
        [(fingerprint.hash, CURRENT), (detail, DETAIL)].into_iter().filter(|(hash, _)| *hash != first);
    others.map(|other| entry(u16::MAX, other)).chain([entry(version, (first, fingerprint.codec))]).collect()
}

/// Reads a type table, collecting the extra hashes that precede each type.
#[derive(Debug, Default)]
pub struct TableReader {
    current: Option<u64>,
    cut: Option<u64>,
    detail: Option<u64>,
}

impl TableReader {
    /// Processes the next entry. Returns its fingerprint, or `None` if the entry only carries a hash for the
    /// next type.
    pub fn read_entry(&mut self, entry: &TypeEntry) -> Option<Fingerprint> {
        match entry.codec {
            CURRENT => self.current = Some(entry.shape),
            CUT => self.cut = Some(entry.shape),
            DETAIL => self.detail = Some(entry.shape),
            _ => return Some(std::mem::take(self).of_type(entry)),
        }
        None
    }

    fn of_type(self, entry: &TypeEntry) -> Fingerprint {
        let TableReader { current, cut, detail } = self;
        let source = if current.is_some() { Source::Current } else { Source::Table };
        let legacy = LegacyHashes { source, cut, marked: [[entry.shape, detail.unwrap_or(entry.shape)]; 2] };
        // Old tables with the same `first` but different `detail` hashes must not end up with the same hash.
        let hash = current.unwrap_or(entry.shape ^ detail.unwrap_or(0));
        Fingerprint { codec: entry.codec, hash, legacy }
    }
}
