//! [`SortedEntries`], the entries of one topic in a list that is cheap to clone.

use super::index::EntryId;
use super::stored::StoredEntry;
use std::sync::Arc;

/// A chunk is split when it exceeds this length.
const CHUNK_MAX: usize = 256;

type Chunk = Vec<Arc<StoredEntry>>;

/// Entries in the order of their keys, and then of their ids.
///
/// A clone shares the chunks, and a later change copies only the chunk that it affects.
#[derive(Clone, Debug, Default)]
pub(super) struct SortedEntries {
    /// Invariant: no chunk is empty.
    chunks: Vec<Arc<Chunk>>,
}

fn order(entry: &StoredEntry) -> (&[u8], EntryId) {
    (entry.key_bytes(), entry.id)
}

impl SortedEntries {
    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &[Arc<StoredEntry>]> {
        self.chunks.iter().map(|chunk| chunk.as_slice())
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.get(self.seek(|entry| entry.key_bytes() < key)).is_some_and(|entry| entry.key_bytes() == key)
    }

    /// Inserts an entry, or replaces the one with its key and id.
    pub(super) fn put(&mut self, entry: Arc<StoredEntry>) {
        if self.is_empty() {
            self.chunks = vec![Arc::new(vec![entry])];
            return;
        }
        let (number, offset) = self.seek(|other| order(other) < order(&entry));
        let chunk = Arc::make_mut(&mut self.chunks[number]);
        match chunk.get_mut(offset) {
            Some(other) if other.id == entry.id => *other = entry,
            _ => chunk.insert(offset, entry),
        }
        if chunk.len() > CHUNK_MAX {
            let second_half = chunk.split_off(CHUNK_MAX / 2);
            chunk.shrink_to_fit();
            self.chunks.insert(number + 1, Arc::new(second_half));
        }
    }

    /// Removes an entry, which must be in the list.
    pub(super) fn remove(&mut self, entry: &StoredEntry) {
        let (number, offset) = self.seek(|other| order(other) < order(entry));
        let chunk = Arc::make_mut(&mut self.chunks[number]);
        chunk.remove(offset);
        if chunk.is_empty() {
            self.chunks.remove(number);
        } else if chunk.len() < chunk.capacity() / 4 {
            chunk.shrink_to_fit();
        }
    }

    /// Returns the chunk and the offset of the first entry that is not `is_before`, or of the end of the
    /// list.
    fn seek(&self, is_before: impl Fn(&StoredEntry) -> bool) -> (usize, usize) {
        let Some((_, all_but_last)) = self.chunks.split_last() else { return (0, 0) };
        let number = all_but_last.partition_point(|chunk| is_before(&chunk[chunk.len() - 1]));
        (number, self.chunks[number].partition_point(|entry| is_before(entry)))
    }

    fn get(&self, (number, offset): (usize, usize)) -> Option<&Arc<StoredEntry>> {
        self.chunks.get(number)?.get(offset)
    }
}
