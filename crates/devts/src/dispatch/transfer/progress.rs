//! Tracks the progress of an incoming snapshot and times out unresponsive donors.

use super::search::Search;
use crate::contents::Gap;
use crate::diagnostics::awaited::Arriving;
use crate::dispatch::Dispatch;
use crate::queues::mailbox::Item;
use devts_proto::{Life, NodeId};
use log::Level;
use std::time::Duration;

/// The minimum interval between progress log lines.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Progress is logged only for snapshots of at least this size.
const LOGGED: usize = 1 << 20;

impl Dispatch {
    /// Starts the timeout for a request. It restarts whenever a part of the snapshot arrives.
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

    /// Logs that a snapshot was restored in place of missed events. If this repeats, the node is too slow to
    /// keep up.
    pub(super) fn log_restored(&mut self, gap: Gap) {
        let Gap { origin: Life { node, .. }, first, last } = gap;
        // A gap from event 1 is normal: a node that started alone is missing all earlier events of the
        // cluster that it merges with.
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

    /// Handles the timer of a snapshot request.
    ///
    /// After `donor_timeout` without progress, the next donor is tried. A late response is still accepted
    /// until nothing has arrived for `join_timeout`. If none of the donors is ready, the search is abandoned
    /// instead.
    pub(in crate::dispatch) async fn state_late(&mut self, ask: u64) {
        let Some(search) = &self.transfer.search else { return };
        let Some((donor, is_silent)) = search.requests.get(&ask).copied() else { return };
        let timeout = if is_silent { self.core.config.join_timeout } else { self.patience(search) };
        let left = self.core.awaited.since().saturating_add(timeout).saturating_sub(self.core.runtime.now());
        if !left.is_zero() {
            return self.push_after(left, Item::StateLate { ask });
        }
        if self.waits_briefly(search) {
            self.give_up_transfer().await; // releases the held turns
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
