//! The session between two processes, which delivers calls in order and without duplicates across reconnects.
//!
//! Messages travel in three [`Lane`]s. Each is an ordered byte stream with 64-bit offsets, buffered until
//! acknowledged. After a reconnect, both ends exchange their offsets in a [`Resume`] and continue from there.
//! Commands such as [`Session::send`] write to the lanes, [`Session::transmit`] reads from them, and
//! [`Session::receive`] decodes the peer's bytes into `Incoming` messages. Channel messages and large
//! replies first wait in a backlog, where other messages overtake them.
//!
//! Every link starts with a `Resume` from each end. Data, acknowledgements and credit that arrive before the
//! peer's `Resume` may belong to an earlier session and are ignored.

mod assemble;
mod backlog;
mod channels;
mod commands;
mod credit;
mod lane;
mod load;
mod message;
mod overdraft;
mod pacer;
mod pieces;
mod receive;
mod received_requests;
mod refusals;
mod resume;
mod sent_requests;
mod snapshots;
mod sorted_deque;
mod tail;

pub(crate) use channels::MIN_CHANNEL_WINDOW;
pub use lane::Lane;
pub(crate) use message::MAX_BODYLESS_MESSAGE;
pub use receive::{Incoming, SessionError};
pub use resume::{Ended, Resume, Resumed};
pub(crate) use snapshots::MAX_SNAPSHOT_REQUESTS;

use crate::config::{Config, MAX_MESSAGE};
use crate::id::RequestId;
use crate::time::Instant;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use assemble::Inbound;
use backlog::{BulkBacklog, PacedLane};
use channels::Channels;
use core::mem;
use lane::SendBuffer;
use pacer::Pacer;
use pieces::Pieces;
use received_requests::ReceivedRequests;
use refusals::Refusals;
use resume::Generations;
use sent_requests::SentRequests;
use snapshots::Snapshots;
use tail::Tail;

/// The limits of a session, copied from the configuration.
#[derive(Clone, Copy, Debug)]
struct Limits {
    session: usize,
    receive_window: usize,
    max_message: usize,
    requests: usize,
}

impl Limits {
    /// With the default settings, channels leave a quarter of the peer's receive window to calls. Replies use
    /// no window, and are in memory anyway.
    fn pacer(self) -> Pacer {
        Pacer::new([self.session / 4 * 3, MAX_MESSAGE])
    }
}

/// The lanes that carry channel messages and large replies.
const PACED_LANES: [Lane; 2] = [Lane::Calls, Lane::Replies];

/// A send or channel opening that the peer has not acknowledged. Holds the call's end offset in the lane, and
/// the data needed to report its outcome.
#[derive(Debug)]
struct UnackedCall {
    end: u64,
    ty: u16,
    receipt: Option<u64>,
}

/// Counters since the session was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Replies to requests that had already timed out or been cancelled.
    pub replies_ignored: u64,
    /// Requests of the peer that were answered with `Busy`.
    pub busy: u64,
    /// Messages for channels that were already closed locally.
    pub channel_messages_ignored: u64,
    /// Channels of the peer that were refused because of the limit.
    pub channels_refused: u64,
    /// Snapshot requests of the peer that were refused because of the limit.
    pub states_refused: u64,
    /// Frames that arrived while no session was established.
    pub early: u64,
}

/// One node's side of a session.
#[derive(Debug)]
pub struct Session {
    limits: Limits,
    generations: Generations,
    outgoing: [SendBuffer; 3],
    inbound: [Inbound; 3],
    /// Whether channels may overdraw their credit.
    has_overdraft: bool,
    /// The messages that lower the interest in a request, if the call lane ends with them.
    interests_tail: Tail,
    /// One for each of the [`PACED_LANES`].
    backlogs: [BulkBacklog; 2],
    pacer: Pacer,
    reply_pieces: Pieces,
    /// The unacknowledged sends and channel openings, in lane order.
    unacked_calls: VecDeque<UnackedCall>,
    sent_requests: SentRequests,
    received_requests: ReceivedRequests,
    channels: Channels,
    snapshots: Snapshots,
    refusals: Refusals,
    /// Delivered bytes that handlers have not consumed. This survives a session reset, because the calls stay
    /// in the mailbox.
    unconsumed: usize,
    /// A call was rejected with `Full`, and the caller has not been woken yet.
    full: bool,
    /// A caller is waiting for the call lane to be acknowledged up to this offset.
    awaited: u64,
    /// The value of `awaited` for which an acknowledgement was last requested.
    requested: u64,
    /// Whether credit has been sent on the current link.
    credit_sent: bool,
    /// The peer's protocol violation, after which the session accepts no more data.
    broken: Option<SessionError>,
    counters: Counters,
    /// Bytes retransmitted before the last session reset.
    resent_before: u64,
    scratch: Vec<u8>,
}

impl Session {
    /// Creates a session that is not established yet.
    ///
    /// `generation` must be non-zero and higher than any that this process has used with the peer. Note that
    /// [`Session::end`] increments it.
    pub fn new(generation: u64, config: &Config) -> Session {
        debug_assert!(generation > 0, "zero stands for an unknown generation");
        let limits = Limits {
            session: config.session,
            receive_window: config.receive_window,
            max_message: config.max_message,
            requests: config.requests,
        };
        Session {
            limits,
            generations: Generations::new(generation),
            outgoing: new_lanes(),
            inbound: Default::default(),
            has_overdraft: false,
            interests_tail: Tail::default(),
            backlogs: Default::default(),
            pacer: limits.pacer(),
            reply_pieces: Pieces::default(),
            unacked_calls: VecDeque::new(),
            sent_requests: SentRequests::default(),
            received_requests: ReceivedRequests::default(),
            channels: Channels::new(config.initial_channel_window() as u64, 0),
            snapshots: Snapshots::default(),
            refusals: Refusals::default(),
            unconsumed: 0,
            full: false,
            awaited: 0,
            requested: 0,
            credit_sent: false,
            broken: None,
            counters: Counters::default(),
            resent_before: 0,
            scratch: Vec::new(),
        }
    }

    /// Sets whether channels may overdraw their credit, which is the same on every link between two
    /// processes. Not part of the public API.
    #[doc(hidden)]
    pub fn set_overdraft(&mut self, has_overdraft: bool) {
        self.has_overdraft = has_overdraft;
    }

    // ---- sending ----

    /// Returns whether [`Session::transmit`] has bytes for this lane.
    pub fn has_data(&self, lane: Lane) -> bool {
        self.generations.established && self.outgoing[lane as usize].has_data()
    }

    /// Returns whether [`Session::transmit`] has bytes for any lane.
    pub fn has_any_data(&self) -> bool {
        self.generations.established && self.outgoing.iter().any(SendBuffer::has_data)
    }

    /// Returns the offset and the next bytes to send on a lane, limited by `room` and the peer's credit.
    /// Unacknowledged bytes are returned again after a reconnect.
    pub fn transmit(&mut self, lane: Lane, room: usize) -> Option<(u64, &[u8])> {
        if self.generations.established { self.outgoing[lane as usize].next_chunk(room) } else { None }
    }

    /// Records that a caller is waiting for all calls so far to be acknowledged, because it needs a delivery
    /// receipt or buffer capacity.
    fn await_ack(&mut self) {
        self.awaited = self.outgoing[Lane::Calls as usize].end();
    }

    /// Returns whether to request an acknowledgement after a write. This is `true` exactly once after all
    /// calls that a caller is waiting on have been transmitted, and whenever the pacer needs one.
    pub(crate) fn take_ack_request(&mut self, now: Instant) -> bool {
        if !self.generations.established {
            return false;
        }
        // Requesting earlier would get an acknowledgement that does not cover the awaited calls.
        let sent = self.outgoing[Lane::Calls as usize].position() >= self.awaited;
        let mut needs_ack = sent && mem::replace(&mut self.requested, self.awaited) < self.awaited;
        for lane in PACED_LANES {
            if self.pacer.in_flight(lane) > 0 {
                needs_ack |= self.pacer.transmitted(now, lane, self.outgoing[lane as usize].position());
            }
        }
        needs_ack
    }

    /// Handles an acknowledgement of each lane up to the given offsets.
    pub fn acked(
        &mut self,
        now: Instant,
        upto: [u64; 3],
        out: &mut Vec<Incoming>,
    ) -> Result<(), SessionError> {
        if !self.generations.established {
            self.counters.early += 1;
            return Ok(());
        }
        self.release(Some(now), upto, out)
    }

    /// Frees acknowledged bytes. `now` is `None` after a reconnect, when their delay says nothing about the
    /// link.
    fn release(
        &mut self,
        now: Option<Instant>,
        upto: [u64; 3],
        out: &mut Vec<Incoming>,
    ) -> Result<(), SessionError> {
        // Validate all lanes first, so that an invalid acknowledgement has no partial effect.
        for (lane, upto) in self.outgoing.iter().zip(upto) {
            lane.check(upto)?;
        }
        for (lane, upto) in self.outgoing.iter_mut().zip(upto) {
            lane.acked(upto);
        }
        self.refusals.acked(self.outgoing[Lane::Replies as usize].base());
        let base = self.outgoing[Lane::Calls as usize].base();
        // A send counts as delivered only when its last byte is acknowledged.
        let acked = self.unacked_calls.iter().take_while(|record| record.end <= base).count();
        let receipts = self.unacked_calls.drain(..acked).filter_map(|record| record.receipt);
        out.extend(receipts.map(|receipt| Incoming::Delivered { receipt }));
        // The acknowledgement may have made space for more snapshot chunks and bulk data.
        self.write_snapshots();
        for lane in PACED_LANES {
            self.pacer.acked(now, lane, upto[lane as usize]);
        }
        for lane in PACED_LANES {
            let (backlog, lane) = self.paced(lane);
            backlog.resume(lane);
        }
        Ok(())
    }

    fn paced(&mut self, lane: Lane) -> (&mut BulkBacklog, PacedLane<'_>) {
        let paced = PacedLane {
            lane,
            buffer: &mut self.outgoing[lane as usize],
            pacer: &mut self.pacer,
            scratch: &mut self.scratch,
        };
        (&mut self.backlogs[lane as usize], paced)
    }

    fn write_snapshots(&mut self) {
        self.snapshots.write(&mut self.outgoing[Lane::Bulk as usize], &mut self.scratch);
    }

    /// Returns the memory held by unacknowledged calls, including their bookkeeping. Channel messages do not
    /// count, so that they never keep a call out.
    pub fn held(&self) -> usize {
        let calls =
            self.outgoing[Lane::Calls as usize].held().saturating_sub(self.pacer.in_flight(Lane::Calls));
        calls + self.unacked_calls.len() * size_of::<UnackedCall>()
    }

    /// Returns whether to wake a caller whose call was rejected with `Full`. This is `true` exactly once, as
    /// soon as half of the buffer is free.
    pub fn take_room(&mut self) -> bool {
        if self.full && self.held() <= self.limits.session / 2 { mem::take(&mut self.full) } else { false }
    }

    /// Returns whether the peer has acknowledged all calls and replies. Refusals do not count, because the
    /// refused calls also fail when the session ends. Nor do cancellations, for which no caller waits.
    pub fn is_flushed(&self) -> bool {
        let [calls, replies, _] = &self.outgoing;
        self.interests_tail.covers_unacked(calls) && self.refusals.tail.covers_unacked(replies)
    }

    /// Returns whether nothing is in flight or open in either direction.
    pub fn is_idle(&self) -> bool {
        self.outgoing.iter().all(|lane| lane.held() == 0)
            && self.sent_requests.is_empty()
            && self.received_requests.is_empty()
            && self.channels.is_empty()
            && self.snapshots.is_empty()
    }

    // ---- requests ----

    /// Returns the earliest deadline of this node's requests and of the peer's deferred requests.
    pub fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [self.sent_requests.next_deadline(), self.received_requests.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Removes one of this node's requests that has timed out, so that a late reply is ignored.
    ///
    /// Returns the request and whether the peer may execute it, which is `false` if it was never transmitted.
    /// Also drops the peer's deferred requests that have timed out.
    pub fn take_expired(&mut self, now: Instant) -> Option<(RequestId, bool)> {
        self.received_requests.expire(now);
        let id = self.sent_requests.expired(now)?;
        Some((id, !self.withdraw(id)))
    }

    /// Withdraws a request, and returns `true` if the peer will not execute it.
    ///
    /// Bytes cannot be removed from a lane. An unsent request therefore has its timeout set to zero, so that
    /// it has already expired when it reaches the peer.
    fn withdraw(&mut self, request: RequestId) -> bool {
        let remaining = self.sent_requests.remove(request);
        remaining.is_some_and(|remaining| self.outgoing[Lane::Calls as usize].lower_varint(remaining, 0))
    }

    /// Deducts the time that they have waited from the timeouts of the requests in the next `room` bytes.
    /// Otherwise an overloaded peer would keep serving requests whose callers have given up.
    pub(crate) fn update_timeouts(&mut self, now: Instant, room: usize) {
        if self.sent_requests.may_have_waited(now) {
            let lane = &mut self.outgoing[Lane::Calls as usize];
            let next = lane.first_unsent()..lane.position().saturating_add(room as u64);
            for (field, deadline) in self.sent_requests.timeouts_in(next) {
                lane.lower_varint(field, u64::try_from(deadline.since(now).as_micros()).unwrap_or(u64::MAX));
            }
        }
    }

    /// Returns whether the reply to the peer's request depends on a handler of this node running. This is
    /// true until the request is answered or deferred, including the time before the request has arrived.
    pub fn owes(&self, request: RequestId) -> bool {
        self.received_requests.owes(request)
    }

    /// Returns whether the peer's request has not arrived yet and is not blocked by flow control.
    pub fn is_arriving(&self, request: RequestId) -> bool {
        let calls = &self.inbound[Lane::Calls as usize];
        !self.received_requests.has_seen(request) && calls.received() < calls.granted
    }

    /// Returns the session's counters.
    pub fn counters(&self) -> Counters {
        self.counters
    }
}

fn new_lanes() -> [SendBuffer; 3] {
    // Calls and snapshots start without credit. Replies are never limited.
    [SendBuffer::new(0), SendBuffer::new(u64::MAX), SendBuffer::new(0)]
}
