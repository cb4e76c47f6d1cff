//! The channels of a session, with per-channel flow control.
//!
//! Credit is counted in *weight*: a message's body length plus [`MESSAGE_OVERHEAD`], so that empty messages
//! are limited too. The receiver grants the weight that it has consumed plus its window. Sending a message
//! never requires more than half a window of free credit. Without that cap, a large message could never be
//! sent. A channel with a fast reader may also [overdraw](super::overdraft) its credit.

use super::overdraft::{self, ReadRate};
use super::pieces::Pieces;
use crate::id::ChannelId;
use crate::time::Instant;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

/// The weight that each message adds to its body length.
const MESSAGE_OVERHEAD: u64 = 32;
/// The minimum window, which the opener may use before it learns the peer's actual window.
pub(crate) const MIN_CHANNEL_WINDOW: u64 = 16 << 10;
/// Maximum number of channels that a peer may have open at once.
pub(super) const MAX_PEER_CHANNELS: usize = 1024;

#[derive(Debug, Default)]
struct Channel {
    /// Cumulative weight sent, and the limit that the peer has granted.
    sent: u64,
    limit: u64,
    /// The limit that the last message required. It is below `sent` after a large message, whose excess every
    /// channel may have, and which therefore must not count against the overdraft of the others.
    required: u64,
    peer_window: Option<u64>,
    read_rate: ReadRate,
    sending: bool,
    /// A send failed with `Full`, and the sender must be woken.
    is_blocked: bool,
    /// Cumulative weight received and consumed, and the limit granted to the peer.
    received: u64,
    consumed: u64,
    granted: u64,
    /// The body lengths of the unconsumed messages, oldest first.
    unread: VecDeque<usize>,
    /// The bytes already consumed of the oldest message.
    partly_read: usize,
    receiving: bool,
}

impl Channel {
    fn new(window: u64, peer_window: Option<u64>) -> Channel {
        Channel {
            limit: peer_window.unwrap_or(MIN_CHANNEL_WINDOW),
            peer_window,
            sending: true,
            granted: window,
            receiving: true,
            ..Channel::default()
        }
    }

    /// Returns the most credit that a single message can require.
    fn max_weight(&self) -> u64 {
        self.peer_window.unwrap_or(MIN_CHANNEL_WINDOW) / 2
    }

    fn overdrawn(&self) -> u64 {
        self.required.saturating_sub(self.limit)
    }

    fn limit_required_by(&self, weight: u64) -> u64 {
        self.sent + weight.min(self.max_weight())
    }

    /// Returns whether a message of this weight fits, given the overdraft of all channels.
    fn fits(&self, weight: u64, overdrawn: u64) -> bool {
        let allowance = self.read_rate.allowance(overdrawn - self.overdrawn());
        self.limit_required_by(weight) <= self.limit.saturating_add(allowance)
    }

    /// Marks `bytes` of message bodies as consumed, oldest first. At most one empty message is consumed per
    /// call, since the application reports each empty message separately.
    fn consume(&mut self, bytes: usize) {
        self.partly_read += bytes;
        let mut any = false;
        while let Some(&len) = self.unread.front()
            && len <= self.partly_read
            && (self.partly_read > 0 || !any)
        {
            self.unread.pop_front();
            self.consumed += weight(len);
            self.partly_read -= len;
            any = true;
        }
    }
}

fn weight(len: usize) -> u64 {
    len as u64 + MESSAGE_OVERHEAD
}

/// Whether a message can be sent on a channel.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendCapacity {
    Available,
    Full,
    Closed,
}

/// How to handle a message received for a channel.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MessageVerdict {
    Accepted,
    /// The channel has already been closed locally, so the message is ignored.
    Late,
    /// The peer violated the protocol.
    Violation,
}

/// How to handle a channel that the peer opens.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OpenVerdict {
    Accepted,
    /// The peer has too many open channels.
    Refused,
    /// The peer violated the protocol by reusing an id or using one of ours.
    Violation,
}

#[derive(Debug, Default)]
pub(super) struct Channels {
    window: u64,
    /// The number of channels that this node has opened. It is kept across sessions, so that ids are never
    /// reused.
    opened: u64,
    map: BTreeMap<ChannelId, Channel>,
    /// The highest id that the peer has opened, and how many of its channels are open.
    peer_highest: Option<ChannelId>,
    peer_count: usize,
    /// By how much the channels in `map` have exceeded their credit.
    overdrawn: u64,
    /// Holds pieces only for the channels in `map`.
    pub(super) pieces: Pieces,
}

impl Channels {
    pub(super) fn new(window: u64, opened: u64) -> Channels {
        Channels { window: window.max(MIN_CHANNEL_WINDOW), opened, ..Channels::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// Returns whether the peer would refuse another channel only because it overtakes the ends of earlier
    /// ones. `waiting` lists the channels that have messages in the backlog.
    pub(super) fn would_overtake_limit(&self, waiting: impl Iterator<Item = ChannelId>) -> bool {
        let open = self.map.len() - self.peer_count;
        let ended = waiting.filter(|id| id.0 & 1 == 0 && !self.map.contains_key(id)).count();
        open < MAX_PEER_CHANNELS && open + ended >= MAX_PEER_CHANNELS
    }

    pub(super) fn window(&self) -> u64 {
        self.window
    }

    /// Returns the unconsumed weight of each channel.
    pub(super) fn unread(&self) -> impl Iterator<Item = usize> {
        self.map.values().map(|channel| (channel.received - channel.consumed) as usize)
    }

    /// Returns the id that the next call to `open` will assign.
    pub(super) fn next_id(&self) -> ChannelId {
        ChannelId(self.opened << 1)
    }

    pub(super) fn open(&mut self) -> ChannelId {
        let id = self.next_id();
        self.opened += 1;
        self.map.insert(id, Channel::new(self.window, None));
        id
    }

    /// Handles the peer opening a channel. It may have at most `max` open at once.
    pub(super) fn opened_by_peer(&mut self, id: ChannelId, peer_window: u64, max: usize) -> OpenVerdict {
        if id.0 & 1 == 0 || self.peer_highest.is_some_and(|highest| id <= highest) {
            return OpenVerdict::Violation;
        }
        // Record the id even if the channel is refused, so that messages already in flight for it count as
        // late and not as a violation.
        self.peer_highest = Some(id);
        if self.peer_count >= max {
            return OpenVerdict::Refused;
        }
        self.peer_count += 1;
        self.map.insert(id, Channel::new(self.window, Some(peer_window.max(MIN_CHANNEL_WINDOW))));
        OpenVerdict::Accepted
    }

    /// Returns whether a body of `len` bytes can be sent now.
    pub(super) fn send_capacity(&self, id: ChannelId, len: usize) -> SendCapacity {
        match self.map.get(&id) {
            Some(channel) if channel.sending && channel.fits(weight(len), self.overdrawn) => {
                SendCapacity::Available
            }
            Some(channel) if channel.sending => SendCapacity::Full,
            _ => SendCapacity::Closed,
        }
    }

    pub(super) fn sent(&mut self, id: ChannelId, len: usize) {
        if let Some(channel) = self.map.get_mut(&id) {
            self.overdrawn -= channel.overdrawn();
            channel.required = channel.limit_required_by(weight(len));
            channel.sent += weight(len);
            self.overdrawn += channel.overdrawn();
        }
    }

    /// Records that a message did not fit, so that `on_credit` reports when the channel has capacity.
    pub(super) fn mark_blocked(&mut self, id: ChannelId) {
        if let Some(channel) = self.map.get_mut(&id) {
            channel.is_blocked = true;
        }
    }

    /// Applies a credit limit from the peer. The first limit also reveals the peer's window. `period` is that
    /// of the [`ReadRate`], or `None` if channels must not overdraw.
    ///
    /// Returns whether the channel has rejected a message, and can now accept one of any size.
    pub(super) fn on_credit(
        &mut self,
        now: Instant,
        id: ChannelId,
        limit: u64,
        period: Option<Duration>,
    ) -> bool {
        let Some(channel) = self.map.get_mut(&id) else { return false };
        if let Some(period) = period.filter(|_| channel.peer_window.is_some()) {
            channel.read_rate.add(now, period, limit.saturating_sub(channel.limit));
        }
        channel.peer_window.get_or_insert(limit.max(MIN_CHANNEL_WINDOW));
        self.overdrawn -= channel.overdrawn();
        channel.limit = channel.limit.max(limit);
        self.overdrawn += channel.overdrawn();
        channel.sending && channel.fits(u64::MAX, self.overdrawn) && core::mem::take(&mut channel.is_blocked)
    }

    /// Judges a message, or a piece of one, without charging it.
    pub(super) fn check_data(&self, id: ChannelId, len: usize, may_overdraw: bool) -> MessageVerdict {
        let Some(channel) = self.map.get(&id) else { return self.classify_unknown(id) };
        // This must allow whatever the sender's check in `Channel::fits` allows.
        let limit = channel.granted + if may_overdraw { overdraft::CHANNEL_LIMIT } else { 0 };
        let fits = channel.received + weight(len).min(self.window / 2) <= limit;
        if channel.receiving && fits { MessageVerdict::Accepted } else { MessageVerdict::Violation }
    }

    pub(super) fn on_data(&mut self, id: ChannelId, len: usize, may_overdraw: bool) -> MessageVerdict {
        let verdict = self.check_data(id, len, may_overdraw);
        let (MessageVerdict::Accepted, Some(channel)) = (&verdict, self.map.get_mut(&id)) else {
            return verdict;
        };
        channel.received += weight(len);
        channel.unread.push_back(len);
        MessageVerdict::Accepted
    }

    /// Marks `bytes` as consumed. Returns a new credit limit for the peer once the limit can be raised by
    /// half a window.
    pub(super) fn consumed(&mut self, id: ChannelId, bytes: usize) -> Option<u64> {
        let channel = self.map.get_mut(&id)?;
        channel.consume(bytes);
        let limit = channel.consumed + self.window;
        if !channel.receiving || limit - channel.granted < self.window / 2 {
            return None;
        }
        channel.granted = limit;
        Some(limit)
    }

    /// Closes the sending direction. Returns `false` if it was already closed.
    pub(super) fn close(&mut self, id: ChannelId) -> bool {
        let Some(channel) = self.map.get_mut(&id) else { return false };
        let was_sending = core::mem::replace(&mut channel.sending, false);
        self.remove_if_closed(id);
        was_sending
    }

    /// Handles the peer closing its sending direction.
    pub(super) fn on_close(&mut self, id: ChannelId) -> MessageVerdict {
        let Some(channel) = self.map.get_mut(&id) else { return self.classify_unknown(id) };
        if !core::mem::replace(&mut channel.receiving, false) || self.pieces.discard(id.0) {
            return MessageVerdict::Violation;
        }
        self.remove_if_closed(id);
        MessageVerdict::Accepted
    }

    /// Removes a channel in both directions. Returns `false` if it was already gone.
    pub(super) fn remove(&mut self, id: ChannelId) -> bool {
        let Some(channel) = self.map.remove(&id) else { return false };
        self.peer_count -= usize::from(id.0 & 1 == 1);
        self.overdrawn -= channel.overdrawn();
        self.pieces.discard(id.0);
        true
    }

    /// Handles the peer dropping or refusing a channel.
    pub(super) fn on_end(&mut self, id: ChannelId) -> MessageVerdict {
        if self.remove(id) { MessageVerdict::Accepted } else { self.classify_unknown(id) }
    }

    /// Removes all channels and returns their ids in ascending order. Local ids are not reused.
    pub(super) fn take_all(&mut self) -> Vec<ChannelId> {
        let ended = core::mem::replace(self, Channels::new(self.window, self.opened));
        ended.map.into_keys().collect()
    }

    /// Classifies a message for a channel that is not open: late if the channel once existed, and a violation
    /// otherwise.
    fn classify_unknown(&self, id: ChannelId) -> MessageVerdict {
        let was_open = if id.0 & 1 == 0 {
            id < self.next_id()
        } else {
            self.peer_highest.is_some_and(|highest| id <= highest)
        };
        if was_open { MessageVerdict::Late } else { MessageVerdict::Violation }
    }

    fn remove_if_closed(&mut self, id: ChannelId) {
        if self.map.get(&id).is_some_and(|channel| !channel.sending && !channel.receiving) {
            self.remove(id);
        }
    }
}
