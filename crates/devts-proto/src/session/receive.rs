//! Decodes and validates the messages that a session receives.

use super::Session;
use super::channels::{MAX_PEER_CHANNELS, MessageVerdict, OpenVerdict};
use super::lane::Lane;
use super::message::{MAX_BODYLESS_MESSAGE, MAX_FIELDS, Message};
use super::received_requests::{Admission, ReceivedRequest};
use super::snapshots::CompleteSnapshot;
use crate::call::{Call, ChannelEnd, Interest, Outcome, StateRefusal};
use crate::claim::Vector;
use crate::codec::CodecError;
use crate::config::MAX_MESSAGE;
use crate::id::{ChannelId, Life, RequestId};
use crate::time::Instant;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;

/// A message from the peer, or a notification caused by one.
///
/// Not part of the public API, because each new kind of message adds a variant. Programs get the same
/// information as an `Output` of the engine.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq)]
pub enum Incoming {
    /// The next call. Pass `cost` to [`Session::consumed`] after handling it.
    Call { call: Call, cost: usize },
    /// The peer has cancelled an unanswered request, or no longer waits for it.
    Interest { request: RequestId, interest: Interest },
    /// The reply to a request.
    Reply {
        request: RequestId,
        outcome: Outcome,
        /// The encoded reply, or the error message.
        body: Bytes,
    },
    /// A channel message. Pass the length of its body to [`Session::channel_consumed`] after consuming it.
    ChannelData { channel: ChannelId, body: Bytes },
    /// The peer closed its sending direction (`Closed`) or the whole channel.
    ChannelClosed { channel: ChannelId, why: ChannelEnd },
    /// The peer's handler has failed with this error, and has dropped the channel.
    ChannelFailed { channel: ChannelId, text: String },
    /// A channel that returned `Full` has capacity again.
    ChannelRoom { channel: ChannelId },
    /// The peer requests a snapshot.
    StateAsked {
        ask: u64,
        /// The peer's version vector.
        vector: Vector,
        /// Whether the peer can merge a state that does not dominate its own.
        merge: bool,
    },
    /// A requested snapshot has arrived completely.
    StateGiven { ask: u64, vector: Vector, state: Bytes },
    /// The peer refused a snapshot request.
    StateRefused { ask: u64, why: StateRefusal },
    /// A deadlock probe: the peer's handlers are blocked until the reply to `request` arrives. See
    /// [`Session::owes`].
    Probe {
        /// The process that started the probe.
        initiator: Life,
        /// The initiator's number for the wait that started the probe.
        wait: u64,
        request: RequestId,
    },
    /// The peer has received the send with this receipt.
    Delivered { receipt: u64 },
    /// The peer is stopping and has refused a send.
    Refused { ty: u16, receipt: Option<u64> },
}

/// A protocol violation by the peer. The session accepts no more data until one side ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionError {
    /// A message is malformed or inconsistent with the session's state.
    Message(CodecError),
    /// A message is too long.
    TooLarge {
        /// The announced length.
        len: u64,
        /// The maximum length in this lane.
        max: usize,
    },
    /// Data arrived at an offset beyond the end of the received bytes.
    Gap,
    /// The peer exceeded its credit.
    Credit,
    /// The peer acknowledged bytes that were never sent.
    Acknowledgement,
    /// A `Resume` has generation zero.
    Resume,
}

impl From<CodecError> for SessionError {
    fn from(error: CodecError) -> SessionError {
        SessionError::Message(error)
    }
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SessionError::Message(error) => write!(f, "invalid session message: {error}"),
            SessionError::TooLarge { len, max } => {
                write!(f, "session message of {len} bytes exceeds the limit of {max} bytes")
            }
            SessionError::Gap => f.write_str("session data arrived with a gap in its offsets"),
            SessionError::Credit => f.write_str("session data exceeded the flow control credit"),
            SessionError::Acknowledgement => f.write_str("bytes were acknowledged that were never sent"),
            SessionError::Resume => f.write_str("cannot resume a session with generation 0"),
        }
    }
}

impl core::error::Error for SessionError {}

impl Session {
    /// Processes bytes received on a lane at `offset`. Bytes that were already received are skipped.
    ///
    /// After an error the session rejects all further data, since continuing would silently lose a message.
    pub fn receive(
        &mut self,
        now: Instant,
        lane: Lane,
        offset: u64,
        bytes: Bytes,
        out: &mut Vec<Incoming>,
    ) -> Result<(), SessionError> {
        if !self.generations.established {
            self.counters.early += 1;
            return Ok(());
        }
        if let Some(fault) = self.broken {
            return Err(fault);
        }
        let result = self.read_messages(now, lane, offset, bytes, out);
        self.broken = result.err();
        result
    }

    fn read_messages(
        &mut self,
        now: Instant,
        lane: Lane,
        offset: u64,
        bytes: Bytes,
        out: &mut Vec<Incoming>,
    ) -> Result<(), SessionError> {
        let inbound = &self.inbound[lane as usize];
        let mut bytes = inbound.strip_duplicate_prefix(offset, bytes)?;
        // Only new bytes count against the credit, so retransmissions are free.
        if lane != Lane::Replies && inbound.received() + bytes.len() as u64 > inbound.granted {
            return Err(SessionError::Credit);
        }
        let max = Session::max_len(lane);
        loop {
            let before = self.inbound[lane as usize].boundary();
            let Some(message) = self.inbound[lane as usize].next(&mut bytes, max)? else { return Ok(()) };
            // The cost is the message's full size in the lane, which equals the credit that the message used.
            let cost = (self.inbound[lane as usize].boundary() - before) as usize;
            match lane {
                Lane::Calls => self.on_call(now, Message::read(lane, message)?, cost, out)?,
                Lane::Replies => self.on_reply(now, Message::read(lane, message)?, out)?,
                Lane::Bulk => self.on_snapshot_message(Message::read(lane, message)?, out)?,
            }
        }
    }

    fn max_len(lane: Lane) -> usize {
        // Use the protocol's limit, since the peer may be configured with a larger `max_message`.
        let body = MAX_MESSAGE + MAX_FIELDS;
        match lane {
            Lane::Calls => body,
            Lane::Replies => body.max(MAX_BODYLESS_MESSAGE),
            Lane::Bulk => MAX_BODYLESS_MESSAGE,
        }
    }

    fn on_call(
        &mut self,
        now: Instant,
        message: Message,
        cost: usize,
        out: &mut Vec<Incoming>,
    ) -> Result<(), SessionError> {
        // A stopping node refuses requests and channels by treating their limits as zero.
        let (requests, channels) =
            if self.refusals.requests { (0, 0) } else { (self.limits.requests, MAX_PEER_CHANNELS) };
        match message {
            Message::Send { .. } if self.refusals.sends => self.refuse_send(),
            Message::Send { ty, body } => self.deliver(Call::Send { ty, body }, cost, out),
            Message::Request { id, ty, remaining, is_of_quorum, body } => {
                // Expire deferred requests first, so that they do not count against the limit.
                self.received_requests.expire(now);
                let deadline = now + remaining;
                // A request that was withdrawn before its transmission arrives with no time left.
                let interest = if remaining.is_zero() { Interest::Cancelled } else { Interest::Awaited };
                let request = ReceivedRequest { ty, deadline, interest, is_of_quorum, deferred: false };
                if self.admit(id, request, requests, out)? {
                    self.deliver(Call::Request { request: id, ty, body, deadline }, cost, out);
                }
            }
            Message::Interest { id, interest } => {
                if self.received_requests.lower_interest(id, interest) {
                    out.push(Incoming::Interest { request: id, interest });
                }
            }
            Message::Open { channel, ty, window, body } => {
                match self.channels.opened_by_peer(channel, window, channels) {
                    OpenVerdict::Accepted => {
                        // The first credit message also informs the peer of this node's window size.
                        self.push_channel_credit(channel, self.channels.window());
                        self.deliver(Call::Open { channel, ty, body }, cost, out);
                    }
                    OpenVerdict::Refused => {
                        self.counters.channels_refused += 1;
                        self.refuse(|session| session.refuse_channel(channel, ChannelEnd::Busy));
                    }
                    OpenVerdict::Violation => return Err(CodecError::Invalid("channel").into()),
                }
            }
            message => self.on_channel_message(message, out)?,
        }
        Ok(())
    }

    /// Returns whether the request has a slot. Otherwise it has been refused.
    fn admit(
        &mut self,
        id: RequestId,
        request: ReceivedRequest,
        slots: usize,
        out: &mut Vec<Incoming>,
    ) -> Result<bool, SessionError> {
        match self.received_requests.admit(id, request, slots) {
            Admission::Accepted => Ok(true),
            Admission::Displaces(straggler) => {
                out.push(Incoming::Interest { request: straggler, interest: Interest::Cancelled });
                Ok(true)
            }
            Admission::Busy => {
                self.counters.busy += 1;
                self.refuse(|session| session.push_reply(id, Outcome::Busy, &[]));
                Ok(false)
            }
            Admission::OutOfOrder => Err(CodecError::Invalid("request id").into()),
        }
    }

    fn deliver(&mut self, call: Call, cost: usize, out: &mut Vec<Incoming>) {
        self.unconsumed = self.unconsumed.saturating_add(cost);
        out.push(Incoming::Call { call, cost });
    }

    fn on_channel_message(&mut self, message: Message, out: &mut Vec<Incoming>) -> Result<(), SessionError> {
        let may_overdraw = self.has_overdraft;
        let closed = |channel, why| Some(Incoming::ChannelClosed { channel, why });
        let (verdict, incoming) = match message {
            Message::ChannelPiece { channel, bytes } => {
                let verdict = self.channels.check_data(channel, bytes.len(), may_overdraw);
                if verdict == MessageVerdict::Accepted {
                    self.channels.pieces.add(channel.0, &bytes)?;
                }
                (verdict, None)
            }
            Message::ChannelData { channel, body } => {
                let body = self.channels.pieces.complete(channel.0, body)?;
                let verdict = self.channels.on_data(channel, body.len(), may_overdraw);
                (verdict, Some(Incoming::ChannelData { channel, body }))
            }
            Message::ChannelClose { channel } => {
                (self.channels.on_close(channel), closed(channel, ChannelEnd::Closed))
            }
            Message::ChannelLeft { channel } => {
                (self.on_channel_end(channel), closed(channel, ChannelEnd::PeerGone))
            }
            Message::ChannelRefusal { channel, why } => (self.on_channel_end(channel), closed(channel, why)),
            Message::ChannelFailure { channel, text } => {
                let text = String::from_utf8_lossy(&text).into_owned();
                (self.on_channel_end(channel), Some(Incoming::ChannelFailed { channel, text }))
            }
            _ => unreachable!("the callers handle all other messages of their lanes"),
        };
        match verdict {
            MessageVerdict::Accepted => out.extend(incoming),
            MessageVerdict::Late => self.counters.channel_messages_ignored += 1,
            MessageVerdict::Violation => return Err(CodecError::Invalid("channel").into()),
        }
        Ok(())
    }

    fn on_channel_end(&mut self, channel: ChannelId) -> MessageVerdict {
        self.backlogs[Lane::Calls as usize].discard(channel);
        self.channels.on_end(channel)
    }

    fn on_reply(
        &mut self,
        now: Instant,
        message: Message,
        out: &mut Vec<Incoming>,
    ) -> Result<(), SessionError> {
        match message {
            Message::ReplyPiece { id, bytes } => self.reply_pieces.add(id.0, &bytes)?,
            Message::Reply { id, outcome, body } => {
                let body = self.reply_pieces.complete(id.0, body)?;
                // A reply can race with a timeout or a cancellation. Whichever removes the request first
                // decides its outcome.
                if self.sent_requests.remove(id).is_some() {
                    out.push(Incoming::Reply { request: id, outcome, body });
                } else {
                    self.counters.replies_ignored += 1;
                }
            }
            Message::Probe { initiator, wait, request } => {
                out.push(Incoming::Probe { initiator, wait, request })
            }
            Message::ChannelCredit { channel, limit } => {
                let period = self.has_overdraft.then(|| self.pacer.target_round_trip());
                if self.channels.on_credit(now, channel, limit, period) {
                    out.push(Incoming::ChannelRoom { channel });
                }
            }
            Message::SnapshotRequest { ask, merge, vector } => {
                if self.snapshots.on_request(ask)? {
                    out.push(Incoming::StateAsked { ask, vector, merge });
                } else {
                    self.counters.states_refused += 1;
                    self.push_refusal(ask, StateRefusal::NotReady);
                }
            }
            Message::SendRefusal { end } => self.on_send_refused(end, out)?,
            Message::SnapshotRefusal { ask, why } => {
                self.snapshots.on_refusal(ask)?;
                out.push(Incoming::StateRefused { ask, why });
            }
            message => self.on_channel_message(message, out)?,
        }
        Ok(())
    }

    fn on_snapshot_message(&mut self, message: Message, out: &mut Vec<Incoming>) -> Result<(), SessionError> {
        let complete = match message {
            Message::SnapshotHeader { ask, len, vector } => self.snapshots.on_header(ask, len, vector)?,
            Message::SnapshotChunk { bytes } => self.snapshots.on_chunk(&bytes)?,
            _ => unreachable!("the bulk lane decodes only snapshot messages"),
        };
        if let Some(CompleteSnapshot { ask, vector, state }) = complete {
            out.push(Incoming::StateGiven { ask, vector, state });
        }
        Ok(())
    }
}
