//! Connects the two ends of each channel from a node to itself.
//!
//! The messages pass through the driver like all others, so that they too wait until earlier events are
//! durable. There is no credit. Instead, a message counts against its sender's queue until it has been read.

use crate::queues::endpoint::{Endpoint, Opening};
use crate::queues::outbox::OVERHEAD;
use bytes::Bytes;
use devts_proto::ChannelId;
use devts_proto::engine::ChannelEnd;
use devts_proto::sorted::SortedMap;

/// Holds both ends of a channel or neither. Dropping an [`Opening`] breaks its end, so no end outlives the
/// driver.
#[derive(Debug, Default)]
pub(super) struct OwnChannels(SortedMap<ChannelId, Opening>);

impl OwnChannels {
    pub(super) fn open(&mut self, ends: [Opening; 2]) {
        for end in ends {
            self.0.insert(end.endpoint().own_ids()[0], end);
        }
    }

    /// Returns the unread bytes in each direction of each channel.
    pub(super) fn queued(&self) -> impl Iterator<Item = usize> {
        self.0.values().map(|end| end.endpoint().waiting())
    }

    fn other_end(&self, endpoint: &Endpoint) -> Option<&Endpoint> {
        Some(self.0.get(&endpoint.own_ids()[1])?.endpoint())
    }

    pub(super) fn send(&self, sender: &Endpoint, body: &[u8]) {
        if let Some(receiver) = self.other_end(sender) {
            receiver.arrived(Bytes::copy_from_slice(body));
        }
    }

    pub(super) fn consumed(&self, receiver: &Endpoint, bytes: usize) {
        if let Some(sender) = self.other_end(receiver) {
            sender.accepted(bytes + OVERHEAD);
        }
    }

    pub(super) fn close(&mut self, endpoint: &Endpoint, why: ChannelEnd) {
        let Some(other) = self.other_end(endpoint) else { return };
        let is_dropped = why != ChannelEnd::Closed;
        if let Some(text) = endpoint.own_failure.get().filter(|_| is_dropped) {
            _ = other.peer_failure.set(text.clone());
        }
        other.end(why);
        if is_dropped || endpoint.is_over() {
            endpoint.own_ids().iter().for_each(|id| _ = self.0.remove(id));
        }
    }
}
