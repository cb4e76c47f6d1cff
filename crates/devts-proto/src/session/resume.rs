//! Establishes a session, and resumes it after a reconnect.
//!
//! Each end numbers its sessions with a *generation* that it never reuses, and a session is identified by
//! both generations. Each end sends a [`Resume`] at the start of every link, after [`Session::end`], and when
//! [`Resumed::say_again`] is set. The receiver applies these rules:
//!
//! 1. If the peer's generation is new, the peer has ended the previous session. If that session was
//!    established here, all pending operations fail. Otherwise nothing was transmitted in it, and the
//!    operations are kept. This end expects offset zero in each lane and sends another `Resume`.
//! 2. If the peer knows this end's generation, the session is established, and sending continues from the
//!    peer's offsets.
//! 3. If the peer does not know this end's generation, perhaps because this end's `Resume` is still in
//!    flight, this end sends its `Resume` again.
//!
//! Until the session is established, nothing is sent, and received data is ignored as belonging to an earlier
//! session. Links are ordered, so all data after the establishing `Resume` belongs to the new session. The
//! exchange terminates because an end that has received one `Resume` knows the peer's generation, so its next
//! `Resume` satisfies rule 2.

use super::assemble::Inbound;
use super::pieces::Pieces;
use super::received_requests::ReceivedRequests;
use super::tail::Tail;
use super::{Incoming, Session, SessionError, new_lanes};
use crate::id::{ChannelId, RequestId};
use alloc::vec::Vec;
use core::mem;

/// One end's session state, sent at the start of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resume {
    /// The sender's generation, which is never zero.
    pub generation: u64,
    /// The receiver's generation as known to the sender, or zero if unknown.
    pub peer_generation: u64,
    /// The offset up to which the sender has received each lane.
    pub received: [u64; 3],
}

/// The result of processing the peer's [`Resume`]. Use [`Session::is_established`] to check whether data can
/// flow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Resumed {
    /// The operations that failed because the peer had ended the previous session.
    pub ended: Option<Ended>,
    /// Whether [`Session::resume`] must be sent on this link again before any data, because the peer's
    /// information is outdated.
    pub say_again: bool,
}

/// The operations that were pending when a session ended. None gets a response, and each may or may not have
/// reached the peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    /// The types of the unacknowledged sends and channel openings, in order.
    pub types: Vec<u16>,
    /// The receipts of the unacknowledged sends.
    pub receipts: Vec<u64>,
    /// Unanswered requests.
    pub requests: Vec<RequestId>,
    /// Open channels, whichever end opened them.
    pub channels: Vec<ChannelId>,
    /// Unanswered snapshot requests.
    pub asks: Vec<u64>,
}

/// The generations of both ends.
#[derive(Debug)]
pub(super) struct Generations {
    local: u64,
    /// The peer's generation, or zero if unknown.
    peer: u64,
    /// The peer has confirmed both generations on the current link.
    pub(super) established: bool,
    /// The peer has confirmed both generations on some link, so data may have been sent.
    was_established: bool,
}

impl Generations {
    pub(super) fn new(generation: u64) -> Generations {
        Generations { local: generation, peer: 0, established: false, was_established: false }
    }
}

impl Session {
    /// Returns the `Resume` to send at the start of a link.
    pub fn resume(&self) -> Resume {
        let Generations { local, peer, .. } = self.generations;
        Resume { generation: local, peer_generation: peer, received: self.received() }
    }

    /// Returns whether the session is established on the current link.
    pub fn is_established(&self) -> bool {
        self.generations.established
    }

    /// Suspends the session after its link was lost or replaced. All state is kept for the peer's next
    /// [`Resume`].
    pub fn unlinked(&mut self) {
        self.generations.established = false;
    }

    /// Returns whether this `Resume` belongs to a session that the peer has since ended.
    pub fn is_outdated(&self, peer: Resume) -> bool {
        peer.generation != 0 && peer.generation < self.generations.peer
    }

    /// Processes the peer's `Resume`. No further data from earlier links may be passed in afterwards.
    pub fn peer_resumed(&mut self, peer: Resume, out: &mut Vec<Incoming>) -> Result<Resumed, SessionError> {
        if peer.generation == 0 {
            return Err(SessionError::Resume);
        }
        self.generations.established = false;
        let is_new = peer.generation != self.generations.peer;
        let knows_local = peer.peer_generation == self.generations.local;
        if is_new && knows_local && peer.received != [0; 3] {
            // Nothing can have been received in a session that starts with this `Resume`. Fail before
            // `adopt`, so that the old session's pending operations are not lost.
            return Err(SessionError::Acknowledgement);
        }
        let ended = if is_new { self.adopt(peer.generation) } else { None };
        if knows_local {
            self.establish(peer.received, out)?;
        }
        Ok(Resumed { ended, say_again: is_new || !knows_local })
    }

    /// Adopts a new generation of the peer (rule 1).
    fn adopt(&mut self, generation: u64) -> Option<Ended> {
        self.generations.peer = generation;
        // A session that was never established has transmitted nothing, so its queued calls can move to the
        // new one.
        self.generations.was_established.then(|| self.reset())
    }

    /// Establishes the session and rewinds each lane to the peer's offset (rule 2).
    fn establish(&mut self, received: [u64; 3], out: &mut Vec<Incoming>) -> Result<(), SessionError> {
        // The offsets in a `Resume` double as an acknowledgement, which may have been lost with the old link.
        self.release(None, received, out)?;
        self.pacer.relinked();
        for (lane, from) in self.outgoing.iter_mut().zip(received) {
            lane.seek(from);
        }
        self.generations.established = true;
        self.generations.was_established = true;
        // Credit sent on the previous link may have been lost.
        self.credit_sent = false;
        Ok(())
    }

    /// Ends the session, because the peer was removed from the view or violated the protocol.
    ///
    /// All pending operations fail in both directions. Later calls belong to the next session, which starts
    /// once the peer responds. If the link stays open, [`Session::resume`] must be sent on it.
    pub fn end(&mut self) -> Ended {
        // Skip zero on overflow, since it means "unknown".
        self.generations.local = self.generations.local.checked_add(1).unwrap_or(1);
        self.generations.established = false;
        self.reset()
    }

    fn reset(&mut self) -> Ended {
        self.generations.was_established = false;
        self.resent_before = self.resent();
        self.outgoing = new_lanes();
        self.inbound = <[Inbound; 3]>::default();
        self.credit_sent = false;
        self.backlogs = Default::default();
        self.pacer = self.limits.pacer();
        self.reply_pieces = Pieces::default();
        self.awaited = 0;
        self.requested = 0;
        self.broken = None;
        self.received_requests = ReceivedRequests::default();
        self.refusals.reset();
        self.interests_tail = Tail::default();
        let unacked_calls = mem::take(&mut self.unacked_calls);
        Ended {
            types: unacked_calls.iter().map(|record| record.ty).collect(),
            receipts: unacked_calls.iter().filter_map(|record| record.receipt).collect(),
            requests: self.sent_requests.take_all(),
            channels: self.channels.take_all(),
            asks: self.snapshots.take_all(),
        }
    }
}
