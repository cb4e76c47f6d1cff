//! The encoded state machine: a base state, and the commands that were applied after it.
//!
//! With this representation, a checkpoint, snapshot or backup can be taken after any entry without encoding a
//! large state in a turn.
//!
//! In a chunk, each command is preceded by its index (8 bytes) and its length (4 bytes), little endian.

use super::blob::{Blob, LARGE};
use super::scratch::Scratch;
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;
use std::io;

/// The minimum size of a sealed chunk of commands. Clones share sealed chunks.
const CHUNK: usize = 256 << 10;
/// The minimum size of the sealed chunks that are moved to a file together.
const MIN_SPILL: usize = 8 << 20;
/// The number of bytes that a large buffer returns to the allocator at a time.
const FREE_STEP: usize = 16 << 20;

/// Wraps a large buffer so that it is freed in steps. Freeing a gibibyte at once blocks the allocations of
/// other threads for about 100 ms.
///
/// The last step leaves a single byte. When glibc frees a large buffer, it raises the amount of free memory
/// that each thread's arena retains to twice that size. Shrinking a buffer has no such effect.
pub(crate) fn freed_in_steps(bytes: Bytes) -> Bytes {
    Bytes::from_owner(FreedInSteps(bytes.into()))
}

struct FreedInSteps(Vec<u8>);

impl AsRef<[u8]> for FreedInSteps {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for FreedInSteps {
    fn drop(&mut self) {
        while self.0.len() > 1 {
            self.0.truncate(self.0.len().saturating_sub(FREE_STEP).max(1));
            self.0.shrink_to_fit();
        }
    }
}

/// An encoded state that includes all commands up to `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BaseState {
    /// The encoded metadata of the state. Empty without a state machine, and in data from releases that did
    /// not store the initial state.
    pub(crate) head: Bytes,
    pub(crate) state: Blob,
    pub(crate) index: u64,
}

/// A base state and the commands after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EncodedMachine {
    base: BaseState,
    /// Sealed chunks, by the index of their last command. The first may start with commands that are already
    /// in the base.
    chunks: BTreeMap<u64, Blob>,
    /// The commands after the last chunk.
    open: Vec<u8>,
    /// The index of the last command, and the total size of the stored commands.
    last: u64,
    command_bytes: usize,
}

impl EncodedMachine {
    pub(crate) fn base(&self) -> &BaseState {
        &self.base
    }

    /// Returns whether there is a base state for the commands to apply to.
    pub(crate) fn has_base(&self) -> bool {
        !self.base.head.is_empty()
    }

    /// Returns the size of the base state.
    pub(crate) fn state_len(&self) -> usize {
        self.base.head.len() + self.base.state.len() as usize
    }

    /// Returns the size of the stored commands.
    pub(crate) fn commands_len(&self) -> usize {
        self.command_bytes
    }

    /// Returns the index of the last command, or 0 if there has never been one.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Appends a command.
    pub(crate) fn push(&mut self, index: u64, command: &[u8]) {
        let before = self.open.len();
        self.open.put_u64_le(index);
        self.open.put_u32_le(u32::try_from(command.len()).expect("a command fits into a message"));
        self.open.put_slice(command);
        self.last = index;
        self.command_bytes += self.open.len() - before;
        if self.open.len() >= CHUNK {
            let sealed = std::mem::replace(&mut self.open, Vec::with_capacity(CHUNK + CHUNK / 8));
            self.chunks.insert(index, Bytes::from(sealed.into_boxed_slice()).into());
        }
    }

    /// Returns the commands after the base, each with its index. This blocks if a chunk is in a file.
    pub(crate) fn commands(&self) -> impl Iterator<Item = io::Result<(u64, Bytes)>> {
        let mut chunks = self.chunks.values().cloned().chain([Bytes::copy_from_slice(&self.open).into()]);
        let mut chunk = Bytes::new();
        let commands = std::iter::from_fn(move || {
            while chunk.is_empty() {
                match chunks.next()?.into_bytes() {
                    Ok(next) => chunk = next,
                    Err(error) => return Some(Err(error)),
                }
            }
            let index = chunk.get_u64_le();
            let len = chunk.get_u32_le();
            Some(Ok((index, chunk.split_to(len as usize))))
        });
        commands.skip_while(|command| matches!(command, Ok((index, _)) if *index <= self.base.index))
    }

    /// Installs a newer base, and returns the old base and the chunks that are no longer needed.
    pub(crate) fn replace_base(&mut self, base: BaseState) -> (BaseState, BTreeMap<u64, Blob>) {
        // Commands may have arrived during the compaction. The open chunk can only go if the base covers all
        // of them.
        if base.index >= self.last {
            self.open.clear();
        }
        let later = self.chunks.split_off(&(base.index + 1));
        self.command_bytes = later.values().map(Blob::len).sum::<u64>() as usize + self.open.len();
        (std::mem::replace(&mut self.base, base), std::mem::replace(&mut self.chunks, later))
    }

    /// Returns whether the base and the commands belong in files.
    pub(crate) fn is_large(&self) -> bool {
        self.base.state.len() >= LARGE
    }

    /// Copies a large state and its commands into a scratch file, so that their source can go. This blocks.
    pub(crate) fn move_to(&mut self, scratch: &Scratch) -> io::Result<()> {
        if !self.is_large() {
            return Ok(());
        }
        scratch.adopt([&mut self.base.state].into_iter().chain(self.chunks.values_mut()).collect())
    }

    /// Returns the newest chunks that are in memory, once they are worth a file. The files grow with the
    /// commands, so that they take few descriptors.
    pub(crate) fn chunks_to_spill(&self) -> Option<BTreeMap<u64, Blob>> {
        let chunks = self.chunks.iter().rev().take_while(|(_, chunk)| matches!(chunk, Blob::Memory(_)));
        let len = || chunks.clone().map(|(_, chunk)| chunk.len() as usize).sum::<usize>();
        let is_due = self.is_large() && len() >= MIN_SPILL.max(self.command_bytes / 16);
        is_due.then(|| chunks.map(|(last, chunk)| (*last, chunk.clone())).collect())
    }

    /// Swaps chunks with their copies, unless a compaction has removed them in the meantime.
    pub(crate) fn swap_chunks(&mut self, copies: &mut BTreeMap<u64, Blob>) {
        for (last, copy) in copies {
            if let Some(chunk) = self.chunks.get_mut(last) {
                std::mem::swap(chunk, copy);
            }
        }
    }

    /// Assembles a base and the chunks of commands after it, each by the index of its last command.
    pub(crate) fn from_parts(base: BaseState, chunks: BTreeMap<u64, Blob>) -> EncodedMachine {
        let last = chunks.keys().copied().fold(base.index, u64::max);
        let command_bytes = chunks.values().map(Blob::len).sum::<u64>() as usize;
        EncodedMachine { base, chunks, open: Vec::new(), last, command_bytes }
    }

    /// Returns the base and all chunks, each with the index of its last command. The last chunk may be empty.
    pub(crate) fn into_parts(self) -> (BaseState, impl Iterator<Item = (u64, Blob)>) {
        (self.base, self.chunks.into_iter().chain([(self.last, Bytes::from(self.open).into())]))
    }
}

#[cfg(test)]
mod tests {
    use super::{BaseState, Blob, CHUNK, EncodedMachine};
    use crate::format::machine_entries;
    use crate::storage::map::Map;
    use crate::storage::record::encode;

    fn base(index: u64) -> BaseState {
        BaseState { head: "head".into(), state: Blob::Memory("state".into()), index }
    }

    #[test]
    fn replacing_the_base_keeps_later_commands() {
        let command = |index: u64| vec![index as u8; CHUNK / 3];
        for until in 0..=10 {
            let mut encoded = EncodedMachine::default();
            (1..=10).for_each(|index| encoded.push(index, &command(index)));
            encoded.replace_base(base(until));
            let mut read = machine_entries::assemble(machine_entries::to_parts(encoded.clone())).unwrap();
            assert_eq!((read.base(), read.last()), (&base(until), 10));
            assert_eq!(read.commands_len(), encoded.commands_len());
            read.push(11, &command(11));
            let found = read.commands().flatten().map(|(index, command)| (index, command.to_vec()));
            assert!(found.eq((until + 1..=11).map(|index| (index, command(index)))), "after {until}");
        }
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn encoding_of_a_map_with_a_state_machine_is_stable() {
        const MAP: &[u8] = b"\x03\x08\0machine\x04head\0\x0a\0machine/9\x0f\x09\0\0\0\0\0\0\0\x03\0\0\0tea\x09\x0e\0machine/state\x05state\x07";
        let mut map = Map::default();
        map.machine.push(7, b"rice");
        map.machine.replace_base(base(7));
        map.machine.push(9, b"tea");
        assert_eq!(encode(&map), MAP);
        let read = postcard::from_bytes::<Map>(MAP).unwrap().machine;
        assert_eq!((read.base(), read.commands().flatten().collect()), (&base(7), vec![(9, "tea".into())]));
    }
}
