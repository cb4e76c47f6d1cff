//! Accessors for a session's queue lengths, used for statistics.

use super::Session;
use super::lane::{Lane, SendBuffer};

impl Session {
    /// Returns the bytes of replies that the peer has not acknowledged.
    pub fn replies_held(&self) -> usize {
        self.outgoing[Lane::Replies as usize].held() + self.backlogs[Lane::Replies as usize].bytes()
    }

    /// Returns the bytes of channel messages that the peer has not acknowledged.
    pub(crate) fn channels_held(&self) -> usize {
        self.pacer.in_flight(Lane::Calls) + self.backlogs[Lane::Calls as usize].bytes()
    }

    /// Returns the number of the peer's requests that are accepted, and neither answered nor cancelled.
    pub fn requests_open(&self) -> usize {
        self.received_requests.used_slots()
    }

    /// Returns the number of snapshots that the peer has requested and that are not fully written to the
    /// lane.
    pub fn states_open(&self) -> usize {
        self.snapshots.open()
    }

    /// Returns the bytes of snapshots that the peer has not acknowledged.
    pub fn states_held(&self) -> usize {
        self.snapshots.unwritten() + self.outgoing[Lane::Bulk as usize].held()
    }

    /// Returns the request id, received bytes and total length of the snapshot that is being received.
    pub fn state_arriving(&self) -> Option<(u64, usize, usize)> {
        self.snapshots.arriving()
    }

    /// Returns the unconsumed bytes of each channel, including the per-message overhead.
    pub fn channels_unread(&self) -> impl Iterator<Item = usize> {
        self.channels.unread()
    }

    /// Returns the retransmitted bytes of all lanes.
    pub fn resent(&self) -> u64 {
        self.outgoing.iter().map(SendBuffer::resent).sum::<u64>() + self.resent_before
    }
}
