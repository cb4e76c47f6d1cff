//! Detects donors whose state schema differs from ours, so that their snapshots are never decoded
//! incorrectly.

use crate::dispatch::Dispatch;
use devts_proto::Life;
use log::Level;

impl Dispatch {
    /// Compares the schema of a peer's state with the type that this node restores.
    pub(in crate::dispatch) async fn learn_state_schema(&mut self, peer: Life, schema: &str) {
        self.transfer.candidates.clear_mismatch(peer);
        match self.hooks.versions.mismatch(schema) {
            Some(why) => self.exclude_donor(peer, format!("the state of node {} {why}", peer.node)).await,
            None => self.warn_if_renamed(self.hooks.versions.renamed(schema).as_deref()),
        }
    }

    /// Stops asking a peer whose state this binary cannot read.
    pub(super) async fn exclude_donor(&mut self, peer: Life, why: String) {
        self.transfer.candidates.set_mismatch(peer, why);
        if self.transfer.search.is_some() {
            self.advance().await;
        }
    }

    /// Logs the description of a field or variant of the state that appears to have been renamed.
    pub(in crate::dispatch) fn warn_if_renamed(&self, description: Option<&str>) {
        if let Some(text) = description {
            self.core.log_problem(Level::Warn, "devts::node", text, text);
        }
    }
}
