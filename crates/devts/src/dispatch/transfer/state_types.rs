//! Donors whose state type differs from the one that this node restores. Their snapshots would be misread.

use super::Dispatch;
use crate::shape::{self, KEEP_TYPE};
use crate::types::views::View;
use devts_proto::Life;
use log::Level;

/// The limit of recorded lives: twice the size of a cluster. Above it, those out of the view are removed.
const MAX_MISMATCHES: usize = 4096;

impl Dispatch {
    /// Compares the shape of a peer's state with the type that this node restores.
    pub(super) async fn learn_shape(&mut self, of: Life, shape: &str) {
        self.state_mismatches.remove(&of);
        let Some(taken) = &self.hooks.taken else { return };
        let Some(what) = shape::state_misread(shape, taken) else {
            return self.note_renamed(shape);
        };
        if self.state_mismatches.len() >= MAX_MISMATCHES {
            let view = self.core.views.view();
            self.state_mismatches.retain(|life, _| view.member(life.node).is_some());
        }
        let node = of.node;
        let why = format!(
            "the state of node {node} is `{shape}`, and this node restores `{taken}` ({what}): {KEEP_TYPE}"
        );
        self.state_mismatches.insert(of, why);
        if self.transfer.is_some() {
            self.advance().await;
        }
    }

    /// Logs a part of a state that this node knows under another name.
    pub(super) fn note_renamed(&self, shape: &str) {
        if let Some(text) = self.hooks.taken.as_ref().and_then(|taken| shape::state_renamed(shape, taken)) {
            self.core.log_problem(Level::Warn, "devts::node", &text, &text);
        }
    }

    /// Removes donors with another state type. Returns the mismatch if one of them is ready.
    pub(super) fn remove_mismatched(&self, view: &View, donors: &mut Vec<Life>) -> Option<String> {
        let mut found = None;
        donors.retain(|donor| {
            let Some(why) = self.state_mismatches.get(donor) else { return true };
            self.core.log_problem(log::Level::Warn, "devts::node", why, why);
            if view.member(donor.node).is_some_and(|member| member.ready) {
                found = Some(why.clone());
            }
            false
        });
        found
    }
}
