//! The leader's recent broadcasts of entries. They tell entries that are in flight from entries that were
//! lost.
//!
//! The leader broadcasts each new entry once, without waiting for responses. Under concurrent writes, every
//! response therefore reports a log that is shorter than the leader's, and `noraft` requests a retransmission
//! each time. Messages to a follower arrive in order, so the round that it echoes shows whether it should
//! have had the missing entries already. A response during a slow write leaves out the entries of that write,
//! which only causes a duplicate.
//!
//! This only ever suppresses a retransmission, so it cannot affect safety. It cannot stall a follower either:
//! the next heartbeat has a later round than all recorded broadcasts.

use super::Round;
use crate::storage::record::Position;
use std::collections::BTreeMap;

/// The number of broadcasts that are remembered. The entries of an earlier one count as lost.
const REMEMBERED: usize = 1024;

/// The round of each broadcast, by the log position that precedes its entries.
#[derive(Debug, Default)]
pub(super) struct Broadcasts(BTreeMap<Position, Round>);

impl Broadcasts {
    pub(super) fn record(&mut self, after: Position, round: Round) {
        self.0.insert(after, round);
        if self.0.len() > REMEMBERED {
            self.0.pop_first();
        }
    }

    /// Returns whether the entries after a follower's `last` position were broadcast later than the round
    /// that it has `echoed`, in the same term.
    pub(super) fn is_in_flight(&self, last: Position, echoed: Round) -> bool {
        self.0.get(&last).is_some_and(|sent| sent.term == echoed.term && sent.number > echoed.number)
    }
}
