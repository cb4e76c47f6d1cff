//! A vector in copy-on-write chunks.

use std::ops::Index;
use std::sync::Arc;

/// The number of items in a chunk. Cloning a million items takes about a millisecond, and copying one chunk a
/// few microseconds.
const CHUNK: usize = 64;

/// A vector whose clones share their items. A change copies one chunk, and only while a clone exists.
#[derive(Clone, Debug)]
pub(crate) struct Chunks<T> {
    /// The first `len` places are filled.
    chunks: Vec<Arc<[Option<T>; CHUNK]>>,
    len: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Chunks<T> {
        Chunks { chunks: Vec::new(), len: 0 }
    }
}

impl<T: Clone> Chunks<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, position: usize) -> Option<&T> {
        self.chunks.get(position / CHUNK)?[position % CHUNK].as_ref()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().flatten())
    }

    /// # Panics
    ///
    /// If there is no item at `position`.
    pub(super) fn get_mut(&mut self, position: usize) -> &mut T {
        self.place(position).as_mut().expect("the position is in use")
    }

    pub(super) fn push(&mut self, item: T) {
        if self.len == self.chunks.len() * CHUNK {
            self.chunks.push(Arc::new([const { None }; CHUNK]));
        }
        *self.place(self.len) = Some(item);
        self.len += 1;
    }

    /// Removes an item, and moves the last one into its place.
    pub(super) fn swap_remove(&mut self, position: usize) -> T {
        self.len -= 1;
        let last = self.place(self.len).take().expect("the vector is not empty");
        // One empty chunk is kept, so that alternating pushes and removals do not allocate.
        self.chunks.truncate(self.len / CHUNK + 1);
        if position == self.len { last } else { std::mem::replace(self.get_mut(position), last) }
    }

    fn place(&mut self, position: usize) -> &mut Option<T> {
        &mut Arc::make_mut(&mut self.chunks[position / CHUNK])[position % CHUNK]
    }
}

impl<T: Clone> Index<usize> for Chunks<T> {
    type Output = T;

    fn index(&self, position: usize) -> &T {
        self.get(position).expect("the position is in use")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_leave_a_clone_alone_and_copy_only_their_chunks() {
        let mut chunks = Chunks::default();
        (0..10 * CHUNK).for_each(|item| chunks.push(item));
        let frozen = chunks.clone();
        *chunks.get_mut(1) = 7;
        assert_eq!(chunks.swap_remove(CHUNK), CHUNK);
        assert_eq!((chunks[1], chunks[CHUNK], chunks.len()), (7, 10 * CHUNK - 1, 10 * CHUNK - 1));
        assert!(frozen.iter().copied().eq(0..10 * CHUNK));
        let pairs = chunks.chunks.iter().zip(&frozen.chunks);
        assert_eq!(pairs.filter(|(left, right)| Arc::ptr_eq(left, right)).count(), 7);
    }
}
