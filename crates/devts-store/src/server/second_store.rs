//! Decides which of two stores in one cluster works. With both, a lease could have two holders, so the one
//! with the shorter Raft log is *superseded* and refuses all calls.
//!
//! That must outlast the other store, or callers would get wrong data as soon as it is down. So a node keeps
//! its [`Rival`] in its notes, and passes it to its peers with the responses to their progress reports.

use super::Server;
use super::context::Cx;
use crate::raft::members::short;
use crate::raft::timer::ELECTION;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::NodeId;
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const LOG_TARGET: &str = "devts_nodes::store::server::second_store";

/// Another store that is ahead of this node. Of two values, the greater one counts, so the order of the
/// fields matters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Rival {
    /// Whether a leader has confirmed that the whole store is behind. Until then, this node may only be a
    /// lagging follower of the longer store.
    is_final: bool,
    /// The highest applied index that the other store has announced.
    index: u64,
    founders: BTreeSet<DiskId>,
    node: NodeId,
}

impl Server {
    pub(super) fn is_superseded(&self) -> bool {
        self.rival.is_some()
    }

    /// Compares this store with those of the peers, and with the rival that it remembers.
    pub(super) fn compare_stores(&mut self, cx: &Cx) {
        let Some(replica) = &self.replica else { return };
        let furthest = self.members.furthest_of_other_stores(replica.founders());
        let seen = furthest.map(|(index, founders, node)| Rival {
            is_final: false,
            index,
            founders: founders.clone(),
            node,
        });
        // Elections lengthen the Raft log, which would eventually overtake that of an idle or stopped store.
        let can_conclude = replica.is_ready() && self.leads_quorum(cx.now(), ELECTION);
        // Entries that are not applied yet count, or two stores of about the same length could both conclude.
        let last = replica.last().index;
        let founders = replica.founders().clone();
        self.consider_rival(seen, cx);
        if let Some(rival) = &mut self.rival {
            rival.is_final |= can_conclude && (last, &founders) < (rival.index, &rival.founders);
        }
    }

    /// Keeps the greater of this rival and the known one, unless this node has overtaken it.
    pub(super) fn consider_rival(&mut self, rival: Option<Rival>, cx: &Cx) {
        let Some(replica) = &self.replica else { return };
        let is_ahead = |rival: &Rival| {
            rival.is_final || (replica.applied(), replica.founders()) < (rival.index, &rival.founders)
        };
        let was_superseded = self.is_superseded();
        self.rival = self.rival.take().max(rival).filter(is_ahead);
        if !was_superseded {
            self.log_rival(cx);
        }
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
