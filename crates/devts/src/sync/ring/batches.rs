//! The items of a [`FeedRing`](super::FeedRing), grouped into batches, and the subscribers' cursors.
//!
//! The ring does not list its cursors. It only counts how many point at each batch, which is enough to free
//! a batch that all have passed, and to know how many subscribers lose a dropped item.
//!
//! Every pushed or skipped item has a *position*. A subscriber has missed exactly the positions between its
//! cursor and the next stored item, so a `Lagged` needs no storage. Positions wrap around, because the count
//! of a skip can come from a peer.

use crate::sync::feed::FeedItem;
use std::collections::VecDeque;
use std::iter::repeat_n;
use std::sync::Arc;

/// A batch of several items holds at most the capacity divided by this number. That limits how much memory a
/// stalled subscriber keeps alive outside of the ring.
pub(super) const BATCHES_PER_BOUND: usize = 256;

/// Items with their sizes in bytes.
pub(super) type Items<T> = Arc<Vec<(T, usize)>>;

#[derive(Debug)]
pub(super) struct Batches<T> {
    /// Invariant: every batch has an item that was not dropped, and a cursor points at the oldest batch.
    batches: VecDeque<Batch<T>>,
    /// The number of batches that have been removed, which is also the index of the oldest one.
    removed: u64,
    /// The number of cursors that point past the newest batch.
    caught_up: usize,
    cursors: usize,
    /// Whether the newest batch may grow. Invariant: if so, no cursor has ever passed it.
    is_open: bool,
    /// The position of the next item.
    end: u64,
    /// The number of pushes and skips so far. A subscriber that waits for an fsync may read only up to the
    /// change that the fsync has covered.
    changes: u64,
    /// The number of the first skip since the last push.
    first_trailing_skip: Option<u64>,
    /// Items that the caller must drop after releasing the lock, because they can have a user's destructor.
    freed: Vec<Items<T>>,
    bytes: usize,
    bound: usize,
}

/// Items with consecutive positions.
#[derive(Debug)]
struct Batch<T> {
    items: Items<T>,
    /// How many of the first items were dropped. Their memory is freed with the batch.
    dropped: usize,
    /// The position of the first item that was not dropped.
    position: u64,
    /// The size of the items that were not dropped.
    bytes: usize,
    /// The number of the push that added the last item.
    change: u64,
    /// The number of cursors that take this batch next.
    cursors: usize,
}

/// How far one subscriber has read.
#[derive(Debug)]
pub(super) struct Cursor {
    /// The index of the next batch. If that batch was removed, the cursor points at the oldest one.
    batch: u64,
    /// The first position that was neither taken nor reported as missed.
    position: u64,
}

/// A batch that a subscriber has taken.
#[derive(Debug)]
pub(super) struct Taken<T> {
    items: Items<T>,
    next: usize,
}

impl<T> Taken<T> {
    pub(super) fn remaining(&self) -> usize {
        self.items.len() - self.next
    }

    /// Returns the next item, which must exist.
    pub(super) fn next_item(&mut self) -> &T {
        self.next += 1;
        &self.items[self.next - 1].0
    }
}

impl<T> Batches<T> {
    pub(super) fn new(bound: usize) -> Batches<T> {
        Batches {
            batches: VecDeque::new(),
            removed: 0,
            caught_up: 0,
            cursors: 0,
            is_open: false,
            end: 0,
            changes: 0,
            first_trailing_skip: None,
            freed: Vec::new(),
            bytes: 0,
            bound,
        }
    }

    /// Appends an item. Returns the number of items that subscribers lose to make space for it.
    pub(super) fn push(&mut self, item: T, bytes: usize) -> u64 {
        if self.cursors == 0 {
            self.freed.push(Arc::new(vec![(item, bytes)]));
            return 0;
        }
        let mut lost = 0;
        while self.bytes + bytes > self.bound && !self.batches.is_empty() {
            lost += self.drop_oldest_item();
        }
        self.changes += 1;
        self.first_trailing_skip = None;
        self.append(item, bytes);
        self.end = self.end.wrapping_add(1);
        self.bytes += bytes;
        lost
    }

    fn append(&mut self, item: T, bytes: usize) {
        if self.is_open
            && let Some(newest) = self.batches.back_mut()
            && newest.bytes + bytes <= self.bound / BATCHES_PER_BOUND
            && let Some(items) = Arc::get_mut(&mut newest.items)
        {
            items.push((item, bytes));
            newest.bytes += bytes;
            newest.change = self.changes;
            return;
        }
        self.batches.push_back(Batch {
            items: Arc::new(vec![(item, bytes)]),
            dropped: 0,
            position: self.end,
            bytes,
            change: self.changes,
            cursors: std::mem::take(&mut self.caught_up),
        });
        self.is_open = true;
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops all items. Returns the number of items that subscribers lose.
    pub(super) fn clear(&mut self) -> u64 {
        let mut lost = 0;
        while !self.batches.is_empty() {
            lost += self.drop_oldest_item();
        }
        lost
    }

    /// Drops the oldest item. Returns the number of subscribers that had not taken it.
    fn drop_oldest_item(&mut self) -> u64 {
        let oldest = &mut self.batches[0];
        let (_, bytes) = oldest.items[oldest.dropped];
        oldest.dropped += 1;
        oldest.position = oldest.position.wrapping_add(1);
        oldest.bytes -= bytes;
        self.bytes -= bytes;
        let cursors = oldest.cursors;
        if oldest.dropped == oldest.items.len() {
            self.remove_oldest_batch();
            *self.cursors_at(0) += cursors;
        }
        cursors as u64
    }

    /// Leaves out `count` positions, which every cursor will report as missed.
    pub(super) fn skip(&mut self, count: u64) {
        self.end = self.end.wrapping_add(count);
        self.changes += 1;
        self.first_trailing_skip.get_or_insert(self.changes);
        self.is_open = false;
    }

    pub(super) fn add_cursor(&mut self) -> Cursor {
        self.cursors += 1;
        self.caught_up += 1;
        self.is_open = false;
        Cursor { batch: self.removed + self.batches.len() as u64, position: self.end }
    }

    pub(super) fn remove_cursor(&mut self, cursor: &Cursor) {
        self.cursors -= 1;
        *self.cursors_at(self.offset_of(cursor)) -= 1;
        self.remove_passed_batches();
        if self.cursors == 0 {
            self.batches.shrink_to_fit();
        }
    }

    /// Advances a cursor over the items that it has missed, or else over its next batch. Returns `None` if
    /// the cursor is at the end, and `Err` with the number of the newest change if what comes next is later
    /// than change `last_released`.
    pub(super) fn take(
        &mut self,
        cursor: &mut Cursor,
        last_released: u64,
    ) -> Result<Option<FeedItem<Taken<T>>>, u64> {
        let offset = self.offset_of(cursor);
        let (position, change) = match self.batches.get(offset) {
            Some(batch) => (batch.position, batch.change),
            None if cursor.position == self.end => return Ok(None),
            // Waiting for the newest skip instead would never end while skips keep coming.
            None => (self.end, self.first_trailing_skip.unwrap_or(self.changes)),
        };
        if change > last_released {
            // The subscriber now waits for an fsync that covers all changes so far. If the newest batch grew
            // in the meantime, the subscriber would have to wait again, until the batch is full.
            self.is_open = false;
            return Err(self.changes);
        }
        if cursor.position != position {
            let missed = position.wrapping_sub(cursor.position);
            cursor.position = position;
            return Ok(Some(FeedItem::Lagged(missed)));
        }
        Ok(Some(FeedItem::Item(self.take_batch(cursor, offset))))
    }

    fn take_batch(&mut self, cursor: &mut Cursor, offset: usize) -> Taken<T> {
        let batch = &mut self.batches[offset];
        let taken = Taken { items: batch.items.clone(), next: batch.dropped };
        cursor.batch = self.removed + offset as u64 + 1;
        cursor.position = batch.position.wrapping_add((batch.items.len() - batch.dropped) as u64);
        batch.cursors -= 1;
        *self.cursors_at(offset + 1) += 1;
        if offset + 1 == self.batches.len() {
            self.is_open = false;
        }
        self.remove_passed_batches();
        taken
    }

    /// Takes the items that have left the ring since the last call.
    pub(super) fn take_freed(&mut self) -> Vec<Items<T>> {
        std::mem::take(&mut self.freed)
    }

    pub(super) fn cursors(&self) -> usize {
        self.cursors
    }

    /// Returns, for each cursor, the size of the items ahead of it, in descending order.
    pub(super) fn unread_bytes(&self) -> Vec<usize> {
        let mut unread = Vec::with_capacity(self.cursors);
        let mut remaining = self.bytes;
        for batch in &self.batches {
            unread.extend(repeat_n(remaining, batch.cursors));
            remaining -= batch.bytes;
        }
        unread.extend(repeat_n(0, self.caught_up));
        unread
    }

    fn offset_of(&self, cursor: &Cursor) -> usize {
        cursor.batch.saturating_sub(self.removed) as usize
    }

    fn cursors_at(&mut self, offset: usize) -> &mut usize {
        self.batches.get_mut(offset).map_or(&mut self.caught_up, |batch| &mut batch.cursors)
    }

    fn remove_passed_batches(&mut self) {
        while self.batches.front().is_some_and(|oldest| oldest.cursors == 0) {
            self.remove_oldest_batch();
        }
    }

    fn remove_oldest_batch(&mut self) {
        let oldest = self.batches.pop_front().expect("the caller has seen a batch");
        self.bytes -= oldest.bytes;
        self.removed += 1;
        self.freed.push(oldest.items);
    }
}
