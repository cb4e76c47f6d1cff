//! Moves the leadership away from a node that is [unwell](crate::server::health), or whose disk machine does
//! not work.
//!
//! Such a leader delays or refuses the commands of all nodes, or cannot send a new node its snapshot. It does
//! not simply step down, because its peers may have the same problem, or may need entries that only it has.
//! Instead it asks them to campaign, which only one that is better off does.

use crate::raft::timer::HEARTBEAT;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::health::duties::Duty;
use crate::server::member::Member;
use crate::support::logging::log_line;
use devts::__private::health::State;
use devts::Event;
use futures_channel::oneshot;
use log::Level;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between two requests.
const INTERVAL: Duration = Duration::from_secs(1);
const MAX_DOUBLINGS: u32 = 6;

/// The leader of `term` asks the receiver to start an election.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.campaign", codec = "cbor", reply = (), background)]
pub(crate) struct CampaignRequest {
    term: u64,
}

#[derive(Debug, Default)]
pub(super) struct Abdication {
    next_request: Duration,
    requests: usize,
    pauses_until: Duration,
    /// The last term in which this node has led although it was unwell, and the number of such terms in a
    /// row.
    term: u64,
    terms: u32,
    /// The last term whose leader has asked this node to campaign.
    asked_in: u64,
}

impl Abdication {
    pub(super) fn is_pausing(&self, now: Duration) -> bool {
        now < self.pauses_until
    }

    /// Returns the voter to ask now. Only one should campaign, and not every voter can, so they take turns.
    fn choose<T: Copy>(&mut self, voters: &[T], now: Duration) -> Option<T> {
        let choice = self.requests.checked_rem(voters.len())?;
        self.next_request = now + INTERVAL;
        self.requests += 1;
        self.pauses_until = now + HEARTBEAT;
        Some(voters[choice])
    }

    /// A successor can lose its election to this node, and each attempt interrupts the store. So the first
    /// request of a term waits longer each time.
    fn is_due(&mut self, term: u64, now: Duration) -> bool {
        if std::mem::replace(&mut self.term, term) != term {
            self.next_request = now + INTERVAL * ((1 << self.terms) - 1);
            self.terms = MAX_DOUBLINGS.min(self.terms + 1);
        }
        now >= self.next_request
    }
}

impl Member {
    /// Asks a voter to campaign, if this node leads and should not.
    pub(in crate::server) fn abdicate_if_unwell(&mut self, common: &Common, cx: &Cx) {
        let replica = &self.replica;
        if self.may(Duty::KeepLeading(common), cx.now()) {
            self.leadership.abdication.terms = 0;
            return;
        }
        if !replica.is_ready() || !self.leadership.abdication.is_due(replica.term(), cx.now()) {
            return;
        }
        let mut voters = self.peer_processes(cx);
        voters.retain(|(disk, _)| replica.is_voter(*disk) && replica.keeps_up(*disk));
        let Some((_, successor)) = self.leadership.abdication.choose(&voters, cx.now()) else { return };
        let request = CampaignRequest { term: self.replica.term() };
        let node = cx.handle();
        cx.spawn(async move { _ = node.request(successor.node, request).await });
    }
}

impl Server {
    pub(crate) fn on_campaign_request(&mut self, CampaignRequest { term }: CampaignRequest, cx: &mut Cx) {
        let Some(member) = self.phase.member_mut() else { return };
        let of_leader = member.replica.leader().map(|leader| member.state_of(leader, cx));
        let is_no_better = member.health.state() == State::Slow && of_leader == Some(State::Slow);
        if is_no_better || !member.may_succeed(term, &self.common, cx.now()) {
            return;
        }
        log_line(cx, Level::Info, "campaigning, because the leader is slow, behind or has failed");
        // An election can be lost to the leader's latest entry, unless the leader pauses first. One that asks
        // again is too slow even for that.
        if std::mem::replace(&mut member.leadership.abdication.asked_in, term) != term {
            member.ask_leader_to_yield(oneshot::channel().0, &self.common, cx);
        } else {
            member.replica.on_timeout();
            self.advance(cx);
        }
    }
}
