//! Flow control for lanes. Credit is an absolute offset limit, which advances as handlers consume calls.

use super::Session;
use super::lane::Lane;

/// The window of the snapshot lane. Chunks are consumed on arrival, so it only needs to cover the
/// bandwidth-delay product.
const BULK_WINDOW: u64 = 1 << 20;

impl Session {
    /// Sets the receive window. Credit that was already granted stays valid.
    pub fn set_window(&mut self, bytes: usize) {
        self.limits.receive_window = bytes;
    }

    /// Grants and returns the current offset limits of [`Lane::Calls`] and [`Lane::Bulk`], to be sent to the
    /// peer.
    pub fn take_credit(&mut self) -> (u64, u64) {
        let calls = self.calls_limit();
        let bulk = self.bulk_limit();
        self.inbound[Lane::Calls as usize].granted = calls;
        self.inbound[Lane::Bulk as usize].granted = bulk;
        self.credit_sent |= self.generations.established;
        (calls, bulk)
    }

    /// Returns whether credit should be sent now.
    ///
    /// That is the case if the limit has grown by a quarter of a window, if the peer needs more credit to
    /// complete a message, or if no credit has been sent on this link yet.
    pub fn credit_due(&self) -> bool {
        if !self.generations.established {
            return false;
        }
        let calls = &self.inbound[Lane::Calls as usize];
        let grown = self.calls_limit() - calls.granted;
        // The peer has used all its credit in the middle of a message. Handlers cannot consume a partial
        // message, so waiting for a quarter of a window would deadlock.
        let stuck = calls.granted == calls.received() && calls.partial_message_end().is_some();
        !self.credit_sent
            || grown >= self.limits.receive_window as u64 / 4
            || (grown > 0 && stuck)
            || self.bulk_limit() - self.inbound[Lane::Bulk as usize].granted >= BULK_WINDOW / 4
    }

    /// Computes the limit of the call lane, which never shrinks.
    ///
    /// It allows one window of unconsumed bytes, or the rest of an incomplete message if that is more.
    fn calls_limit(&self) -> u64 {
        let calls = &self.inbound[Lane::Calls as usize];
        // The reply lane has no flow control, so stop granting credit to a peer that does not acknowledge our
        // replies. Otherwise the replies would pile up without bound.
        if self.replies_held() > self.limits.session {
            return calls.granted;
        }
        let free = self.limits.receive_window.saturating_sub(self.unconsumed) as u64;
        (calls.boundary() + free).max(calls.partial_message_end().unwrap_or(0)).max(calls.granted)
    }

    fn bulk_limit(&self) -> u64 {
        let bulk = &self.inbound[Lane::Bulk as usize];
        (bulk.received() + BULK_WINDOW).max(bulk.granted)
    }

    /// Applies credit from the peer, as produced by its [`Session::take_credit`].
    pub fn granted(&mut self, calls: u64, bulk: u64) {
        if self.generations.established {
            self.outgoing[Lane::Calls as usize].granted(calls);
            self.outgoing[Lane::Bulk as usize].granted(bulk);
        } else {
            self.counters.early += 1;
        }
    }

    /// Records that handlers have consumed calls with a total cost of `cost`.
    pub fn consumed(&mut self, cost: usize) {
        self.unconsumed = self.unconsumed.saturating_sub(cost);
    }

    /// Returns the total cost of delivered calls that handlers have not consumed.
    pub fn unconsumed(&self) -> usize {
        self.unconsumed
    }

    /// Returns the offset up to which each lane may be acknowledged.
    pub fn received(&self) -> [u64; 3] {
        let [calls, replies, bulk] = Lane::ALL.map(|lane| self.inbound[lane as usize].received());
        // Never acknowledge a refused send before the peer has received the refusal. See the `refusals`
        // module.
        [calls.min(self.refusals.limit()), replies, bulk]
    }
}
