//! Finds a second store in the cluster. [`Rival`] decides which of the two is superseded.
//!
//! The decision must outlast the other store, or callers would get wrong data as soon as that store is down.
//! So a node keeps its rival in its notes, and passes it to its peers with the responses to their progress
//! reports.

use super::common::Common;
use super::context::Cx;
use super::known::Known;
use super::member::Member;
use crate::raft::members::short;
use crate::raft::timer::ELECTION;
use crate::rules::rival::Rival;
use crate::support::logging::log_line;
use log::Level;

const LOG_TARGET: &str = "devts_nodes::store::server::second_store";

impl Member {
    /// Compares this store with those of the peers, and with the rival that it remembers.
    pub(super) fn compare_stores(&mut self, common: &Common, cx: &Cx) {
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

    pub(super) fn consider_rival(&mut self, reported: Option<Rival>, cx: &Cx) {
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
    pub(super) fn is_superseded(&self) -> bool {
        self.rival.is_some()
    }

    pub(super) fn log_rival(&self, cx: &Cx) {
        let Some(rival) = &self.rival else { return };
        let text = format!(
            "node {} belongs to a second store with a longer log, as it does after a restore or a recovery, so \
             this store refuses all calls, even while that node is down. To keep that node's store, restart \
             this instance without its store's directory. To keep this one, stop the instances of that store, \
             run `devts backup --stale`, start them without that directory, and run `devts restore --replace`",
            short(rival.node)
        );
        log_line(cx, Level::Error, LOG_TARGET, text);
    }
}
