//! Replaces a running node's replica with a backup that another node uploads.
//!
//! The node receives the backup into its directory, checks it, sets its journal aside, and reopens as a new
//! disk. From there on it is an ordinary first start with a backup. The backup is durable before the journal
//! is set aside, so after a crash at any point the disk has either its replica or the backup.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use super::survey::Survey;
use super::upload::OpenUpload;
use crate::raft::message::Hello;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::backup::{self, MAX_DISK_ID};
use crate::storage::discard::discard;
use crate::storage::incoming::IncomingBackup;
use crate::storage::journal::JournalState;
use crate::storage::lost_store;
use crate::storage::record::{DiskId, Position};
use crate::support::logging::log_line;
use crate::support::sync::lock;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Error, Event};
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::restore::replace";

/// Replaces the replica with the uploaded backup. The response follows once the backup is durable.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.replace", codec = "cbor", reply = (), background)]
pub struct Replace {
    /// The disk that the sender has surveyed.
    pub disk: DiskId,
    pub condition: Condition,
    /// The founders of each store that is being replaced while it still has a quorum. The node must not join
    /// these again. A store that has lost its quorum is not listed: should it return, it has the better data.
    pub abandoned: BTreeSet<BTreeSet<DiskId>>,
}

/// What must still hold when the replica is closed, because the store may have run since the survey.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Condition {
    Always,
    NoData,
    /// The Raft log still ends here, which also means that no leader has been elected.
    EndsAt(Position),
}

impl Condition {
    fn holds(self, survey: &Survey) -> bool {
        match self {
            Condition::Always => true,
            Condition::NoData => !survey.has_data,
            Condition::EndsAt(last) => survey.last == last && !survey.leads,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Replacement {
    pub(super) upload: Option<OpenUpload>,
    /// Whether an upload is being decoded, before the replica is closed.
    pub(super) is_checking: bool,
    /// The bytes that the store had processed when the last such check started.
    pub(super) earlier_activity: u64,
    /// During a recovery, the founders of the store that this node has left.
    pub(in crate::server) lost: Option<BTreeSet<DiskId>>,
    /// See [`Replace::abandoned`].
    abandoned: BTreeSet<BTreeSet<DiskId>>,
    /// Whether the directory holds an uploaded backup.
    pub(in crate::server) has_received: bool,
    /// Whether the journal is closed for a replacement, rather than after a disk error.
    pub(in crate::server) is_in_progress: bool,
}

impl Replacement {
    /// Returns whether this node, which has no replica, must stay out of the store with these founders.
    ///
    /// The other nodes of an abandoned store are about to be replaced too. During a recovery, this node may
    /// have the only copy of the data, which must not yield to an empty store that has started meanwhile.
    fn avoids(&self, founders: &BTreeSet<DiskId>) -> bool {
        let is_restored = founders.first().is_some_and(|founder| *founder <= MAX_DISK_ID);
        let is_unrelated = !is_restored && self.lost.as_ref().is_some_and(|lost| lost != founders);
        self.abandoned.contains(founders) || self.has_received && is_unrelated
    }

    /// Returns whether this node has given up a store that still had a quorum.
    pub(in crate::server) fn has_abandoned_store(&self) -> bool {
        self.abandoned.iter().any(|founders| !founders.is_empty())
    }
}

impl Server {
    pub(crate) fn on_replace(&mut self, replace: Replace, reply: Reply<()>, cx: &mut Cx) {
        let file = match self.take_upload(None, cx) {
            Ok(file) => file,
            Err(error) => return reply.fail(error),
        };
        self.check_upload(file, cx, move |server, cx, checked| {
            let survey = server.survey(cx);
            match checked {
                Err(error) => reply.fail(error),
                Ok(file) if survey.disk != Some(replace.disk) || !replace.condition.holds(&survey) => {
                    discard(cx, file);
                    reply.fail(Error::msg("the store has changed in the meantime; check it, and retry"));
                }
                Ok(file) => {
                    server.replacement.abandoned = replace.abandoned;
                    // In a repeated recovery, this node has left the lost store already.
                    let earlier = server.replacement.lost.clone().filter(|_| survey.founders.is_empty());
                    let is_recovery = matches!(replace.condition, Condition::EndsAt(_));
                    let lost = is_recovery.then(|| earlier.unwrap_or(survey.founders));
                    server.replace_with(file, lost, reply, cx);
                }
            }
        });
    }

    fn replace_with(
        &mut self,
        file: IncomingBackup,
        lost: Option<BTreeSet<DiskId>>,
        reply: Reply<()>,
        cx: &mut Cx,
    ) {
        let Some(journal) = self.journal.get().cloned() else { return };
        let text = match self.machine_type.is_on_disk() {
            true => {
                "replacing this node's replica with a backup. The files of its state machine will be overwritten"
            }
            false => "replacing this node's replica with a backup. Its files are kept as `replaced-*`",
        };
        log_line(cx, Level::Warn, LOG_TARGET, text);
        self.close(cx);
        self.replacement.is_in_progress = true;
        // Leases and commands in progress refer to the old Raft log, and mean nothing in the new one.
        let held = self.ownerships.iter().filter(|ownership| !ownership.has_ended());
        held.for_each(|ownership| ownership.give_up());
        self.machine.callers().tick(Position::default(), Duration::MAX);
        let stored = unblock_disk(cx, move || {
            file.keep(lost.as_ref())?;
            lock(&journal).set_aside()
        });
        cx.then(stored, |server, cx, stored| {
            server.reopen_after(Duration::ZERO, cx);
            match stored {
                Ok(()) => reply.send(()),
                Err(error) => reply.fail(Error::msg(format!("cannot store the backup: {error}"))),
            }
        });
    }

    /// Handles a peer's `Hello` on a node that may be in the middle of a replacement.
    pub(crate) fn receive_hello(&mut self, mut hello: Hello, cx: &mut Cx) {
        if self.replica.is_none() && self.replacement.avoids(&hello.founders) {
            hello.serving_index = None;
        }
        if self.replacement.has_received && self.backup.is_some() && hello.serving_index.is_some() {
            // Every replaced node has the backup, and only the founder uses it. That needs no warning,
            // because the uploader checks the outcome.
            discard(cx, self.backup.take());
        }
        self.on_hello(hello, cx);
        self.review_progress(cx);
    }

    /// Drops an upload that was not completed, and an uploaded backup once the node has its data from a
    /// store.
    pub(in crate::server) fn review_replacement(&mut self, cx: &Cx) {
        self.expire_upload(cx);
        // The journal is idle once the snapshot that made this node current is durable.
        let is_idle = matches!(self.journal, JournalState::Idle(_));
        let is_current = || self.is_serving() && self.replica.as_ref().is_some_and(Replica::is_current);
        if self.replacement.has_received && is_idle && is_current() {
            self.replacement.has_received = false;
            self.backup_index = None;
            let disk = self.disk.clone();
            // After a failure, the next start finds the file and retries.
            cx.spawn(unblock_disk(cx, move || {
                lost_store::remove(&*disk);
                _ = disk.remove(backup::RECEIVED);
            }));
        }
    }
}
