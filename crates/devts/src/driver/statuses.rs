//! Receives the statuses of other members, and relays them when the cluster is not a full mesh.

use super::Driver;
use crate::members::status::{Announced, Relay};
use crate::members::views::View;
use devts_proto::Life;
use log::Level;

impl Driver {
    pub(super) fn learn_status(&mut self, sender: Life, key: &str, value: &str) {
        let Some(announced) = Announced::decode(sender, key, value) else {
            let text = format!("ignoring a malformed status from node {}", sender.node);
            return self.core.log_problem(Level::Warn, "devts::membership", "malformed status", text);
        };
        if announced.owner.node == self.core.node {
            return;
        }
        let must_relay = self.must_relay(&self.core.views.view(), announced.owner);
        let is_known = |node: &_| self.engine.known_of(*node).is_some();
        if let Some(relay) = self.core.infos.statuses.learn(announced, must_relay, is_known) {
            self.relay_status(relay);
        }
    }

    /// Adapts the relayed statuses to a new view.
    pub(super) fn update_relayed_statuses(&mut self) {
        let view = self.core.views.view();
        for relay in self.core.infos.statuses.update_relays(|owner| self.must_relay(&view, owner)) {
            self.relay_status(relay);
        }
    }

    fn must_relay(&self, view: &View, owner: Life) -> bool {
        view.len() > self.core.config.engine.full_mesh
            && view.member(owner.node).is_some_and(|member| member.life() == owner)
    }

    fn relay_status(&mut self, (key, value): Relay) {
        match value {
            Some(value) => self.engine.relay_shape(&key, &value),
            None => self.engine.remove_shape(&key),
        }
        // After a view change, the engine's outputs have already been polled in this iteration.
        self.core.driver.wake();
    }
}
