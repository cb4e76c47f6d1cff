//! Passes messages to the local subscribers of their topic, and detects the messages that this hub missed.
//!
//! The invariant is that no loss is silent. The topic of a missed message is unknown, so every subscriber
//! gets `Lagged`. A loss shows in one of three ways:
//!
//! * A message arrives whose number is not the next one.
//! * A heartbeat reports a number that never arrived. This covers the last message before a pause.
//! * A hub departs without a final heartbeat. It may have accepted messages that it never sent.

use super::support::error::{HubError, NAME_MAX, check_len};
use super::support::payload::Payload;
use super::support::peers::broadcast;
use super::support::subscribers::Subscribers;
use devts::membership::Life;
use devts::toolkit::extension;
use devts::{Bytes, Cluster, Context, Event};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum size of an encoded message. It is well below the outgoing buffer of 1 MiB per peer, so that
/// one message does not crowd out the next.
const MESSAGE_MAX: usize = 256 << 10;
/// The count of `Lagged` when the number of missed messages is unknown.
const UNKNOWN: u64 = 1;

/// A message whose size has been checked.
#[derive(Debug)]
pub(crate) struct Message {
    topic: String,
    payload: Bytes,
}

impl Message {
    pub(crate) fn new(topic: &str, payload: Bytes) -> Result<Message, HubError> {
        check_len("topic", topic, NAME_MAX)?;
        check_len("message", &payload, MESSAGE_MAX)?;
        Ok(Message { topic: topic.to_owned(), payload })
    }
}

/// A message on its way to another hub.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("hub.topics.published", codec = "cbor")]
pub(crate) struct Published {
    /// Consecutive for each process, over all topics, starting at 1.
    number: u64,
    topic: String,
    payload: Bytes,
}

/// Returns the subscribers of a hub. Its handles share them, so that subscribing takes effect at once.
pub(crate) fn subscribers(cluster: &Cluster) -> Arc<Subscribers<Arc<Payload>>> {
    extension(cluster)
}

#[derive(Debug, Default)]
pub(crate) struct Router {
    subscribers: Arc<Subscribers<Arc<Payload>>>,
    /// The number of this hub's latest message.
    pub(crate) published: u64,
    /// For each other hub, the number up to which its messages were delivered or reported as missed.
    positions: BTreeMap<Life, u64>,
    /// The hubs that have sent their final heartbeat, and are about to leave.
    finished: BTreeSet<Life>,
    /// The number of hubs that failed and have not returned or been replaced.
    absent: usize,
    gaps: u64,
    dropped: u64,
}

impl Router {
    pub(crate) fn start(&mut self, cluster: &Cluster) {
        self.subscribers = subscribers(cluster);
    }

    /// Skips the messages that a hub published before this one joined. No subscriber can have missed them.
    pub(crate) fn start_after(&mut self, hub: Life, published: u64) {
        self.positions.insert(hub, published);
    }

    pub(crate) fn publish<N>(&mut self, Message { topic, payload }: Message, cx: &mut Context<N>) {
        self.published += 1;
        self.deliver(&topic, payload.clone());
        broadcast(cx, Published { number: self.published, topic, payload });
    }

    pub(crate) fn receive(&mut self, from: Life, message: Published) {
        self.expect(from, message.number.saturating_sub(1));
        self.advance(from, message.number);
        self.deliver(&message.topic, message.payload);
    }

    /// Reports a gap unless all messages of `from` up to `number` have arrived. Sends arrive in order, so a
    /// missing message cannot be merely late.
    pub(crate) fn expect(&mut self, from: Life, number: u64) {
        let position = self.positions.get(&from).copied();
        if number > position.unwrap_or(0) {
            self.report_gap(position.map_or(UNKNOWN, |position| number - position));
            self.advance(from, number);
        }
    }

    /// Records that `hub` will publish nothing more.
    pub(crate) fn hub_finished(&mut self, hub: Life) {
        self.finished.insert(hub);
    }

    pub(crate) fn hub_departed(&mut self, hub: Life) {
        self.positions.remove(&hub);
        if !self.finished.remove(&hub) {
            self.absent += 1;
            self.report_gap(UNKNOWN);
        }
    }

    /// A hub that was declared failed may have kept publishing behind a partition. If it was restarted there,
    /// no number will ever reveal those messages, and the arrival of its successor is the only sign of them.
    pub(crate) fn hub_arrived(&mut self) {
        if self.absent > 0 {
            self.absent -= 1;
            self.report_gap(UNKNOWN);
        }
    }

    pub(crate) fn set_gauges(&self, cluster: &Cluster) {
        let subscriptions = self.subscribers.count() as u64;
        cluster.set_gauge("devts_hub_topic_subscriptions", "subscriptions on this node", subscriptions);
        cluster.set_gauge("devts_hub_topic_published", "messages that this node published", self.published);
        cluster.set_gauge("devts_hub_topic_gaps", "times that this node may have missed messages", self.gaps);
        cluster.set_gauge("devts_hub_topic_dropped", "messages dropped for slow subscribers", self.dropped);
    }

    fn deliver(&mut self, topic: &str, payload: Bytes) {
        let bytes = payload.len();
        self.dropped += self.subscribers.push(topic, &Payload::new(payload), bytes);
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
