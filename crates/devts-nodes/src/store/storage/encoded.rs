//! The state of a machine as bytes: an earlier state, and the commands after it.
//!
//! So a checkpoint, a snapshot or a backup is at hand after each entry, and no turn has to encode a long state for it. They have the parts as entries of
//! the map:
//!
//! | key | value | version |
//! |---|---|---|
//! | `\0machine` | the head of the state: see `machine::format` | |
//! | `\0machine/state` | the state | the index of its last command |
//! | `\0machine/` and a number | commands, each with its index (8) and its length (4), little endian | the index of the last one, as in the key |

use super::map::{MACHINE, Versioned};
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;

const STATE: &str = "\0machine/state";
/// Commands are kept in chunks of at least so many bytes, which clones share.
const CHUNK: usize = 256 << 10;
/// A long state returns so many bytes of its memory at a time.
const RETURNED: usize = 16 << 20;

/// The same bytes, which return their memory in steps. While the system takes a gibibyte back, no other thread gets any for a tenth of a second.
pub(crate) fn long(bytes: Bytes) -> Bytes {
    Bytes::from_owner(Long(bytes.into()))
}

struct Long(Vec<u8>);

impl AsRef<[u8]> for Long {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Long {
    fn drop(&mut self) {
        while self.0.len() > RETURNED {
            self.0.truncate(self.0.len() - RETURNED);
            self.0.shrink_to_fit();
        }
    }
}

/// A state with the commands up to an index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Base {
    /// Empty in data of releases that did not store the initial state, and without a machine.
    pub(crate) head: Bytes,
    pub(crate) state: Bytes,
    pub(crate) index: u64,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Encoded {
    base: Base,
    /// By the index of their last command. The base may contain a part of the first one.
    chunks: BTreeMap<u64, Bytes>,
    /// The commands after the last chunk.
    open: Vec<u8>,
    /// The index of the last command, and the bytes of all.
    last: u64,
    added: usize,
}

impl Encoded {
    pub(crate) fn base(&self) -> &Base {
        &self.base
    }

    /// Whether there is a state to which the commands apply.
    pub(crate) fn has_base(&self) -> bool {
        !self.base.head.is_empty()
    }

    /// The length of the state before the commands.
    pub(crate) fn state_len(&self) -> usize {
        self.base.head.len() + self.base.state.len()
    }

    /// The length of the commands.
    pub(crate) fn commands_len(&self) -> usize {
        self.added
    }

    /// The index of the last command. 0 if there never was one.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Adds the next command.
    pub(crate) fn push(&mut self, index: u64, command: &[u8]) {
        let before = self.open.len();
        self.open.put_u64_le(index);
        self.open.put_u32_le(u32::try_from(command.len()).expect("a command fits into a message"));
        self.open.put_slice(command);
        (self.last, self.added) = (index, self.added + self.open.len() - before);
        if self.open.len() >= CHUNK {
            self.chunks.insert(index, Bytes::copy_from_slice(&self.open));
            self.open.clear();
        }
    }

    /// The commands that the base lacks, each with its index.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let chunks = self.chunks.values().map(|chunk| &chunk[..]).chain([&self.open[..]]);
        let commands = chunks.flat_map(|mut chunk| {
            std::iter::from_fn(move || {
                let (index, len) = (chunk.try_get_u64_le().ok()?, chunk.get_u32_le());
                Some((index, chunk.split_off(..len as usize).expect("a chunk has whole commands")))
            })
        });
        commands.skip_while(|(index, _)| *index <= self.base.index)
    }

    /// Takes a later state, and returns what that replaces.
    pub(crate) fn replace_base(&mut self, base: Base) -> (Base, BTreeMap<u64, Bytes>) {
        if base.index >= self.last {
            self.open.clear();
        }
        let later = self.chunks.split_off(&(base.index + 1));
        self.added = later.values().map(Bytes::len).sum::<usize>() + self.open.len();
        (std::mem::replace(&mut self.base, base), std::mem::replace(&mut self.chunks, later))
    }

    /// Takes the parts out of the entries of a map.
    pub(crate) fn take(entries: &mut BTreeMap<String, Versioned>) -> Encoded {
        let keys = entries.keys().filter(|key| key.starts_with(MACHINE)).cloned().collect::<Vec<_>>();
        let mut encoded = Encoded::default();
        for (key, Versioned { value, version }) in keys.iter().filter_map(|key| entries.remove_entry(key)) {
            encoded.last = encoded.last.max(version);
            match &*key {
                MACHINE => encoded.base.head = value,
                STATE => (encoded.base.state, encoded.base.index) = (long(value), version),
                _ => {
                    encoded.added += value.len();
                    encoded.chunks.insert(version, value);
                }
            }
        }
        encoded
    }

    /// The parts as entries of a map.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (String, Versioned)> {
        let Encoded { base: Base { head, state, index }, chunks, open, last, .. } = self;
        let chunks = chunks.into_iter().chain([(last, open.into())]);
        let chunks = chunks.map(|(last, chunk)| (format!("{MACHINE}/{last}"), chunk, last));
        let parts = [(MACHINE.into(), head, 0), (STATE.into(), state, index)].into_iter().chain(chunks);
        let parts = parts.filter(|(_, value, _)| !value.is_empty());
        parts.map(|(key, value, version)| (key, Versioned { value, version }))
    }
}

#[cfg(test)]
mod tests {
    use super::{Base, CHUNK, Encoded};
    use crate::store::storage::map::Map;
    use crate::store::storage::record::encode;

    fn base(index: u64) -> Base {
        Base { head: "head".into(), state: "state".into(), index }
    }

    #[test]
    fn the_commands_after_each_state_are_kept() {
        let command = |index: u64| vec![index as u8; CHUNK / 3];
        for until in 0..=10 {
            let mut encoded = Encoded::default();
            (1..=10).for_each(|index| encoded.push(index, &command(index)));
            encoded.replace_base(base(until));
            let mut read = Encoded::take(&mut encoded.clone().into_entries().collect());
            assert_eq!((read.base(), read.last()), (&base(until), 10));
            assert_eq!(read.commands_len(), encoded.commands_len());
            read.push(11, &command(11));
            let found = read.commands().map(|(index, command)| (index, command.to_vec()));
            assert!(found.eq((until + 1..=11).map(|index| (index, command(index)))), "after {until}");
        }
    }

    /// Every later release must read these bytes.
    #[test]
    fn a_map_with_a_machine_is_as_it_was() {
        const MAP: &[u8] = b"\x03\x08\0machine\x04head\0\x0a\0machine/9\x0f\x09\0\0\0\0\0\0\0\x03\0\0\0tea\x09\x0e\0machine/state\x05state\x07";
        let mut map = Map::default();
        map.machine.push(7, b"rice");
        map.machine.replace_base(base(7));
        map.machine.push(9, b"tea");
        assert_eq!(encode(&map), MAP);
        let read = postcard::from_bytes::<Map>(MAP).unwrap().machine;
        assert_eq!((read.base(), read.commands().collect()), (&base(7), vec![(9, &b"tea"[..])]));
    }
}
