//! Reports on a disk machine: its gauges, its readiness, and the progress of long work.

use super::Worker;
use crate::disk_machine::transfer::Transfer;
use crate::raft::replica::Replica;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::support::logging::{log_line, warn_throttled};
use devts::__private::health::HANGS_AFTER;
use log::Level;
use std::sync::Arc;
use std::time::Duration;

/// The interval between two log lines about a transfer.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl Worker {
    pub(super) fn log_progress(&mut self, member: Option<&Member>, cx: &Cx) {
        if cx.now() < self.next_progress_line {
            return;
        }
        self.next_progress_line = cx.now() + PROGRESS_INTERVAL;
        let lag = member.map_or(Duration::ZERO, |member| self.lag(member, cx.now()));
        if let Some(transfer) = self.transfer.upgrade() {
            log_line(cx, Level::Info, transfer);
        } else if lag >= HANGS_AFTER && self.problem(member.map(|member| &member.replica)).is_none() {
            let text = format!(
                "the state machine is {lag:.0?} behind the Raft log, so calls on this node fail. Look for a slow \
                 disk, or a slow command after index {}",
                self.files.applied.index
            );
            warn_throttled(cx, "slow machine", text);
        }
    }

    /// Reports on a transfer for as long as the result exists.
    pub(super) fn begin_transfer(&mut self, cx: &Cx) -> Arc<Transfer> {
        let transfer = Arc::default();
        self.transfer = Arc::downgrade(&transfer);
        self.next_progress_line = cx.now() + PROGRESS_INTERVAL;
        transfer
    }

    pub(in crate::server) fn transfer(&self) -> Option<Arc<Transfer>> {
        self.transfer.upgrade()
    }

    /// Returns why this node's disk machine cannot serve, although those of other nodes may.
    pub(in crate::server) fn problem(&self, replica: Option<&Replica>) -> Option<String> {
        if let Some(transfer) = self.transfer.upgrade() {
            Some(format!("the store is {transfer}"))
        } else if self.is_disk_full() {
            Some("the disk of the store's state machine is full".into())
        } else {
            let text = match self.files.is_trial() {
                true => "a restore has replaced the files of the store's state machine, and has not finished",
                false => "the files of the store's state machine are missing or outdated",
            };
            replica.is_some_and(|replica| self.needs_repair(replica)).then(|| text.into())
        }
    }

    pub(in crate::server) fn publish_gauges(&self, cx: &Cx) {
        let text = "index of the last command that the disk machine has applied";
        cx.set_gauge("devts_disk_machine_applied", text, self.files.applied.index);
        let text = "size of the committed commands that wait for the disk machine";
        cx.set_gauge("devts_disk_machine_backlog_bytes", text, self.backlog.bytes() as u64);
        let text = "how long the oldest committed command has been waiting for the disk machine";
        cx.set_gauge("devts_disk_machine_lag_seconds", text, self.backlog.lag(cx.now()).as_secs());
        let text = "bytes received plus bytes installed of the snapshot in progress";
        let bytes = self.transfer().map_or(0, |transfer| transfer.received_and_installed());
        cx.set_gauge("devts_disk_machine_transfer_bytes", text, bytes);
    }
}
