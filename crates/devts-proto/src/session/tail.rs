//! Remembers the messages at the end of a lane that a stopping node need not flush.

use super::lane::SendBuffer;

/// The most recent range of a lane that contains only such messages.
#[derive(Debug, Default)]
pub(super) struct Tail {
    start: u64,
    end: u64,
}

impl Tail {
    /// Adds the message that the lane has at `start..end`.
    pub(super) fn extend(&mut self, start: u64, end: u64) {
        if self.end != start {
            self.start = start;
        }
        self.end = end;
    }

    /// Returns whether the peer has acknowledged everything in the lane but this tail.
    pub(super) fn covers_unacked(&self, lane: &SendBuffer) -> bool {
        lane.held() == 0 || (self.end == lane.end() && self.start <= lane.base())
    }
}
