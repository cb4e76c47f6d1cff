//! Former public names, which forward to the current ones.

use crate::claim::Claim;
use crate::history::History;
use crate::id::{Life, NodeId};
use crate::member::{ClaimEffect, Members, State};
use crate::time::Instant;

/// The former version of [`ClaimEffect`], returned by [`Members::learn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Learnt {
    /// The claim changed nothing.
    Old,
    /// A new process joined the view.
    Joined,
    /// A new process joined the view and replaced an older process of the same node, which had this claim and
    /// state.
    Replaced(Claim, State),
    /// A member has changed its membership claim.
    Updated {
        /// The address, info or readiness changed, which is visible to users.
        seen: bool,
        /// The incarnation number changed, meaning that the member refuted an accusation.
        answered: bool,
    },
    /// The member left the view.
    Left,
    /// A member that was considered failed turned out to have left.
    HadLeft,
    /// A removed process has refuted its removal, so it is alive and should be dialled.
    Refuted,
    /// The claim is about this node. If `true`, a newer process has this node's id. If `false`, this node
    /// must refute the claim.
    OfMe(bool),
    /// The cluster is full.
    Full,
}

impl Members {
    /// The former version of [`Members::merge`].
    pub fn learn(&mut self, claim: &Claim, now: Instant) -> Learnt {
        match self.merge(claim, now) {
            ClaimEffect::Unchanged => Learnt::Old,
            ClaimEffect::Joined => Learnt::Joined,
            ClaimEffect::Replaced(claim, state) => Learnt::Replaced(claim, state),
            ClaimEffect::Updated { is_visible, refuted } => {
                Learnt::Updated { seen: is_visible, answered: refuted }
            }
            ClaimEffect::Left => Learnt::Left,
            ClaimEffect::LeftWhileDown => Learnt::HadLeft,
            ClaimEffect::RefutedRemoval => Learnt::Refuted,
            ClaimEffect::SelfSuperseded => Learnt::OfMe(true),
            ClaimEffect::SelfMustRefute => Learnt::OfMe(false),
            ClaimEffect::ClusterFull => Learnt::Full,
        }
    }

    /// The former name of [`Members::persistent_nodes`].
    pub fn keepers(&self) -> impl Iterator<Item = NodeId> {
        self.persistent_nodes()
    }

    /// The former name of [`Members::max_former_members`].
    pub fn remembered(&self) -> usize {
        self.max_former_members()
    }

    /// The former name of [`Members::set_boot_number`].
    pub fn reboot(&mut self, boot: u64) {
        self.set_boot_number(boot);
    }
}

impl History {
    /// The former name of [`History::set_local_process`].
    pub fn reboot(&mut self, me: Life) {
        self.set_local_process(me);
    }
}
