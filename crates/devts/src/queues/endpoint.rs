//! The local end of a channel, shared between the user's handle and the driver. It buffers unread incoming
//! messages, and counts the outgoing bytes that the engine has not accepted yet.

use crate::queues::messages::MessageSchemas;
use crate::sync::lock;
use crate::sync::waiters::{Waiters, Woken};
use bytes::Bytes;
use devts_proto::engine::ChannelEnd;
use devts_proto::{ChannelId, Life, NodeId};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

/// The local end of a channel.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) peer: NodeId,
    /// The peer's incarnation when the channel was opened, or `None` if the peer is this node itself.
    life: Option<Life>,
    /// Whether this node opened the channel.
    pub(crate) is_opener: bool,
    /// The error of this node's handler for the opening event, and that of the peer's.
    pub(crate) own_failure: OnceLock<String>,
    pub(crate) peer_failure: OnceLock<String>,
    /// The name of the event that opened the channel.
    event: OnceLock<String>,
    /// Set once the schema of the outgoing messages has been sent.
    schema_sent: AtomicBool,
    /// Set once the peer's schema has been verified.
    compared: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    id: Option<ChannelId>,
    arrived: VecDeque<Bytes>,
    /// Set when no more messages will arrive.
    ended: Option<ChannelEnd>,
    /// Set when no more messages can be sent, because this end closed or the channel has ended.
    shut: Option<ChannelEnd>,
    reader: Option<Waker>,
    /// The outgoing bytes that the engine has not accepted yet.
    queued: usize,
    early: PendingOps,
    writers: Waiters,
}

/// What the user did with the channel before it was open.
#[derive(Debug, Default)]
pub(crate) struct PendingOps {
    pub(crate) messages: VecDeque<Bytes>,
    /// The close and drop operations, in order.
    pub(crate) ends: Vec<ChannelEnd>,
}

/// A channel that is being opened. Dropping this value before calling [`Opening::opened`] closes the channel.
#[derive(Debug)]
pub(crate) struct Opening(Option<Arc<Endpoint>>);

impl Opening {
    pub(crate) fn new(endpoint: Arc<Endpoint>) -> Opening {
        Opening(Some(endpoint))
    }

    pub(crate) fn endpoint(&self) -> &Arc<Endpoint> {
        self.0.as_ref().expect("only `opened` takes the endpoint")
    }

    /// Marks the channel as open. Returns the operations that were buffered until now.
    pub(crate) fn opened(mut self, id: ChannelId) -> (Arc<Endpoint>, PendingOps) {
        let endpoint = self.0.take().expect("a channel is opened only once");
        let mut state = lock(&endpoint.state);
        state.id = Some(id);
        let early = std::mem::take(&mut state.early);
        drop(state);
        (endpoint, early)
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        if let Some(endpoint) = &self.0 {
            endpoint.end(ChannelEnd::PeerGone);
        }
    }
}

impl Endpoint {
    /// Creates an endpoint. `id` is set for a channel that the peer has opened, and `None` for one that this
    /// node is opening.
    pub(crate) fn new(life: Life, id: Option<ChannelId>) -> Endpoint {
        Endpoint {
            peer: life.node,
            life: Some(life),
            is_opener: id.is_none(),
            own_failure: OnceLock::new(),
            peer_failure: OnceLock::new(),
            event: OnceLock::new(),
            schema_sent: AtomicBool::new(false),
            compared: AtomicBool::new(false),
            state: Mutex::new(State { id, ..State::default() }),
        }
    }

    /// Creates one end of a channel from a node to itself. As between two nodes, the opener has an even id,
    /// and the other end the next odd one.
    pub(crate) fn to_itself(node: NodeId, id: ChannelId) -> Endpoint {
        Endpoint { life: None, is_opener: id.0 & 1 == 0, ..Endpoint::new(Life { node, boot: 0 }, Some(id)) }
    }

    pub(crate) fn is_to_itself(&self) -> bool {
        self.life.is_none()
    }

    /// Returns the ids of this end and of the other end of a channel from the node to itself.
    pub(crate) fn own_ids(&self) -> [ChannelId; 2] {
        let id = self.id().expect("such an end is created with its id");
        [id, ChannelId(id.0 ^ 1)]
    }

    /// Creates the other end of a channel from the node to itself.
    pub(crate) fn counterpart(&self) -> Arc<Endpoint> {
        Arc::new(Endpoint::to_itself(self.peer, self.own_ids()[1]))
    }

    /// Sets the name of the event that opens the channel.
    pub(crate) fn opened_by(&self, event: &str) {
        self.event.get_or_init(|| event.to_owned());
    }

    /// Returns the message kind and the schema to announce for this end's messages, unless the peers already
    /// know them.
    pub(crate) fn schema_of<T: Serialize>(
        &self,
        messages: &MessageSchemas,
        message: &T,
    ) -> Option<(String, String)> {
        if self.schema_sent.swap(true, Relaxed) {
            return None;
        }
        let kind = self.kind(self.is_opener)?;
        messages.write(&kind, message).map(|schema| (kind, schema))
    }

    /// Returns a description of the schema mismatch, if decoding the peer's messages as `T` would give wrong
    /// results. The check runs on every call until the peer's schema is known and has been found compatible.
    pub(crate) fn misread<T: DeserializeOwned>(&self, messages: &MessageSchemas) -> Option<String> {
        if self.compared.load(Relaxed) {
            return None;
        }
        let compared = messages.compare::<T>(self.life, &self.kind(!self.is_opener)?)?;
        self.compared.store(compared.is_ok(), Relaxed);
        compared.err()
    }

    /// Returns the key under which the schema of the messages in one direction of the channel is announced to
    /// peers.
    fn kind(&self, from_opener: bool) -> Option<String> {
        Some(format!("{} {}", self.event.get()?, if from_opener { "up" } else { "down" }))
    }

    pub(crate) fn id(&self) -> Option<ChannelId> {
        lock(&self.state).id
    }

    // ---- Called by the driver ----

    /// Buffers an operation until the channel is open.
    pub(crate) fn before_open(&self, act: impl FnOnce(&mut PendingOps)) {
        act(&mut lock(&self.state).early);
    }

    pub(crate) fn arrived(&self, body: Bytes) {
        let mut state = lock(&self.state);
        state.arrived.push_back(body);
        let reader = state.reader.take();
        drop(state);
        wake_reader(reader);
    }

    /// Drops the unread messages and returns the length of each.
    pub(crate) fn take_unread(&self) -> Vec<usize> {
        lock(&self.state).arrived.drain(..).map(|body| body.len()).collect()
    }

    /// Releases capacity after the engine has accepted `bytes`, and wakes blocked writers.
    pub(crate) fn accepted(&self, bytes: usize) {
        let mut state = lock(&self.state);
        state.queued = state.queued.saturating_sub(bytes);
        let woken = state.writers.take();
        drop(state);
        woken.wake();
    }

    /// Records that the peer will send no more messages. Unless this is a half-close, sending fails from now
    /// on too.
    pub(crate) fn end(&self, why: ChannelEnd) {
        let mut state = lock(&self.state);
        state.ended.get_or_insert(why);
        let mut woken = Woken::default();
        if why != ChannelEnd::Closed {
            state.shut.get_or_insert(why);
            woken = state.writers.take();
        }
        let reader = state.reader.take();
        drop(state);
        wake_reader(reader);
        woken.wake();
    }

    // ---- Called by the user's handle ----

    /// Closes the sending side, or returns why it is already closed.
    pub(crate) fn shut(&self) -> Result<(), ChannelEnd> {
        let mut state = lock(&self.state);
        let earlier = state.shut;
        state.shut.get_or_insert(ChannelEnd::Closed);
        earlier.map_or(Ok(()), Err)
    }

    pub(crate) fn is_closed_by_peer(&self) -> bool {
        lock(&self.state).ended == Some(ChannelEnd::Closed)
    }

    /// Returns whether both directions are closed.
    pub(crate) fn is_over(&self) -> bool {
        let state = lock(&self.state);
        state.ended.is_some() && state.shut.is_some()
    }

    /// Checks for send capacity. Returns `Err(None)` and registers the waker if there is none, or
    /// `Err(Some(_))` if the channel is closed.
    pub(crate) fn poll_capacity(
        &self,
        bound: usize,
        wait: Option<(&mut Option<u64>, &Waker)>,
    ) -> Result<(), Option<ChannelEnd>> {
        let mut state = lock(&self.state);
        match state.shut {
            Some(why) => Err(Some(why)),
            None if state.queued < bound => Ok(()),
            None => {
                wait.into_iter().for_each(|(key, waker)| state.writers.register(key, waker));
                Err(None)
            }
        }
    }

    /// Accounts for a queued message. Fails if another task has closed this end since the capacity check.
    pub(crate) fn queued(&self, bytes: usize) -> Result<(), ChannelEnd> {
        let mut state = lock(&self.state);
        if let Some(end) = state.shut {
            return Err(end);
        }
        state.queued += bytes;
        Ok(())
    }

    /// Returns the outgoing bytes that the engine has not accepted yet.
    pub(crate) fn waiting(&self) -> usize {
        lock(&self.state).queued
    }

    pub(crate) fn forget(&self, key: u64) {
        lock(&self.state).writers.remove(key);
    }

    /// Polls for the next message. After the last one, returns why the channel was closed.
    pub(crate) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Result<Bytes, ChannelEnd>> {
        let mut state = lock(&self.state);
        match (state.arrived.pop_front(), state.ended) {
            (Some(body), _) => Poll::Ready(Ok(body)),
            (None, Some(why)) => Poll::Ready(Err(why)),
            (None, None) => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

fn wake_reader(reader: Option<Waker>) {
    if let Some(reader) = reader {
        reader.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::Endpoint;
    use crate::queues::messages::MessageSchemas;
    use bytes::Bytes;
    use devts_proto::engine::ChannelEnd;
    use devts_proto::{Life, NodeId};
    use std::task::{Context, Poll, Waker};

    #[test]
    fn buffered_messages_are_delivered_before_the_close() {
        let endpoint = Endpoint::new(Life { node: NodeId::new(1).unwrap(), boot: 1 }, None);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(endpoint.poll_next(&mut cx).is_pending());
        endpoint.arrived(Bytes::from_static(b"x"));
        endpoint.end(ChannelEnd::Closed);
        assert_eq!(endpoint.poll_next(&mut cx), Poll::Ready(Ok(Bytes::from_static(b"x"))));
        assert_eq!(endpoint.poll_next(&mut cx), Poll::Ready(Err(ChannelEnd::Closed)));
        assert_eq!(
            endpoint.poll_capacity(1, None),
            Ok(()),
            "a half-close by the peer should still allow sending"
        );
        endpoint.end(ChannelEnd::PeerGone);
        assert_eq!(endpoint.poll_capacity(1, None), Err(Some(ChannelEnd::PeerGone)));
        assert!(endpoint.is_over());
    }

    /// The schema is announced separately, and a message that arrives without it is not checked.
    #[test]
    fn messages_are_checked_once_their_schema_is_known() {
        let life = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let here = MessageSchemas::default();
        let there = MessageSchemas::default();
        let endpoint = Endpoint::new(life, None);
        endpoint.opened_by("numbers");
        assert_eq!(endpoint.misread::<i64>(&here), None);
        here.learn(life, "numbers down".into(), &there.write("numbers down", &5u32).unwrap(), |_| true);
        assert!(endpoint.misread::<i64>(&here).is_some_and(|what| what.starts_with("u32 is read as i64")));
        assert_eq!(endpoint.misread::<u64>(&here), None);
    }

    #[test]
    fn writers_wait_until_the_engine_accepts_messages() {
        let endpoint = Endpoint::new(Life { node: NodeId::new(1).unwrap(), boot: 1 }, None);
        endpoint.queued(10).unwrap();
        assert_eq!(endpoint.poll_capacity(10, None), Err(None));
        endpoint.accepted(1);
        assert_eq!(endpoint.poll_capacity(10, None), Ok(()));
        assert_eq!([endpoint.shut(), endpoint.shut()], [Ok(()), Err(ChannelEnd::Closed)]);
    }
}
