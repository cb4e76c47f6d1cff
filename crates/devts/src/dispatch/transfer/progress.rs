//! Tracks the progress of an incoming snapshot and times out unresponsive donors.

use super::search::Search;
use crate::diagnostics::awaited::Arriving;
use crate::dispatch::Dispatch;
use crate::event_set::Gap;
use crate::queues::mailbox::Item;
use devts_proto::{Life, NodeId};
use log::Level;
use std::time::Duration;

/// The minimum interval between progress log lines.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Progress is logged only for snapshots of at least this size.
const LOGGED: usize = 1 << 20;

impl Dispatch {
    /// Starts the timeout for a snapshot request. The timeout restarts whenever a part of the snapshot
    /// arrives.
    pub(super) fn await_state(&mut self, request_id: u64, donor: NodeId, timeout: Duration) {
        self.core.awaited.begin(donor, self.core.runtime.now());
        self.push_after(timeout, Item::SnapshotTimeout { request_id });
    }

    pub(in crate::dispatch) fn on_snapshot_progress(
        &mut self,
        from: NodeId,
        request_id: u64,
        (received, len): (usize, usize),
    ) {
        let accepts = |search: &Search| !search.is_in_background() && search.is_pending(request_id, from);
        if !self.transfer.search.as_ref().is_some_and(accepts) {
            return;
        }
        let arriving = Arriving { from, received, len };
        let now = self.core.runtime.now();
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
            1 => {
                (Level::Info, format!("restored a snapshot that contains the earlier events of node {node}"))
            }
            _ => (
                Level::Warn,
                format!(
                    "restored a snapshot because no member retains events {first} to {last} of node {node} \
                     any more: if this repeats, look for slow turns"
                ),
            ),
        };
        self.core.log_problem(level, "devts::node", "restored", text);
    }

    /// Handles the timer of a snapshot request.
    ///
    /// After `donor_timeout` without progress, the next donor is tried. A late response is still accepted
    /// until nothing has arrived for `join_timeout`. If a running node is waiting only for donors that are
    /// not ready, it gives up on the transfer instead.
    pub(in crate::dispatch) async fn on_snapshot_timeout(&mut self, request_id: u64) {
        let Some(search) = &self.transfer.search else { return };
        let Some((donor, timed_out)) = search.requests.get(&request_id).copied() else { return };
        let timeout = if timed_out { self.core.config.join_timeout } else { self.request_timeout(search) };
        let left = self.core.awaited.since().saturating_add(timeout).saturating_sub(self.core.runtime.now());
        if !left.is_zero() {
            return self.push_after(left, Item::SnapshotTimeout { request_id });
        }
        if self.uses_short_timeout(search) {
            self.give_up_transfer().await; // releases the held turns
            return;
        }
        let Some(search) = &mut self.transfer.search else { return };
        if timed_out {
            search.end(request_id);
            return self.advance().await;
        }
        search.requests.insert(request_id, (donor, true));
        let text =
            format!("the snapshot from node {donor} made no progress for {timeout:?}: trying another node");
        self.core.log_problem(Level::Warn, "devts::node", &text, &text);
        self.push_after(self.core.config.join_timeout, Item::SnapshotTimeout { request_id });
        self.advance().await;
    }
}
