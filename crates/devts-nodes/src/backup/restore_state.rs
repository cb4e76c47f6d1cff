//! Installs the state of a user's node on one replica, and waits until all running replicas have stored it.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::progress::Progress;
use super::replicas::{Replicas, STATE_TIMEOUT, accepted, node_of, unexpected};
use bytes::Bytes;
use devts::__private::backup::{BackupRequest, BackupResponse, Generation, Mode, Position, Report};
use devts::NodeId;
use devts_store::__private::Section;
use devts_store::__private::resume::through_outage;
use devts_store::__private::stall::StallWatch;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The restore of one kind.
pub(super) struct StateRestore {
    pub(super) kind: String,
    saved: Bytes,
    schema: String,
    /// The replicas that have been given the state to read, and whether they read only a part of it.
    is_read_in_part: BTreeMap<NodeId, bool>,
}

/// Where and how a state is installed, given what its replicas have just reported.
pub(super) struct Installation {
    mode: Mode,
    /// The replica that installs the backup.
    target: Report,
    /// The events and the restores that precede this restore.
    after: Vec<Position>,
    generation: Generation,
}

impl Installation {
    pub(super) fn is_merge(&self) -> bool {
        self.mode == Mode::Keep && !self.target.is_empty
    }
}

impl Backups {
    pub(super) async fn read_state(
        &self,
        kind: String,
        section: Section,
    ) -> Result<StateRestore, BackupError> {
        let saved = self.with_file(move || section.read()).await?;
        let schema = self.describe_state(saved.clone()).await?.schema;
        Ok(StateRestore { kind, saved, schema, is_read_in_part: BTreeMap::new() })
    }

    async fn check_schema(&self, kind: &str, schema: &str) -> Result<Replicas, BackupError> {
        self.ready_replica(kind).await?;
        let mut replicas = self.query_replicas(kind, &BackupRequest::Check { schema: schema.into() }).await;
        replicas.errors.pop().map_or(Ok(replicas), Err)
    }

    /// Checks that all running replicas can read a state, and chooses the one that installs it. Changes
    /// nothing.
    pub(super) async fn plan_installation(
        &self,
        restore: &mut StateRestore,
        overwrite: bool,
    ) -> Result<Installation, BackupError> {
        let replicas = self.check_schema(&restore.kind, &restore.schema).await?;
        self.verify_state(restore, &replicas.reports).await?;
        let StateRestore { kind, is_read_in_part, .. } = restore;
        // Only some replicas can recognize a state without data, and one with gaps may just have missed it.
        let best = replicas.reports.iter().min_by_key(|report| {
            let doubt = (report.missing_events, !report.knows_initial_state, !report.is_empty);
            let loses_fields = !report.can_merge && is_read_in_part[&node_of(report)];
            (!report.is_persistent, loses_fields, Reverse(report.generation), doubt)
        });
        let target = best.ok_or_else(|| BackupError::Down { kind: kind.clone() })?.clone();
        if !target.is_persistent {
            let why =
                format!("no node of the kind `{kind}` has a data directory: start them with `.data(..)`");
            return Err(BackupError::Refused { why });
        }
        if !overwrite && !target.is_empty && !target.can_merge {
            return Err(BackupError::NotEmpty { kind: kind.clone() });
        }
        let generation = replicas.reports.iter().map(|report| report.generation).max().unwrap_or_default();
        let mode = if overwrite { Mode::Replace } else { Mode::Keep };
        Ok(Installation { mode, target, after: replicas.emitted(), generation })
    }

    /// Fails unless all replicas can read the state. Skips those that have read it before.
    ///
    /// The versions of a state are not in its schema, so each replica needs an upload. These are not kept,
    /// because they could expire while the other kinds are checked.
    async fn verify_state(&self, restore: &mut StateRestore, replicas: &[Report]) -> Result<(), BackupError> {
        let StateRestore { kind, saved, is_read_in_part: verified, .. } = restore;
        for replica in replicas {
            let node = node_of(replica);
            if verified.contains_key(&node) {
                continue;
            }
            let transfer = self.upload_state(kind, replica, saved.clone()).await?;
            match self.call(kind, node, &BackupRequest::Verify { transfer }).await? {
                BackupResponse::Verified { is_read_in_part } => verified.insert(node, is_read_in_part),
                _ => return Err(unexpected(kind)),
            };
        }
        Ok(())
    }

    pub(super) async fn restore_state(
        &self,
        restore: StateRestore,
        installation: Installation,
    ) -> Result<(), BackupError> {
        let StateRestore { kind, saved, .. } = restore;
        let Installation { mode, target, after, generation } = installation;
        let transfer = self.upload_state(&kind, &target, saved).await?;
        let install = BackupRequest::Install { transfer, mode, after, generation };
        match self.call(&kind, node_of(&target), &install).await? {
            BackupResponse::Report(installed) => self.await_replicas(&kind, &installed).await,
            _ => Err(unexpected(&kind)),
        }
    }

    async fn upload_state(&self, kind: &str, target: &Report, saved: Bytes) -> Result<u64, BackupError> {
        let node = node_of(target);
        let BackupResponse::Transfer { transfer, .. } = self.call(kind, node, &BackupRequest::Create).await?
        else {
            return Err(unexpected(kind));
        };
        let mut progress = Progress::start(self, format!("uploading {kind}"));
        let mut sent = 0;
        for piece in saved.chunks((target.max_piece as usize).max(1)) {
            self.write_piece(kind, node, transfer, sent, saved.slice_ref(piece)).await?;
            sent += piece.len() as u64;
            progress.report(sent, Some(saved.len() as u64));
        }
        Ok(transfer)
    }

    /// Appends a piece to a transfer of `offset` bytes exactly once, also across an outage.
    async fn write_piece(
        &self,
        kind: &str,
        node: NodeId,
        transfer: u64,
        offset: u64,
        piece: Bytes,
    ) -> Result<(), BackupError> {
        let end = offset + piece.len() as u64;
        let is_first_attempt = AtomicBool::new(true);
        let write = || async {
            if !is_first_attempt.swap(false, Relaxed) {
                // The piece may have arrived. An empty one only returns the length of the transfer.
                match self.send(node, &BackupRequest::Write { transfer, piece: Bytes::new() }).await? {
                    BackupResponse::Transfer { len, .. } if len == offset => {}
                    response => return Ok(response),
                }
            }
            self.send(node, &BackupRequest::Write { transfer, piece: piece.clone() }).await
        };
        match accepted(kind, node, through_outage(&self.cluster, write).await)? {
            BackupResponse::Transfer { len, .. } if len == end => Ok(()),
            _ => Err(unexpected(kind)),
        }
    }

    async fn await_replicas(&self, kind: &str, installed: &Report) -> Result<(), BackupError> {
        let follow = BackupRequest::Follow { donor: installed.emitted, generation: installed.generation };
        let mut progress = Progress::start(self, format!("replicating {kind}"));
        let mut most_stored = 0;
        let mut watch = StallWatch::start(self.timeout.saturating_add(STATE_TIMEOUT), 0, self.cluster.now());
        loop {
            let replicas = self.query_replicas(kind, &follow).await;
            let has_stored =
                |report: &&Report| report.generation >= installed.generation && report.is_durable;
            let stored = replicas.reports.iter().filter(has_stored).count();
            let running = replicas.reports.len() + replicas.errors.len();
            if stored == running && replicas.reports.iter().any(|report| report.is_persistent) {
                return Ok(());
            }
            most_stored = most_stored.max(stored);
            watch.observe(most_stored as u64, self.cluster.now());
            if watch.has_stalled(self.cluster.now()) {
                let why = format!(
                    "only {stored} of the {running} running nodes of `{kind}` have stored the backup in time: \
                     see their logs, and retry"
                );
                return Err(BackupError::Refused { why });
            }
            progress.report(0, None);
            self.cluster.sleep(POLL).await;
        }
    }
}
