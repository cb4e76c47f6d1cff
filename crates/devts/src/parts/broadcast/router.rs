//! Passes messages to the local subscribers of their topic, and detects the messages that this member
//! missed.
//!
//! A loss is reported, unless the publisher is out of this member's view at the time and exits before it
//! returns. If the publisher does not name the topic of a missed message, every subscriber gets `Lagged`. A
//! loss shows in one of three ways:
//!
//! * A message arrives whose number is not the next one.
//! * A heartbeat reports a number that never arrived. This covers the last message before a pause.
//! * A peer departs without a final heartbeat. It may have accepted messages that it never sent.

use super::BroadcastStats;
use super::skipped::Skipped;
use super::subscription::Message;
use crate::api::cluster::Cluster;
use crate::api::handle::TurnError;
use crate::members::member::Member;
use crate::message::bytes::Bytes;
use crate::message::event::Event;
use crate::parts::congestion::Congestion;
use crate::parts::error::PartError;
use crate::parts::handle::PartHandle;
use crate::parts::subscribers::Subscribers;
use crate::parts::value::Undecodable;
use crate::traces::current_context;
use devts_codec::encode::Codec;
use devts_proto::Life;
use devts_proto::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The count of `Lagged` when the number of missed messages is unknown.
const UNKNOWN: u64 = 1;

/// A message on its way to a peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Published {
    /// Consecutive for each process, over all topics, starting at 1.
    number: u64,
    topic: String,
    payload: Bytes,
    #[serde(default)]
    skipped: Option<Skipped>,
}

impl Event for Published {
    const NAME: &'static str = "topics.published";
    // A peer that keeps running reports a loss to its subscribers.
    const BACKGROUND: bool = true;
    const CODEC: Codec = Codec::Cbor;
    type Reply = ();
}

#[derive(Debug, Default)]
pub(crate) struct Router {
    /// Set before the first turn, unlike `handle`, which is set when the node has joined.
    pub(crate) cluster: Option<Cluster>,
    handle: Option<PartHandle<Router>>,
    pub(super) subscribers: Arc<Subscribers<Message>>,
    /// The number of this member's latest message.
    pub(crate) published: u64,
    congestion: Congestion,
    /// For each peer, the messages that were not sent to it, until an event that says so has been queued.
    pub(crate) skipped: SortedMap<Life, Skipped>,
    /// For each peer, the number up to which its messages were delivered or reported as missed.
    positions: SortedMap<Life, u64>,
    /// The peers that have sent their final heartbeat, and are about to leave.
    finished: SortedSet<Life>,
    /// The guests among the keys of `positions` and `finished`.
    guests: SortedSet<Life>,
    /// The number of peers that failed and have not returned or been replaced.
    absent: usize,
    /// Whether this member has sent its own final heartbeat.
    is_finished: bool,
    gaps: u64,
    dropped: u64,
    undecodable: Arc<Undecodable>,
}

impl Router {
    pub(crate) fn start(&mut self, handle: PartHandle<Router>) {
        self.undecodable.start(&handle);
        self.subscribers.start(&handle);
        self.handle = Some(handle);
    }

    pub(crate) fn handle(&self) -> Result<&PartHandle<Router>, PartError> {
        self.handle.as_ref().ok_or(PartError::NotStarted)
    }

    /// Refuses further messages. After the final heartbeat, peers would not notice their loss.
    pub(crate) fn finish(&mut self) {
        self.is_finished = true;
    }

    /// Skips the messages that a peer published before this member joined. No subscriber can have missed
    /// them.
    pub(crate) fn start_after(&mut self, peer: Life, published: u64) {
        self.positions.insert(peer, published);
    }

    pub(super) fn publish(&mut self, topic: String, payload: Bytes) -> Result<(), PartError> {
        if self.is_finished {
            return Err(TurnError::Stopped.into());
        }
        // A replayed handler must succeed as it did the first time, and its message is already out.
        if self.handle.is_none() && self.cluster.as_ref().ok_or(PartError::NotStarted)?.core.is_replay() {
            return Ok(());
        }
        self.published += 1;
        // A message from before the join is not sent, and peers detect that from its number.
        self.send_to_peers(&topic, &payload);
        self.deliver(&topic, payload);
        Ok(())
    }

    fn send_to_peers(&mut self, topic: &str, payload: &Bytes) {
        let Some(handle) = &self.handle else { return };
        let number = self.published;
        let bytes = topic.len() + payload.len();
        let congested = self.congestion.peers_to_skip(handle, topic, payload.len());
        handle.for_each_peer(|peer| {
            let message = || {
                let skipped = self.skipped.get(&peer).cloned();
                Published { number, topic: topic.to_owned(), payload: payload.clone(), skipped }
            };
            if !congested.contains(&peer.node) && handle.send_paced(peer, message(), bytes) {
                self.skipped.remove(&peer);
            } else {
                self.skipped.entry(peer).or_default().add(number, topic);
            }
        });
    }

    pub(crate) fn receive(&mut self, from: Life, message: Published) {
        self.expect(from, message.number.saturating_sub(1), message.skipped);
        self.advance(from, message.number);
        self.deliver(&message.topic, message.payload);
    }

    /// Reports a gap unless all messages of `from` up to `number` have arrived. Sends arrive in order, so a
    /// missing message cannot be merely late.
    pub(crate) fn expect(&mut self, from: Life, number: u64, skipped: Option<Skipped>) {
        let is_guest =
            |handle: &PartHandle<Router>| handle.view().member(from.node).is_some_and(Member::is_guest);
        if !self.positions.contains_key(&from) && self.handle.as_ref().is_some_and(is_guest) {
            self.guests.insert(from);
        }
        if let Some(skipped) = skipped {
            self.report_skipped(from, &skipped);
        }
        let position = self.positions.get(&from).copied();
        if number > position.unwrap_or(0) {
            self.report_gap(position.map_or(UNKNOWN, |position| number - position));
            self.advance(from, number);
        }
    }

    /// Reports a gap to the subscribers of its topics only, unless earlier messages are missing too.
    fn report_skipped(&mut self, from: Life, skipped: &Skipped) {
        let position = self.positions.get(&from).copied().unwrap_or(0);
        if (skipped.after..skipped.last).contains(&position) {
            self.gaps += 1;
            skipped.topics.iter().for_each(|(topic, count)| self.subscribers.lag(topic, *count));
            self.advance(from, skipped.last);
        }
    }

    /// Records that `peer` will publish nothing more.
    pub(crate) fn peer_finished(&mut self, peer: Life) {
        self.finished.insert(peer);
    }

    pub(crate) fn peer_departed(&mut self, peer: Life) {
        self.positions.remove(&peer);
        if !self.finished.remove(&peer) {
            self.absent += 1;
            self.report_gap(UNKNOWN);
        }
    }

    /// A peer that was declared failed may have kept publishing behind a partition. If it was restarted
    /// there, no number will ever reveal those messages, and the arrival of its successor is the only sign of
    /// them.
    pub(crate) fn peer_arrived(&mut self) {
        if self.absent > 0 {
            self.absent -= 1;
            self.report_gap(UNKNOWN);
        }
    }

    pub(crate) fn tick(&mut self) {
        self.congestion.decay();
        self.skipped.retain(|peer, _| self.handle.as_ref().is_some_and(|handle| handle.is_peer(*peer)));
        self.forget_departed_guests();
    }

    /// Forgets the guests that have left. They can publish, but their departure is not reported to a part.
    fn forget_departed_guests(&mut self) {
        let Some(view) = self.handle.as_ref().map(|handle| handle.view()) else { return };
        self.guests.retain(|guest| {
            let is_member = view.member(guest.node).is_some_and(|member| member.life() == *guest);
            if !is_member {
                self.positions.remove(guest);
                self.finished.remove(guest);
            }
            is_member
        });
    }

    pub(super) fn stats(&self) -> BroadcastStats {
        BroadcastStats {
            subscriptions: self.subscribers.count() as u64,
            published: self.published,
            gaps: self.gaps,
            dropped: self.dropped,
            undecodable: self.undecodable.count(),
        }
    }

    /// The current span is the publisher's, or that of a handler which continues the publisher's trace.
    fn deliver(&mut self, topic: &str, payload: Bytes) {
        self.dropped += self.subscribers.push(topic, || {
            let trace = current_context();
            let bytes = payload.len() + trace.len();
            let trace = (!trace.is_empty()).then(|| trace.into());
            (Message { value: self.undecodable.watch(topic, payload), trace }, bytes)
        });
    }

    fn advance(&mut self, from: Life, number: u64) {
        let position = self.positions.entry(from).or_default();
        *position = number.max(*position);
    }

    fn report_gap(&mut self, count: u64) {
        self.gaps += 1;
        self.subscribers.lag_all(count);
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.subscribers.close();
    }
}
