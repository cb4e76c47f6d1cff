//! The leader adjusts the voters to the nodes that are running. [`Reconfiguration`] decides how.

use crate::raft::voters::Reconfiguration;
use crate::server::context::Cx;
use crate::server::member::Member;

impl Member {
    pub(in crate::server) fn change_voters(&mut self, cx: &Cx) {
        if !self.replica.is_leader() {
            self.leadership.reconfiguration = Reconfiguration::default();
            return;
        }
        if self.leadership.is_yielding() {
            return; // the successor has to catch up with a log that stands still
        }
        let present = self.present();
        let handover = self.handover(cx).filter(|handover| handover.is_settled);
        self.leadership.reconfiguration.unwell = self.unwell_peers(cx);
        self.leadership.reconfiguration.rebalance(
            &mut self.replica,
            &self.known.members,
            &present,
            handover,
            cx,
        );
    }
}
