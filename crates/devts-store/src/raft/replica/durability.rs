//! Tracks how much of the replica in memory would survive a power loss.
//!
//! The two indexes describe a prefix that the log in memory shares with the disk. Remembering the last
//! position would not do: one leader can replace an entry, and the next one bring it back, while the write
//! that removes it is still in progress.

#[derive(Debug)]
pub(super) struct Durability {
    /// The entries up to this index are on the disk, and no record that is still to be written replaces them.
    end: u64,
    write: Option<Write>,
    /// Whether a term, a vote or a snapshot waits for the next write.
    has_pending_state: bool,
}

/// The write in progress.
#[derive(Debug)]
struct Write {
    /// The durable end after this write.
    end: u64,
    has_state: bool,
}

impl Durability {
    pub(super) fn new(end: u64) -> Durability {
        Durability { end, write: None, has_pending_state: false }
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn is_writing(&self) -> bool {
        self.write.is_some()
    }

    /// Returns whether the term, the vote and the last snapshot are on the disk.
    pub(super) fn is_state_durable(&self) -> bool {
        !self.has_pending_state && self.write.as_ref().is_none_or(|write| !write.has_state)
    }

    /// Called when the term or the vote has changed, or a snapshot was installed.
    pub(super) fn on_state_changed(&mut self) {
        self.has_pending_state = true;
    }

    /// Called when the entries after `index` may have changed.
    pub(super) fn on_truncated(&mut self, index: u64) {
        self.end = self.end.min(index);
        if let Some(write) = &mut self.write {
            write.end = write.end.min(index);
        }
    }

    /// `last` is the end of the log in memory.
    pub(super) fn begin_write(&mut self, last: u64) {
        self.write = Some(Write { end: last, has_state: std::mem::take(&mut self.has_pending_state) });
    }

    pub(super) fn end_write(&mut self) {
        self.end = self.write.take().expect("a write is in progress").end;
    }
}
