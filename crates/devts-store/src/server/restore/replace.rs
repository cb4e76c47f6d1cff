//! Replaces a running node's replica with a backup that another node uploads.
//!
//! The node checks the backup, writes it to its directory, sets its journal aside, and reopens as a new disk.
//! From there on it is an ordinary first start with a backup. The backup is durable before the journal is set
//! aside, so after a crash at any point the disk has either its replica or the backup.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use super::survey::Survey;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::raft::message::Hello;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::archive::Archive;
use crate::storage::backup::{self, IDLE_TIMEOUT};
use crate::storage::discard::discard;
use crate::storage::journal::JournalState;
use crate::storage::record::{DiskId, Position};
use crate::support::logging::log_line;
use crate::support::sync::lock;
use bytes::Bytes;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Error, Event, NodeId};
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::restore::replace";

/// An upload may exceed twice the limit of the state machine by this much, which covers the map.
const UPLOAD_MARGIN: usize = 64 << 20;

/// A piece of a backup file. The piece at offset 0 starts a new upload.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.upload", codec = "cbor", reply = (), background)]
pub struct Upload {
    pub offset: usize,
    pub bytes: Bytes,
}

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
    /// The uploader, its pieces so far, and when they are dropped. A node keeps only one upload.
    upload: Option<(NodeId, Vec<u8>, Duration)>,
    /// See [`Replace::abandoned`].
    abandoned: BTreeSet<BTreeSet<DiskId>>,
    /// Whether the directory holds an uploaded backup.
    pub(in crate::server) has_received: bool,
    /// Whether the journal is closed for a replacement, rather than after a disk error.
    pub(in crate::server) is_in_progress: bool,
}

impl Replacement {
    /// Returns whether this node has given up a store that still had a quorum.
    pub(in crate::server) fn has_abandoned_store(&self) -> bool {
        self.abandoned.iter().any(|founders| !founders.is_empty())
    }
}

impl Server {
    pub(crate) fn on_upload(&mut self, Upload { offset, bytes }: Upload, cx: &Cx) -> devts::Result {
        let mut file = if offset == 0 { Vec::new() } else { self.take_upload(cx)? };
        if file.len() != offset {
            return Err(Error::msg("a piece of the backup is missing; retry"));
        }
        if offset + bytes.len() > self.machine_type.max_bytes.saturating_mul(2).saturating_add(UPLOAD_MARGIN)
        {
            return Err(Error::msg("the backup is far larger than the `MAX_BYTES` of this store"));
        }
        file.extend_from_slice(&bytes);
        self.replacement.upload = Some((cx.from(), file, cx.now() + IDLE_TIMEOUT));
        Ok(())
    }

    fn take_upload(&mut self, cx: &Cx) -> devts::Result<Vec<u8>> {
        let upload = self.replacement.upload.take_if(|(from, ..)| *from == cx.from());
        let aborted = || Error::msg("upload aborted: the node restarted or received another one; retry");
        upload.map(|(_, file, _)| file).ok_or_else(aborted)
    }

    pub(crate) fn on_replace(&mut self, replace: Replace, reply: Reply<()>, cx: &mut Cx) {
        let file = match self.take_upload(cx) {
            Ok(file) => Bytes::from(file),
            Err(error) => return reply.fail(error),
        };
        let machine_type = self.machine_type;
        let checked = unblock_disk(cx, move || check(machine_type, &file).map(|()| file));
        cx.then(checked, move |server, cx, checked| {
            let survey = server.survey(cx);
            match checked {
                Err(why) => reply.fail(Error::msg(format!("cannot restore this backup: {why}"))),
                Ok(_) if survey.disk != Some(replace.disk) || !replace.condition.holds(&survey) => {
                    reply.fail(Error::msg("the store has changed in the meantime; check it, and retry"));
                }
                Ok(file) => {
                    server.replacement.abandoned = replace.abandoned;
                    server.replace_with(file, reply, cx);
                }
            }
        });
    }

    fn replace_with(&mut self, file: Bytes, reply: Reply<()>, cx: &mut Cx) {
        let Some(journal) = self.journal.get().cloned() else { return };
        let text = "replacing this node's replica with a backup. Its files are kept as `replaced-*`";
        log_line(cx, Level::Warn, LOG_TARGET, text);
        self.close(cx);
        self.replacement.is_in_progress = true;
        // Leases and commands in progress refer to the old Raft log, and mean nothing in the new one.
        let held = self.ownerships.iter().filter(|ownership| !ownership.has_ended());
        held.for_each(|ownership| ownership.give_up());
        self.machine.callers().tick(Position::default(), Duration::MAX);
        let disk = self.disk.clone();
        let stored = unblock_disk(cx, move || {
            backup::store_received(&*disk, &file)?;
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
        if self.replica.is_none() && self.replacement.abandoned.contains(&hello.founders) {
            hello.serving_index = None; // the other nodes of that store are about to be replaced too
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
        if let Some(upload) = self.replacement.upload.take_if(|(.., expires_at)| cx.now() >= *expires_at) {
            discard(cx, upload);
        }
        // The journal is idle once the snapshot that made this node current is durable.
        let is_idle = matches!(self.journal, JournalState::Idle(_));
        let is_current = || self.is_serving() && self.replica.as_ref().is_some_and(Replica::is_current);
        if self.replacement.has_received && is_idle && is_current() {
            self.replacement.has_received = false;
            self.backup_index = None;
            let disk = self.disk.clone();
            // After a failure, the next start finds the file and retries.
            cx.spawn(unblock_disk(cx, move || _ = disk.remove(backup::RECEIVED)));
        }
    }
}

/// Checks that this binary can start a store from a backup file.
fn check(machine_type: MachineType, file: &Bytes) -> Result<(), String> {
    let archive = Archive::decode(file).ok_or_else(|| backup::DAMAGED.to_owned());
    let data = archive.and_then(|archive| backup::select(&archive, machine_type.kind));
    let mut data = data.map_err(|why| format!("the file {why}"))?;
    DecodedMachine::of(machine_type, &mut data.map.machine).map(drop)
}
