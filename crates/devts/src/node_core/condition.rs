//! What the driver's watchdog has concluded about this node, for the other tasks to read.

use super::{Core, NotReadyReason};
use crate::members::member::Member;
use crate::sync::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// Only the watchdog changes it.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// Set while the node hangs, and until it has all its duties again.
    objection: Mutex<Option<NotReadyReason>>,
    is_aside: AtomicBool,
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
}

impl Core {
    /// Returns whether requests should go to a peer, because this node hangs or its disk is full.
    pub(crate) fn is_unwell(&self) -> bool {
        let has_objection = lock(&self.condition.objection).is_some();
        (has_objection && self.joining.settings.enforces_health) || self.is_disk_full()
    }

    /// Returns whether more than half of the other nodes of this kind serve, or `None` beyond a full mesh,
    /// because only linked peers announce that they do not.
    pub(crate) fn do_most_peers_serve(&self) -> Option<bool> {
        let view = self.views.view();
        let now = self.runtime.now();
        let is_peer = |member: &&Member| member.kind == self.kind && member.id != self.node;
        let peers = || view.iter().filter(is_peer);
        let serving = peers().filter(|peer| self.picks.is_available(peer, now));
        (view.len() <= self.config.engine.full_mesh).then(|| 2 * serving.count() > peers().count())
    }
}
