//! Lets a stopping node refuse calls that are still arriving.
//!
//! An acknowledgement promises that a call will be handled. The acknowledgement of a refused call could
//! overtake its refusal, which travels in another lane and may be retransmitted after a reconnect. The call
//! lane is therefore not acknowledged past a refused send until the peer has acknowledged the refusal.

use super::lane::Lane;
use super::message;
use super::tail::Tail;
use super::{Incoming, Session, SessionError};
use crate::codec::CodecError;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// New requests and channels are refused.
    pub(super) requests: bool,
    /// New sends are refused.
    pub(super) sends: bool,
    /// One entry per unacknowledged refusal: the end offset of the refused send in the call lane, and the end
    /// offset of the refusal in the reply lane.
    unacked: VecDeque<(u64, u64)>,
    /// The refusals that the reply lane ends with.
    pub(super) tail: Tail,
}

impl Refusals {
    /// Records that the peer has acknowledged the reply lane up to this offset.
    pub(super) fn acked(&mut self, replies: u64) {
        while self.unacked.front().is_some_and(|(_, refusal)| *refusal <= replies) {
            self.unacked.pop_front();
        }
    }

    /// Returns the offset up to which the call lane may be acknowledged.
    pub(super) fn limit(&self) -> u64 {
        // Stop one byte short, so that the sender does not consider the refused send delivered.
        self.unacked.front().map_or(u64::MAX, |(send, _)| send - 1)
    }

    /// Clears the per-session state.
    pub(super) fn reset(&mut self) {
        self.unacked.clear();
        self.tail = Tail::default();
    }
}

impl Session {
    /// Refuses further requests with `Busy`, and refuses new channels. Sends and open channels are
    /// unaffected.
    pub fn refuse_requests(&mut self) {
        self.refusals.requests = true;
    }

    /// Refuses all further calls, including sends, which the peer reports as undeliverable. Open channels are
    /// unaffected.
    pub fn refuse_calls(&mut self) {
        self.refusals.requests = true;
        self.refusals.sends = true;
    }

    /// Returns whether the peer has yet to acknowledge the refusal of a send. Once the peer has done so, this
    /// node must send the acknowledgement of the call lane that it withheld.
    pub fn has_unacked_refusals(&self) -> bool {
        !self.refusals.unacked.is_empty()
    }

    pub(super) fn refuse_send(&mut self) {
        let send = self.inbound[Lane::Calls as usize].boundary();
        message::put_send_refusal(&mut self.scratch, send);
        self.refuse(|session| session.push(Lane::Replies, &[]));
        self.refusals.unacked.push_back((send, self.outgoing[Lane::Replies as usize].end()));
    }

    /// Writes a refusal to the reply lane and extends `tail`.
    pub(super) fn refuse(&mut self, write: impl FnOnce(&mut Session)) {
        let before = self.outgoing[Lane::Replies as usize].end();
        write(self);
        self.refusals.tail.extend(before, self.outgoing[Lane::Replies as usize].end());
    }

    /// Handles the peer's refusal of the send that ends at offset `end`.
    pub(super) fn on_send_refused(&mut self, end: u64, out: &mut Vec<Incoming>) -> Result<(), SessionError> {
        let at = self.unacked_calls.binary_search_by_key(&end, |record| record.end);
        let record = at.ok().and_then(|at| self.unacked_calls.remove(at));
        let record = record.ok_or(CodecError::Invalid("refused send"))?;
        out.push(Incoming::Refused { ty: record.ty, receipt: record.receipt });
        Ok(())
    }
}
