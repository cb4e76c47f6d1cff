//! Finds a second store in the cluster. [`Rival`] decides which of the two is superseded.
//!
//! The decision must outlast the other store, or callers would get wrong data as soon as that store is down.
//! So a node keeps its rival in its notes, and passes it to its peers with the responses to their progress
//! reports. Only an operator can revoke the decision, with [`Reinstate`].

use super::known::Known;
use crate::raft::members::short;
use crate::raft::timer::ELECTION;
use crate::rules::rival::Rival;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::support::logging::log_line;
use devts::Event;
use log::Level;
use serde::{Deserialize, Serialize};

/// Puts a superseded store back into service.
///
/// A node that is down meanwhile returns with its rival, and would supersede the store again. So the nodes
/// count the reinstatements, and a rival is void if a lower count comes with it.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.reinstate", codec = "cbor", reply = (), background)]
pub struct Reinstate {
    /// The new count, which exceeds that of every running node.
    pub reinstatements: u32,
}

impl Server {
    pub(crate) fn on_reinstate(&mut self, Reinstate { reinstatements }: Reinstate, cx: &Cx) {
        self.phase.known_mut().count_reinstatements(reinstatements, cx);
    }
}

impl Member {
    /// Takes the rival that a peer has reported, with its count of reinstatements.
    pub(in crate::server) fn on_rival_of_peer(&mut self, rival: Option<Rival>, reinstatements: u32, cx: &Cx) {
        self.known.count_reinstatements(reinstatements, cx);
        self.consider_rival(rival.filter(|_| reinstatements == self.known.reinstatements), cx);
    }

    /// Compares this store with those of the peers, and with the rival that it remembers.
    pub(in crate::server) fn compare_stores(&mut self, common: &Common, cx: &Cx) {
        let furthest = self.known.members.furthest_of_other_stores(self.replica.founders());
        let announced =
            furthest.map(|(index, founders, node)| Rival::announced(index, founders.clone(), node));
        self.consider_rival(announced, cx);
        if self.replica.is_ready()
            && self.leads_quorum(common, cx.now(), ELECTION)
            && let Some(rival) = &mut self.known.rival
        {
            rival.conclude(self.replica.last().index, self.replica.founders());
        }
    }

    fn consider_rival(&mut self, reported: Option<Rival>, cx: &Cx) {
        let was_superseded = self.known.is_superseded();
        self.known.rival = Rival::prevailing(
            self.known.rival.take(),
            reported,
            self.replica.applied(),
            self.replica.founders(),
        );
        if !was_superseded {
            self.known.log_rival(cx);
        }
    }
}

impl Known {
    pub(in crate::server) fn is_superseded(&self) -> bool {
        self.rival.is_some()
    }

    /// Unlike [`is_superseded`](Known::is_superseded), this never holds on a lagging follower of the winner.
    pub(in crate::server) fn has_yielded_for_good(&self) -> bool {
        self.rival.as_ref().is_some_and(|rival| rival.is_final)
    }

    fn count_reinstatements(&mut self, reinstatements: u32, cx: &Cx) {
        if reinstatements > self.reinstatements {
            self.reinstatements = reinstatements;
            if self.rival.take().is_some() {
                log_line(cx, Level::Warn, "an operator has reinstated this store, so it serves again");
            }
        }
    }

    pub(super) fn log_rival(&self, cx: &Cx) {
        let Some(rival) = &self.rival else { return };
        let text = format!(
            "node {} belongs to a second store with a longer log, as it does after a restore or a recovery, so \
             this store refuses all calls, even while that node is down. To keep that node's store, restart \
             this instance without its store's directory. To keep this one, stop the instances of that store, \
             and run `devts store reinstate`",
            short(rival.node)
        );
        log_line(cx, Level::Error, text);
    }
}
