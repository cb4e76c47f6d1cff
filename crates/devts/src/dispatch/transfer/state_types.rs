//! Detects donors whose state schema differs from ours, so that their snapshots are never decoded
//! incorrectly.

use crate::dispatch::Dispatch;
use crate::shape::{self, KEEP_TYPE};
use devts_proto::Life;
use log::Level;

impl Dispatch {
    /// Compares the schema of a peer's state with the type that this node restores.
    pub(in crate::dispatch) async fn learn_shape(&mut self, of: Life, shape: &str) {
        self.transfer.candidates.clear_mismatch(of);
        let Some(taken) = &self.hooks.taken else { return };
        let Some(what) = shape::state_misread(shape, taken) else {
            return self.note_renamed(shape);
        };
        let node = of.node;
        let why = format!(
            "the state of node {node} is `{shape}`, and this node restores `{taken}` ({what}): {KEEP_TYPE}"
        );
        self.transfer.candidates.set_mismatch(of, why);
        if self.transfer.search.is_some() {
            self.advance().await;
        }
    }

    /// Logs a warning if a field or variant of the state appears to have been renamed.
    pub(in crate::dispatch) fn note_renamed(&self, shape: &str) {
        if let Some(text) = self.hooks.taken.as_ref().and_then(|taken| shape::state_renamed(shape, taken)) {
            self.core.log_problem(Level::Warn, "devts::node", &text, &text);
        }
    }
}
