//! Passes messages between the ends of this node's channels and the engine, and parks those without credit.

use super::own_channels::OwnChannels;
use crate::queues::endpoint::{Endpoint, Opening};
use crate::queues::outbox::OVERHEAD;
use bytes::Bytes;
use devts_proto::engine::{ChannelEnd, Engine};
use devts_proto::sorted::SortedMap;
use devts_proto::{ChannelId, NodeId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The open channels of a node.
#[derive(Debug, Default)]
pub(super) struct Channels {
    remote: BTreeMap<(NodeId, ChannelId), Channel>,
    pub(super) own: OwnChannels,
}

#[derive(Debug)]
struct Channel {
    endpoint: Arc<Endpoint>,
    /// The messages that are waiting for credit.
    parked: VecDeque<Bytes>,
    /// Whether to close the sending side once the parked messages are sent.
    closing: bool,
    /// Whether the user has dropped the channel. It is closed once the parked messages are sent.
    dropped: bool,
}

impl Channels {
    /// Returns whether no message is parked.
    pub(super) fn are_flushed(&self) -> bool {
        self.remote.values().all(|channel| channel.parked.is_empty())
    }

    /// Registers an opened channel and flushes the messages that were sent before it opened.
    pub(super) fn opened(&mut self, engine: &mut Engine, opening: Opening, id: ChannelId) {
        let (endpoint, early) = opening.opened(id);
        self.add(endpoint.clone(), id, early.messages);
        self.retry(engine, endpoint.peer, id);
        early.ends.into_iter().for_each(|why| self.close(engine, &endpoint, why));
    }

    /// Returns, for each channel, the bytes that the engine has not accepted yet.
    pub(super) fn queued(&self) -> impl Iterator<Item = usize> {
        self.remote.values().map(|channel| channel.endpoint.waiting()).chain(self.own.queued())
    }

    /// Returns the peer that has opened the most channels to this node, and their number.
    pub(super) fn peer_with_most_channels(&self) -> Option<(NodeId, u64)> {
        let mut counts = SortedMap::<NodeId, u64>::new();
        let opened_by_peer = self.remote.keys().filter(|(_, id)| id.0 % 2 == 1);
        opened_by_peer.for_each(|(peer, _)| *counts.entry(*peer).or_default() += 1);
        counts.into_iter().max_by_key(|(_, count)| *count)
    }

    /// Registers an open channel along with its parked messages.
    pub(super) fn add(&mut self, endpoint: Arc<Endpoint>, id: ChannelId, parked: VecDeque<Bytes>) {
        self.remote.insert((endpoint.peer, id), Channel { endpoint, parked, closing: false, dropped: false });
    }

    pub(super) fn send(&mut self, engine: &mut Engine, endpoint: &Arc<Endpoint>, body: &[u8]) {
        if endpoint.is_to_itself() {
            return self.own.send(endpoint, body);
        }
        let Some(id) = endpoint.id() else {
            return endpoint.before_open(|early| early.messages.push_back(Bytes::copy_from_slice(body)));
        };
        let Some(channel) = self.channel(endpoint, id) else { return };
        if channel.parked.is_empty() && engine.channel_send(endpoint.peer, id, body).is_ok() {
            endpoint.accepted(body.len() + OVERHEAD);
        } else {
            channel.parked.push_back(Bytes::copy_from_slice(body));
        }
    }

    /// Passes parked messages to the engine, and then closes the channel if that was requested.
    pub(super) fn retry(&mut self, engine: &mut Engine, peer: NodeId, id: ChannelId) {
        let Some(channel) = self.remote.get_mut(&(peer, id)) else { return };
        while let Some(body) = channel.parked.front() {
            if engine.channel_send(peer, id, body).is_err() {
                return; // out of credit, or closed: that is reported after the peer's last messages
            }
            channel.endpoint.accepted(body.len() + OVERHEAD);
            channel.parked.pop_front();
        }
        if channel.closing {
            engine.channel_close(peer, id, ChannelEnd::Closed);
        }
        if channel.dropped {
            abandon(engine, &channel.endpoint, id, ChannelEnd::PeerGone);
        }
        if channel.dropped || (channel.closing && channel.endpoint.is_over()) {
            self.remote.remove(&(peer, id));
        }
    }

    /// Returns the channel with this id if it still belongs to `endpoint`. A restarted peer reuses channel
    /// ids.
    fn channel(&mut self, endpoint: &Arc<Endpoint>, id: ChannelId) -> Option<&mut Channel> {
        self.remote.get_mut(&(endpoint.peer, id)).filter(|channel| Arc::ptr_eq(&channel.endpoint, endpoint))
    }

    /// Closes a channel that the user closed or dropped, or that no handler accepted.
    pub(super) fn close(&mut self, engine: &mut Engine, endpoint: &Arc<Endpoint>, why: ChannelEnd) {
        if endpoint.is_to_itself() {
            return self.own.close(endpoint, why);
        }
        let Some(id) = endpoint.id() else { return endpoint.before_open(|early| early.ends.push(why)) };
        let Some(channel) = self.channel(endpoint, id) else { return };
        match why {
            ChannelEnd::NoHandler => {
                abandon(engine, endpoint, id, why);
                self.remote.remove(&(endpoint.peer, id));
                return;
            }
            ChannelEnd::Closed => channel.closing = true,
            _ => {
                // Return the credit for unread messages. Otherwise a peer that is blocked on sending might
                // never get to read our last messages.
                channel.dropped = true;
                for len in channel.endpoint.take_unread() {
                    engine.channel_consumed(endpoint.peer, id, len);
                }
            }
        }
        self.retry(engine, endpoint.peer, id);
    }

    /// Returns the credit of a message that the user has read.
    pub(super) fn consumed(&mut self, engine: &mut Engine, endpoint: &Arc<Endpoint>, bytes: usize) {
        if endpoint.is_to_itself() {
            return self.own.consumed(endpoint, bytes);
        }
        if let Some(id) = endpoint.id().filter(|id| self.channel(endpoint, *id).is_some()) {
            engine.channel_consumed(endpoint.peer, id, bytes);
        }
    }

    pub(super) fn on_data(&self, engine: &mut Engine, peer: NodeId, id: ChannelId, body: Bytes) {
        match self.remote.get(&(peer, id)) {
            Some(channel) if channel.dropped => engine.channel_consumed(peer, id, body.len()),
            Some(channel) => channel.endpoint.arrived(body),
            None => {}
        }
    }

    pub(super) fn on_failure(&self, peer: NodeId, id: ChannelId, text: String) {
        if let Some(channel) = self.remote.get(&(peer, id)) {
            _ = channel.endpoint.peer_failure.set(text);
        }
    }

    pub(super) fn on_closed(&mut self, peer: NodeId, id: ChannelId, why: ChannelEnd) {
        let Some(channel) = self.remote.get_mut(&(peer, id)) else { return };
        channel.endpoint.end(why);
        if why != ChannelEnd::Closed {
            channel.parked.clear(); // the peer no longer accepts messages
        }
        // After a half-close by the peer, the user may still send or close.
        let done = why != ChannelEnd::Closed || channel.closing || channel.dropped;
        if done && channel.parked.is_empty() {
            self.remote.remove(&(peer, id));
        }
    }
}

/// Ends both directions, with the error of the channel's handler if there is one.
fn abandon(engine: &mut Engine, endpoint: &Endpoint, id: ChannelId, why: ChannelEnd) {
    match endpoint.own_failure.get() {
        Some(text) => engine.channel_fail(endpoint.peer, id, text),
        None => engine.channel_close(endpoint.peer, id, why),
    }
}

impl Drop for Channels {
    fn drop(&mut self) {
        self.remote.values().for_each(|channel| channel.endpoint.end(ChannelEnd::PeerGone));
    }
}
