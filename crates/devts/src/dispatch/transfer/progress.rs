//! The progress of a snapshot that this node receives, and the timeout of its donor.

use super::search::Search;
use crate::contents::Gap;
use crate::diagnostics::awaited::Arriving;
use crate::dispatch::Dispatch;
use crate::queues::mailbox::Item;
use devts_proto::{Life, NodeId};
use log::Level;
use std::time::Duration;

/// The least time between two log lines.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Smaller snapshots arrive too soon to be worth a line.
const LOGGED: usize = 1 << 20;

impl Dispatch {
    /// Starts the donor's timeout. It has this time to begin, and the same time after each part.
    pub(super) fn await_state(&mut self, ask: u64, donor: NodeId, patience: Duration) {
        self.core.awaited.begin(donor, self.core.runtime.now());
        self.push_after(patience, Item::StateLate { ask });
    }

    pub(in crate::dispatch) fn state_arriving(
        &mut self,
        from: NodeId,
        ask: u64,
        (received, len): (usize, usize),
    ) {
        let accepts = |search: &Search| !search.is_in_background() && search.has_asked(ask, from);
        if !self.transfer.search.as_ref().is_some_and(accepts) {
            return;
        }
        let (arriving, now) = (Arriving { from, received, len }, self.core.runtime.now());
        self.core.awaited.progress(arriving, now);
        if received < len && len >= LOGGED && now >= self.transfer.next_progress_log {
            self.transfer.next_progress_log = now + LOG_EVERY;
            self.core.log_line(Level::Info, "devts::node", format_args!("received {arriving}"));
        }
    }

    /// A snapshot has replaced missed events. A node that is too slow takes one after the other.
    pub(super) fn log_restored(&mut self, gap: Gap) {
        let Gap { origin: Life { node, .. }, first, last } = gap;
        // A node that founded a cluster alone lacks all earlier events of the cluster that it merges with.
        let (level, text) = match first {
            1 => (Level::Info, format!("restored a snapshot, which holds the earlier events of node {node}")),
            _ => (
                Level::Warn,
                format!(
                    "restored a snapshot, since no history holds events {first} to {last} of node {node} any more: if this repeats, look for slow turns"
                ),
            ),
        };
        self.core.log_problem(level, "devts::node", "restored", text);
    }

    /// Requests a snapshot from another donor if this one is silent for `donor_timeout`. A late answer still counts, until
    /// nothing has arrived for `join_timeout`. If turns need not wait for it, the search ends.
    pub(in crate::dispatch) async fn state_late(&mut self, ask: u64) {
        let Some(search) = &self.transfer.search else { return };
        let Some((donor, is_silent)) = search.requests.get(&ask).copied() else { return };
        let timeout = if is_silent { self.core.config.join_timeout } else { self.patience(search) };
        let left = self.core.awaited.since().saturating_add(timeout).saturating_sub(self.core.runtime.now());
        if !left.is_zero() {
            return self.push_after(left, Item::StateLate { ask });
        }
        if self.waits_briefly(search) {
            self.give_up_transfer().await; // turns go on
            return;
        }
        let Some(search) = &mut self.transfer.search else { return };
        if is_silent {
            search.end(ask);
            return self.advance().await;
        }
        search.requests.insert(ask, (donor, true));
        let text =
            format!("node {donor} has sent nothing of its snapshot for {timeout:?}: asking another node");
        self.core.log_problem(Level::Warn, "devts::node", &text, &text);
        self.push_after(self.core.config.join_timeout, Item::StateLate { ask });
        self.advance().await;
    }
}
