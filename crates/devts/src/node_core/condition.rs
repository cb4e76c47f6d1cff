//! What the driver has concluded about this node, for the other tasks to read.

use super::{Core, NotReadyReason};
use crate::sync::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// Only the driver changes it.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// Set while the node hangs, and until it has all its duties again.
    objection: Mutex<Option<NotReadyReason>>,
    is_aside: AtomicBool,
    is_outnumbered: AtomicBool,
    /// Set with `is_outnumbered`, and cleared only once the node has caught up.
    is_cut_off: AtomicBool,
    is_in_minority: AtomicBool,
}

impl Condition {
    pub(crate) fn objection(&self) -> Option<NotReadyReason> {
        lock(&self.objection).clone()
    }

    pub(crate) fn set_objection(&self, objection: Option<NotReadyReason>) {
        *lock(&self.objection) = objection;
    }

    /// Returns whether the node has stepped aside, and may be missing events that were confirmed without it.
    ///
    /// It is set before any peer stops waiting for this node. A reader must check it *before* it reads the
    /// state, because the node could otherwise catch up between the two.
    pub(crate) fn is_aside(&self) -> bool {
        self.is_aside.load(SeqCst)
    }

    pub(crate) fn set_aside(&self, is_aside: bool) {
        self.is_aside.store(is_aside, SeqCst);
    }

    pub(crate) fn set_outnumbered(&self, is_outnumbered: bool) {
        self.is_outnumbered.store(is_outnumbered, SeqCst);
        self.is_cut_off.fetch_or(is_outnumbered, SeqCst);
    }

    /// Makes the node count as cut off until it has caught up.
    pub(crate) fn set_cut_off(&self) {
        self.is_cut_off.store(true, SeqCst);
    }

    /// Returns whether the node is about to stop, because its state could diverge from that of the majority.
    pub(crate) fn is_in_minority(&self) -> bool {
        self.is_in_minority.load(SeqCst)
    }

    pub(crate) fn set_in_minority(&self, is_in_minority: bool) {
        self.is_in_minority.store(is_in_minority, SeqCst);
    }
}

impl Core {
    /// Returns whether the node is known to be missing events, and is receiving them.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.catch_up.is_behind()
            || self.awaited.get().is_some()
            || (self.accepts_snapshots && self.condition.is_aside())
    }

    /// Returns whether the node is outnumbered by unreachable nodes of its kind, or has not caught up since.
    pub(crate) fn is_cut_off(&self) -> bool {
        let Condition { is_cut_off, is_outnumbered, .. } = &self.condition;
        is_cut_off.load(SeqCst) && (is_outnumbered.load(SeqCst) || self.is_catching_up())
    }

    /// Keeps a later round of catching up, after the return of a smaller side, from counting as part of this
    /// one. Only the driver may call it.
    pub(crate) fn review_cut_off(&self) {
        self.condition.is_cut_off.store(self.is_cut_off(), SeqCst);
    }

    /// Returns whether requests should go to a peer, because this node hangs or its disk is full.
    pub(crate) fn is_unwell(&self) -> bool {
        let has_objection = lock(&self.condition.objection).is_some();
        (has_objection && self.joining.settings.enforces_health) || self.is_disk_full()
    }

    /// Returns whether more than half of the other nodes of this kind serve, or `None` beyond a full mesh,
    /// because only linked peers announce that they do not.
    ///
    /// Any node takes its whole instance out of the load balancer, so a peer counts only if all members at
    /// its address are available. Nodes of different kinds could otherwise take out all instances.
    pub(crate) fn do_most_peers_serve(&self) -> Option<bool> {
        let view = self.views.view();
        if view.len() > self.config.engine.full_mesh {
            return None;
        }
        let now = self.runtime.now();
        let others = || view.iter().filter(|member| member.id != self.node && !member.is_guest());
        let unavailable = others().filter(|member| !self.picks.is_available(member, now));
        let out = Vec::from_iter(unavailable.map(|member| member.address));
        let peers = || others().filter(|member| member.kind == self.kind);
        Some(2 * peers().filter(|peer| !out.contains(&peer.address)).count() > peers().count())
    }
}
