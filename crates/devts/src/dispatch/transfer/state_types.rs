//! Detects donors whose state schema differs from ours, so that their snapshots are never decoded
//! incorrectly.

use crate::dispatch::Dispatch;
use devts_codec::schema::{self, KEEP_TYPE_ADVICE};
use devts_proto::Life;
use log::Level;

impl Dispatch {
    /// Compares the schema of a peer's state with the type that this node restores.
    pub(in crate::dispatch) async fn learn_state_schema(&mut self, peer: Life, schema: &str) {
        self.transfer.candidates.clear_mismatch(peer);
        let Some(expected) = &self.hooks.schema else { return };
        let Some(what) = schema::state_misread(schema, expected) else {
            return self.note_renamed(schema);
        };
        let node = peer.node;
        let why = format!(
            "the state of node {node} is `{schema}`, but this node restores `{expected}` ({what}): \
             {KEEP_TYPE_ADVICE}"
        );
        self.transfer.candidates.set_mismatch(peer, why);
        if self.transfer.search.is_some() {
            self.advance().await;
        }
    }

    /// Logs a warning if a field or variant of the state appears to have been renamed.
    pub(in crate::dispatch) fn note_renamed(&self, schema: &str) {
        if let Some(text) =
            self.hooks.schema.as_ref().and_then(|expected| schema::state_renamed(schema, expected))
        {
            self.core.log_problem(Level::Warn, "devts::node", &text, &text);
        }
    }
}
