//! [`Listing`], the entries of a topic at one moment, which a task decodes outside of the node's turns.

use super::changes::{Decode, Entry, Roster};
use super::index::EntryId;
use super::line::{Line, Place};
use super::sorted::SortedEntries;
use super::stored::StoredEntry;
use crate::api::cluster::Cluster;
use crate::node_core::turn::yield_now;
use crate::parts::value::Encoded;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The most entries that are decoded without yielding to other tasks.
pub(super) const DECODED_AT_ONCE: usize = 512;

/// The entries of a topic at one moment, not decoded yet. Created by
/// [`Owned::listing`](super::Owned::listing).
///
/// It shares the entries with the part instead of copying them, and later changes do not affect it.
#[must_use = "call `decode` to get the entries"]
pub struct Listing<T> {
    pub(super) cluster: Cluster,
    pub(super) entries: SortedEntries,
    /// The entries to leave out.
    pub(super) hidden: BTreeSet<EntryId>,
    /// Set if the topic is too large to be decoded at once.
    pub(super) line: Option<Arc<Line>>,
    pub(super) decode: Decode<T>,
}

type Keys<T> = Vec<(String, Vec<Entry<T>>)>;

impl<T> Listing<T> {
    /// Decodes the entries in the caller's task. See [`Owned::listing`](super::Owned::listing) for an
    /// example.
    ///
    /// A large topic is decoded by one reader at a time, which yields to other tasks as it goes.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn decode(self) -> Roster<T> {
        let Some(line) = &self.line else { return self.decode_now() };
        let place = line.enter(&*self.cluster.core.runtime).await;
        self.decode_at(place).await
    }

    /// Decodes the entries for a reader that has reached the front of the line.
    pub(super) async fn decode_at(&self, place: Place<'_>) -> Roster<T> {
        let mut keys = Vec::with_capacity(self.entries.len());
        for chunk in self.entries.chunks() {
            self.decode_into(&mut keys, chunk);
            place.report_progress();
            yield_now(&self.cluster.core, true).await;
        }
        keys.into_iter().collect()
    }

    pub(super) fn decode_now(&self) -> Roster<T> {
        let mut keys = Vec::with_capacity(self.entries.len());
        self.entries.chunks().for_each(|chunk| self.decode_into(&mut keys, chunk));
        keys.into_iter().collect()
    }

    fn decode_into(&self, keys: &mut Keys<T>, chunk: &[Arc<StoredEntry>]) {
        for stored in chunk.iter().filter(|stored| !self.hidden.contains(&stored.id)) {
            let entry = Entry { id: stored.id, value: (self.decode)(&Encoded::listed(stored.clone())) };
            match keys.last_mut() {
                Some((key, entries)) if key.as_bytes() == stored.key_bytes() => entries.push(entry),
                _ => keys.push((stored.key().to_owned(), vec![entry])),
            }
        }
    }
}

impl<T> fmt::Debug for Listing<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listing").finish_non_exhaustive()
    }
}
