//! [`Emitter`]: what an origin has emitted, without the events themselves.

use crate::checksum::crc32c;
use crate::claim::TypeEntry;
use crate::codec::{CodecError, Reader, put_life, put_varint};
use crate::id::Life;
use alloc::vec::Vec;
use core::borrow::Borrow;

/// The pseudo codec of the table entries that describe their origin instead of a type. The first entry of a
/// table identifies the origin's kind, and each later one is an [`emitted_marker`].
pub const ABOUT_ORIGIN: u8 = 250;

/// An origin with more event names than this counts as having emitted any event.
const MAX_NAMES: usize = 64;
/// The encoded size of an emitter without names.
const MIN_LEN: usize = 16 + 3 * 8 + 1;

/// Returns the entry that an origin adds to its type table before it first emits the type with this index.
/// The table also lists the types that the origin only handles or sends.
pub fn emitted_marker(index: u16) -> TypeEntry {
    TypeEntry { name: "-".into(), version: u16::MAX, shape: index.into(), codec: ABOUT_ORIGIN }
}

/// A summary of the events `1..=last` of an origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emitter {
    /// The process that has emitted the events.
    pub origin: Life,
    /// The last event that the summary covers. Later events may have other names.
    pub last: u64,
    /// A time by which event `last` had been emitted. Like a boot number, it is a wall-clock time in
    /// microseconds.
    pub time: u64,
    /// The fingerprint of the first entry of the origin's type table.
    pub kind: u64,
    /// The CRC-32C of each event name. Empty if the names are unknown.
    pub names: Vec<u32>,
}

impl Emitter {
    /// Summarizes events from the type table that has preceded them. Returns `None` if the table does not
    /// name the origin's kind.
    pub fn from_table(origin: Life, last: u64, time: u64, table: &[TypeEntry]) -> Option<Emitter> {
        let (kind, types) = table.split_first().filter(|(first, _)| first.codec == ABOUT_ORIGIN)?;
        let markers = types.iter().filter(|entry| entry.codec == ABOUT_ORIGIN);
        let marked = markers.filter_map(|marker| table.get(usize::try_from(marker.shape).ok()?));
        let mut names: Vec<u32> = marked.map(|entry| checksum(&entry.name)).collect();
        if names.is_empty() {
            // A table from a journal of 0.1.5 has no markers, so its origin may have emitted any type in it.
            names.extend(types.iter().map(|entry| checksum(&entry.name)));
        }
        names.sort_unstable();
        names.dedup();
        // A full table may have had no capacity for a marker.
        if names.len() > MAX_NAMES || table.len() >= usize::from(u16::MAX) {
            names.clear();
        }
        Some(Emitter { origin, last, time, kind: kind.shape, names })
    }

    /// Returns whether one of the events may have this name.
    pub fn may_have_emitted(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.contains(&checksum(name))
    }

    /// Appends a list of emitters. Journals use this encoding too, so it must never change.
    pub fn put_list(out: &mut Vec<u8>, emitters: &[impl Borrow<Emitter>]) {
        put_varint(out, emitters.len() as u64);
        for Emitter { origin, last, time, kind, names } in emitters.iter().map(Borrow::borrow) {
            put_life(out, *origin);
            [last, time, kind].iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
            put_varint(out, names.len() as u64);
            names.iter().for_each(|name| out.extend_from_slice(&name.to_le_bytes()));
        }
    }

    /// Reads a list that [`Emitter::put_list`] has written.
    pub fn read_list(reader: &mut Reader) -> Result<Vec<Emitter>, CodecError> {
        let count = reader.count(usize::MAX, MIN_LEN, "emitter count")?;
        (0..count).map(|_| Emitter::read(reader)).collect()
    }

    fn read(reader: &mut Reader) -> Result<Emitter, CodecError> {
        let origin = reader.life()?;
        let last = reader.u64()?;
        let time = reader.u64()?;
        let kind = reader.u64()?;
        let count = reader.count(MAX_NAMES, 4, "name count")?;
        let names = (0..count).map(|_| reader.u32()).collect::<Result<_, _>>()?;
        Ok(Emitter { origin, last, time, kind, names })
    }
}

fn checksum(name: &str) -> u32 {
    crc32c(0, name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::{ABOUT_ORIGIN, Emitter, MAX_NAMES, emitted_marker};
    use crate::claim::TypeEntry;
    use crate::{Life, NodeId};

    fn summary(names: &[&str], emitted: &[u16]) -> Emitter {
        let entry = |name: &str, codec| TypeEntry { name: name.into(), version: 1, shape: 7, codec };
        let mut table = vec![entry("-", ABOUT_ORIGIN)];
        table.extend(names.iter().map(|name| entry(name, 0)));
        table.extend(emitted.iter().copied().map(emitted_marker));
        Emitter::from_table(Life { node: NodeId::new(1).unwrap(), boot: 2 }, 3, 4, &table).unwrap()
    }

    fn emitted(emitter: &Emitter) -> [bool; 3] {
        ["a", "b", "other"].map(|name| emitter.may_have_emitted(name))
    }

    #[test]
    fn only_marked_types_count_as_emitted() {
        assert_eq!(emitted(&summary(&["a", "b"], &[2])), [false, true, false]);
    }

    #[test]
    fn every_type_of_a_table_without_markers_counts_as_emitted() {
        assert_eq!(emitted(&summary(&["a", "b"], &[])), [true, true, false]);
    }

    #[test]
    fn origin_with_too_many_names_may_have_emitted_anything() {
        let names: Vec<String> = (0..=MAX_NAMES).map(|number| format!("type{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        assert_eq!(emitted(&summary(&names, &[])), [true; 3]);
    }
}
