//! Replaces a running node's replica with a backup that another node uploads.
//!
//! The node receives the backup into its directory and checks it. [`Server::restore`] then reopens the
//! directory as a new disk, and from there on it is an ordinary first start with a backup.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use super::survey::Survey;
use super::upload::OpenUpload;
use crate::rules::founding::recovery_yields_to;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::discard::discard;
use crate::storage::incoming::IncomingBackup;
use crate::storage::record::{DiskId, Position};
use crate::storage::{backup, lost_store};
use crate::support::busy::Busy;
use crate::support::logging::log_line;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Error, Event};
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How often a restore checks whether the backup of the previous one has been removed.
const REMOVAL_POLL: Duration = Duration::from_millis(50);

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
    pub fn holds(self, survey: &Survey) -> bool {
        match self {
            Condition::Always => true,
            Condition::NoData => !survey.has_data,
            Condition::EndsAt(last) => survey.last == last && !survey.leads,
        }
    }
}

/// A backup file that a node found when it last opened its directory, and may still need.
#[derive(Debug)]
pub(in crate::server) struct FoundBackup {
    pub(in crate::server) source: Source,
    /// The index of its last entry, if that can be read.
    pub(in crate::server) index: Option<u64>,
}

/// How a backup has got into the directory.
#[derive(Debug)]
pub(in crate::server) enum Source {
    /// An operator has copied it there.
    Copy,
    /// A restore has uploaded it.
    Restore,
    /// A recovery has uploaded it, from the store with these founders.
    Recovery(BTreeSet<DiskId>),
}

/// The state of the restores on this node, each of which spans several phases.
#[derive(Debug, Default)]
pub(in crate::server) struct Replacement {
    pub(super) upload: Option<OpenUpload>,
    /// Whether an upload is being decoded or tried, before the replica is closed.
    pub(super) is_checking: bool,
    /// The bytes that the store had processed when the last such check started.
    pub(super) earlier_activity: u64,
    /// See [`Replace::abandoned`].
    abandoned: BTreeSet<BTreeSet<DiskId>>,
    pub(in crate::server) found: Option<FoundBackup>,
    /// Set while an uploaded backup is being removed. The next one gets the same name, so it has to wait.
    removing: Busy,
    /// Since when a restore has been [midway](super::interruption).
    pub(super) midway_since: Option<Duration>,
}

impl Replacement {
    /// Returns whether the directory holds an uploaded backup.
    pub(in crate::server) fn has_received(&self) -> bool {
        self.found.as_ref().is_some_and(|found| !matches!(found.source, Source::Copy))
    }

    /// During a recovery, returns the founders of the store that this node has left.
    fn lost_store(&self) -> Option<&BTreeSet<DiskId>> {
        match &self.found.as_ref()?.source {
            Source::Recovery(founders) => Some(founders),
            Source::Copy | Source::Restore => None,
        }
    }

    /// Returns whether this node, whose disk is blank, must stay out of the store with these founders. The
    /// other nodes of an abandoned store are about to be replaced too.
    pub(in crate::server) fn avoids(&self, founders: &BTreeSet<DiskId>) -> bool {
        self.abandoned.contains(founders)
            || self.lost_store().is_some_and(|lost| !recovery_yields_to(founders, lost))
    }

    /// Returns whether a restore is about to replace this node's disk. A store that was founded with that
    /// disk as a voter would lose its vote at once, and might never have a quorum.
    pub(in crate::server) fn is_pending(&self) -> bool {
        self.upload.is_some() || self.is_checking
    }

    pub(in crate::server) fn is_checking(&self) -> bool {
        self.is_checking
    }
}

impl Server {
    pub(crate) fn on_replace(&mut self, replace: Replace, reply: Reply<()>, cx: &Cx) {
        let file = match self.common.replacement.take_upload(cx.from(), None) {
            Ok(file) => file,
            Err(error) => return reply.fail(error),
        };
        self.common.check_upload(file, None, cx, move |server, cx, checked| match checked {
            Ok(file) => server.replace_if_unchanged(replace, file, reply, cx),
            Err(error) => reply.fail(error),
        });
    }

    fn replace_if_unchanged(
        &mut self,
        replace: Replace,
        file: IncomingBackup,
        reply: Reply<()>,
        cx: &mut Cx,
    ) {
        if self.common.replacement.removing.is_set() {
            return cx.then(cx.sleep(REMOVAL_POLL), |server, cx, ()| {
                server.replace_if_unchanged(replace, file, reply, cx);
            });
        }
        let survey = self.survey(cx);
        if survey.disk != Some(replace.disk) || !replace.condition.holds(&survey) {
            discard(cx, file);
            return reply.fail(Error::msg("the store has changed in the meantime; check it, and retry"));
        }
        let replacement = &mut self.common.replacement;
        replacement.abandoned = replace.abandoned;
        // In a repeated recovery, this node has left the lost store already.
        let earlier = replacement.lost_store().filter(|_| survey.founders.is_empty()).cloned();
        let is_recovery = matches!(replace.condition, Condition::EndsAt(_));
        let lost = is_recovery.then(|| earlier.unwrap_or(survey.founders));
        let text =
            format!("replacing this node's replica with a backup. {}", self.common.host.effect_of_restore());
        log_line(cx, Level::Warn, text);
        self.restore(file, lost, reply, cx);
    }

    /// Drops an upload that was not completed, and an uploaded backup once the node has its data from a
    /// store.
    pub(in crate::server) fn review_replacement(&mut self, cx: &Cx) {
        let replacement = &mut self.common.replacement;
        replacement.expire_upload(cx);
        // The journal is idle once the snapshot that made this node current is durable.
        let has_data = |member: &Member| {
            member.persistence.is_idle() && member.accepts_calls() && member.replica.is_current()
        };
        if replacement.has_received()
            && !replacement.removing.is_set()
            && self.phase.member().is_some_and(has_data)
        {
            replacement.found = None;
            let removing = replacement.removing.set();
            let disk = self.common.directory.disk.clone();
            // After a failure, the next start finds the file and retries.
            cx.spawn(unblock_disk(cx, move || {
                _ = lost_store::set(&*disk, None);
                _ = disk.remove(backup::RECEIVED);
                drop(removing);
            }));
        }
    }
}
