//! `Leadership`: when this node campaigns, what it knows about the leader, and how the leadership and the
//! votes move to other nodes.
//!
//! * A contact with a leader counts only in the term in which it was made.
//! * During a [`succession`], a leader appends nothing and changes no [`voters`]. Every succession ends after
//!   a bounded pause, and the successor gets exactly one response.
//! * No safety property depends on this state, so none of it is persisted.

pub(super) mod abdication;
mod election;
pub(super) mod leader_feed;
mod pre_vote;
pub(crate) mod succession;
mod voters;

use crate::raft::message::Packet;
use crate::raft::timer::ElectionTimer;
use crate::raft::transit::Transit;
use crate::raft::voters::Reconfiguration;
use abdication::Abdication;
use std::time::Duration;
use succession::Succession;

/// When this node last heard from a leader, and in which term.
#[derive(Clone, Copy, Debug)]
struct Contact {
    term: u64,
    at: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Leadership {
    timer: ElectionTimer,
    contact: Option<Contact>,
    transit: Transit,
    succession: Option<Succession>,
    /// The last term in which this node has led, and has begun a succession.
    last_contested_term: Option<u64>,
    abdication: Abdication,
    reconfiguration: Reconfiguration,
}

impl Leadership {
    /// Records that the leader of `term` is active.
    pub(super) fn on_contact(&mut self, term: u64, now: Duration) {
        self.contact = Some(Contact { term, at: now });
    }

    /// Returns when the leader of `term` was last known to be active.
    fn contact_in(&self, term: u64) -> Option<Duration> {
        self.contact.filter(|contact| contact.term == term).map(|contact| contact.at)
    }

    /// Returns when the Raft core last reset the election timer, as it does for each message of a leader.
    pub(super) fn heard_at(&self) -> Duration {
        self.timer.heard_at()
    }

    /// Brings the next election forward to `deadline`, unless it is due earlier.
    pub(super) fn campaign_by(&mut self, deadline: Duration) {
        self.timer.set(self.timer.deadline().min(deadline));
    }

    /// Extends the time in which a quorum has to confirm this leader, if the packet is large.
    pub(super) fn on_sent(&mut self, packet: &Packet) {
        self.transit.on_sent(packet);
    }

    /// Returns whether this leader has stopped appending, so that a successor can catch up.
    pub(super) fn is_yielding(&self) -> bool {
        self.succession.is_some()
    }

    /// Returns whether a voter may be campaigning at this leader's request. It would lose if the leader kept
    /// sending entries.
    pub(super) fn holds_back_entries(&self, now: Duration) -> bool {
        self.abdication.is_pausing(now)
    }
}
