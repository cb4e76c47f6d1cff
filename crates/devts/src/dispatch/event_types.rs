//! Registers the event types of this node and its peers, and reports schema conflicts.

use super::Dispatch;
use crate::members::member::{Incompatible, PeerEvent};
use crate::queues::mailbox::Item;
use devts_proto::Life;
use devts_proto::claim::TypeEntry;
use log::Level;

impl Dispatch {
    /// Registers event types of a peer. If the peer had been forgotten as departed, it is tracked again.
    pub(super) fn learn_types(&mut self, origin: Life, first: u16, entries: Vec<TypeEntry>) {
        self.event_set.track(origin);
        self.core.log.iter().for_each(|log| log.types(origin, first, &entries));
        self.event_set.note_if_ignored(&self.core, origin);
        let conflicts = self.targets.learn((origin, first), entries);
        if self.is_replica(origin) {
            self.targets.note_replica(origin);
        }
        self.report_conflicts(conflicts);
    }

    fn report_conflicts(&mut self, mut conflicts: Vec<Incompatible>) {
        conflicts.retain(|conflict| !self.core.origins.is_ignored_namesake(conflict.origin));
        for conflict in conflicts {
            self.core.log_line(Level::Warn, "devts::node", &conflict);
            self.scheduler.requeue(Item::Peer(PeerEvent::Incompatible(conflict)));
        }
    }

    /// Registers event types of this node. Conflicts with processes that are no longer members are not
    /// reported.
    pub(super) fn learn_own_types(&mut self, entries: Vec<TypeEntry>) {
        let mut conflicts = self.targets.learn_own(entries);
        let view = self.core.views.view();
        conflicts.retain(|conflict| {
            view.member(conflict.origin.node).is_some_and(|member| member.life() == conflict.origin)
        });
        self.report_conflicts(conflicts);
    }
}
