//! Outgoing calls, replies, channel messages and snapshots. Each command is either accepted as a
//! whole, or rejected without any effect.

use super::backlog::Header;
use super::channels::SendCapacity;
use super::lane::Lane;
use super::message::{self, MAX_BODYLESS_MESSAGE};
use super::{Session, UnackedCall};
use crate::call::{CallError, ChannelEnd, Outcome, StateRefusal};
use crate::claim::Vector;
use crate::config::MAX_RUN;
use crate::id::{ChannelId, Life, RequestId};
use crate::time::Instant;
use bytes::Bytes;
use core::time::Duration;

impl Session {
    /// Sends a one-way event. With a receipt, `Incoming::Delivered` follows once the peer has
    /// acknowledged it.
    pub fn send(&mut self, ty: u16, body: &[u8], receipt: Option<u64>) -> Result<(), CallError> {
        message::put_send(&mut self.scratch, ty);
        self.push_call(body)?;
        self.record(ty, receipt);
        if receipt.is_some() {
            self.await_ack();
        }
        Ok(())
    }

    /// Sends a request that times out after `timeout`.
    pub fn request(
        &mut self,
        now: Instant,
        ty: u16,
        body: &[u8],
        timeout: Duration,
    ) -> Result<RequestId, CallError> {
        self.request_for(now, (ty, body), timeout, false)
    }

    /// Like [`Session::request`]. With `is_of_quorum`, the caller may not need the reply.
    #[inline]
    pub(crate) fn request_for(
        &mut self,
        now: Instant,
        (ty, body): (u16, &[u8]),
        timeout: Duration,
        is_of_quorum: bool,
    ) -> Result<RequestId, CallError> {
        let lane = &self.outgoing[Lane::Calls as usize];
        if lane.first_unsent() == lane.end() {
            self.sent_requests.on_empty_lane(now);
        }
        let id = self.sent_requests.next_id();
        let len = message::put_request(&mut self.scratch, id, ty, timeout, is_of_quorum) as u64;
        self.push_call(body)?;
        // Remember where the timeout field is, so that it can be lowered while the request is unsent.
        let fields_end = self.outgoing[Lane::Calls as usize].end() - body.len() as u64;
        Ok(self.sent_requests.add(now + timeout, fields_end - len..fields_end))
    }

    /// Cancels a request. If it has not been transmitted yet, the peer will not execute it. Otherwise the
    /// peer is notified.
    pub fn cancel(&mut self, request: RequestId) {
        if self.sent_requests.contains(request) && !self.withdraw(request) {
            message::put_cancelled(&mut self.scratch, request);
            self.push_interest();
        }
    }

    /// Notifies the peer that the caller has continued without the reply, which still arrives.
    pub(crate) fn leave_behind(&mut self, request: RequestId) {
        if self.sent_requests.contains(request) {
            message::put_straggler(&mut self.scratch, request);
            self.push_interest();
        }
    }

    /// The message travels in the call lane, so it arrives after its request, and before the later requests
    /// that need the slot. It bypasses the `session` limit, since each request has at most two.
    fn push_interest(&mut self) {
        let start = self.outgoing[Lane::Calls as usize].end();
        self.push(Lane::Calls, &[]);
        self.interests_tail.extend(start, self.outgoing[Lane::Calls as usize].end());
    }

    /// Replies to a request of the peer. Does nothing if it was already answered or belongs to an earlier
    /// session.
    ///
    /// A reply that is too large is replaced by an error.
    pub fn reply(&mut self, request: RequestId, outcome: Outcome, body: &[u8]) {
        if !self.received_requests.take_for_reply(request) {
            return;
        }
        if body.len() > self.limits.max_message {
            self.push_reply(request, Outcome::Remote, b"the reply is longer than a message may be");
        } else if body.len() > MAX_RUN {
            self.push_paced(Lane::Replies, Header::Reply(request, outcome), body);
        } else {
            self.push_reply(request, outcome, body);
        }
    }

    pub(super) fn push_reply(&mut self, request: RequestId, outcome: Outcome, body: &[u8]) {
        message::put_reply(&mut self.scratch, request, outcome);
        self.push(Lane::Replies, body);
    }

    /// Records that the handler of a request returned without replying, and that the reply will be sent
    /// later.
    pub fn deferred(&mut self, request: RequestId) {
        self.received_requests.defer(request);
    }

    /// Sends a deadlock probe, which states that this node's handlers are blocked until the reply to
    /// `request` arrives.
    ///
    /// `initiator` is the node that sent the first probe of the chain, and `wait` identifies the wait that
    /// caused it.
    pub fn probe(&mut self, initiator: Life, wait: u64, request: RequestId) {
        message::put_probe(&mut self.scratch, initiator, wait, request);
        self.push(Lane::Replies, &[]);
    }

    // ---- channels ----

    /// Opens a channel, with an initial event.
    pub fn open(&mut self, ty: u16, body: &[u8]) -> Result<ChannelId, CallError> {
        if self.channels.would_overtake_limit(self.backlogs[Lane::Calls as usize].channels()) {
            self.full = true;
            return Err(CallError::Full);
        }
        // Allocate the id only after the message is accepted, so that a rejected call leaves no channel
        // behind.
        let id = self.channels.next_id();
        message::put_open(&mut self.scratch, id, ty, self.channels.window());
        self.push_call(body)?;
        self.record(ty, None);
        Ok(self.channels.open())
    }

    /// Sends a message on a channel. After a `Full` error, `Incoming::ChannelRoom` follows once a
    /// message of any size fits.
    pub fn channel_send(&mut self, channel: ChannelId, body: &[u8]) -> Result<(), CallError> {
        let len = body.len();
        let max = self.limits.max_message;
        match self.channels.send_capacity(channel, len) {
            SendCapacity::Closed => Err(CallError::Closed),
            _ if len > max => Err(CallError::TooLarge { len, max }),
            SendCapacity::Full => {
                self.channels.mark_blocked(channel);
                Err(CallError::Full)
            }
            SendCapacity::Available => {
                self.channels.sent(channel, len);
                self.push_paced(Lane::Calls, Header::Data(channel), body);
                Ok(())
            }
        }
    }

    /// Closes a channel.
    ///
    /// `Closed` closes only the sending direction, and `PeerGone` also discards incoming messages. In both
    /// cases the peer first receives everything sent earlier. `NoHandler` refuses a channel that the peer
    /// opened, and can overtake earlier calls.
    pub fn channel_close(&mut self, channel: ChannelId, why: ChannelEnd) {
        // These messages bypass the `session` buffer limit. That is safe because there are at most two of
        // them per channel, and the limit was checked when the channel was opened.
        match why {
            ChannelEnd::Closed if self.channels.close(channel) => {
                self.push_paced(Lane::Calls, Header::Close(channel), &[]);
            }
            ChannelEnd::PeerGone if self.channels.remove(channel) => {
                self.push_paced(Lane::Calls, Header::Left(channel), &[]);
            }
            ChannelEnd::NoHandler if self.channels.remove(channel) => self.refuse_channel(channel, why),
            _ => {}
        }
    }

    /// Ends a channel with the error of its handler, after everything sent earlier.
    pub(crate) fn channel_fail(&mut self, channel: ChannelId, text: &str) {
        if self.channels.remove(channel) {
            self.push_paced(
                Lane::Calls,
                Header::Failure(channel),
                &text.as_bytes()[..text.len().min(MAX_RUN)],
            );
        }
    }

    pub(super) fn refuse_channel(&mut self, channel: ChannelId, why: ChannelEnd) {
        message::put_channel_refusal(&mut self.scratch, channel, why);
        self.push(Lane::Replies, &[]);
    }

    /// Returns credit for `bytes` bytes of channel messages that the application has consumed.
    pub fn channel_consumed(&mut self, channel: ChannelId, bytes: usize) {
        if let Some(limit) = self.channels.consumed(channel, bytes) {
            self.push_channel_credit(channel, limit);
        }
    }

    pub(super) fn push_channel_credit(&mut self, channel: ChannelId, limit: u64) {
        message::put_channel_credit(&mut self.scratch, channel, limit);
        self.push(Lane::Replies, &[]);
    }

    // ---- snapshots ----

    /// Requests a snapshot from the peer. The id `ask` reappears in the response or in
    /// [`super::Ended::asks`].
    pub fn ask_state(&mut self, ask: u64, vector: &Vector, merge: bool) -> Result<(), CallError> {
        message::put_snapshot_request(&mut self.scratch, ask, merge, vector);
        if self.scratch.len() > MAX_BODYLESS_MESSAGE {
            return Err(CallError::TooLarge { len: self.scratch.len(), max: MAX_BODYLESS_MESSAGE });
        }
        self.snapshots.ask(ask);
        self.push(Lane::Replies, &[]);
        Ok(())
    }

    /// Sends a requested snapshot in chunks. Does nothing if the request was already answered or belongs to
    /// an earlier session.
    pub fn give_state(&mut self, ask: u64, vector: Vector, state: Bytes) {
        message::put_snapshot_header(&mut self.scratch, ask, state.len() as u64, &vector);
        if self.scratch.len() > MAX_BODYLESS_MESSAGE {
            self.refuse_state(ask, StateRefusal::NotReady);
        } else if self.snapshots.take_request(ask) {
            self.snapshots.send(ask, vector, state);
            self.write_snapshots();
        }
    }

    /// Refuses a snapshot request. Does nothing if it was already answered or belongs to an earlier session.
    pub fn refuse_state(&mut self, ask: u64, why: StateRefusal) {
        if self.snapshots.take_request(ask) {
            self.push_refusal(ask, why);
        }
    }

    pub(super) fn push_refusal(&mut self, ask: u64, why: StateRefusal) {
        message::put_snapshot_refusal(&mut self.scratch, ask, why);
        self.push(Lane::Replies, &[]);
    }

    fn push_paced(&mut self, lane: Lane, header: Header, body: &[u8]) {
        let (backlog, lane) = self.paced(lane);
        backlog.send(lane, header, body);
    }

    // ---- writing to lanes: these expect the encoded message fields in `scratch` ----

    pub(super) fn push(&mut self, lane: Lane, body: &[u8]) {
        self.outgoing[lane as usize].push(&self.scratch, body);
    }

    fn push_call(&mut self, body: &[u8]) -> Result<(), CallError> {
        let fits = self.check_call(body);
        match fits {
            Ok(()) => self.push(Lane::Calls, body),
            Err(CallError::Full) => {
                self.full = true;
                self.await_ack();
            }
            Err(_) => {}
        }
        fits
    }

    /// Checks the size limits for a call. While half of the buffer is free, a message of any valid size is
    /// accepted, so a large message cannot be blocked forever.
    fn check_call(&self, body: &[u8]) -> Result<(), CallError> {
        let len = body.len();
        let max = self.limits.max_message;
        if len > max {
            return Err(CallError::TooLarge { len, max });
        }
        let held = self.held();
        let limit = self.limits.session;
        let fits = held <= limit / 2 || held + self.scratch.len() + len <= limit;
        if fits { Ok(()) } else { Err(CallError::Full) }
    }

    fn record(&mut self, ty: u16, receipt: Option<u64>) {
        let end = self.outgoing[Lane::Calls as usize].end();
        self.unacked_calls.push_back(UnackedCall { end, ty, receipt });
    }
}
