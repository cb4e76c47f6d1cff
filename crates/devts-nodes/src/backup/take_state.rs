//! Downloads the state of a user's node from its most complete replica.

use super::client::{Backups, LOG_TARGET};
use super::error::BackupError;
use super::progress::Progress;
use super::record::no_directory;
use super::replicas::{Replicas, node_of, unexpected};
use bytes::Bytes;
use devts::__private::backup::{BackupRequest, BackupResponse, SavedState};
use devts::NodeId;
use devts::remote::KnownNode;
use devts::toolkit::log_line;
use log::Level;
use std::cmp::Reverse;
use std::net::SocketAddr;

/// What a backup gets from one kind.
pub(super) struct TakenState {
    pub(super) saved: Option<Bytes>,
    /// What the backup omits of this kind, and why.
    pub(super) omission: Option<String>,
}

impl Backups {
    pub(super) async fn take_state(&self, kind: &str, is_stale: bool) -> Result<TakenState, BackupError> {
        if !self.members(kind).is_empty() {
            _ = self.ready_replica(kind).await; // the survey shows if none has become ready
        }
        let replicas = self.query_replicas(kind, &BackupRequest::Survey).await;
        let persistent = replicas.reports.iter().filter(|report| report.is_persistent);
        let Some(source) =
            persistent.min_by_key(|report| (Reverse(report.generation), report.missing_events))
        else {
            return self.omit_state(kind, replicas);
        };
        let after = if is_stale { Vec::new() } else { replicas.emitted() };
        let saved = self.download_state(kind, node_of(source), &BackupRequest::Save { after }).await?;
        let missing = self.describe_state(saved.clone()).await?.missing_events;
        if missing > 0
            && !is_stale
            && let Some(address) = self.silent_replica(kind, node_of(source), &replicas).await?
        {
            let why = format!(
                "even the best running replica of `{kind}` is missing {missing} events. The instance at \
                 {address} may have them, and has not responded. Start it, or pass `--stale` until the cluster has \
                 forgotten it, which takes a day"
            );
            return Err(BackupError::Refused { why });
        }
        let omission = (missing > 0).then(|| {
            let reason =
                format!("a part of the state. It is INCOMPLETE, because even its best replica is missing {missing} events");
            self.warn_of_omission(kind, reason)
        });
        Ok(TakenState { saved: Some(saved), omission })
    }

    /// Returns an address at which `source` knows of a node of this kind, and none has reported. Without such
    /// a node, the cluster has lost the events of a gap, and a backup has all that is left.
    async fn silent_replica(
        &self,
        kind: &str,
        source: NodeId,
        replicas: &Replicas,
    ) -> Result<Option<SocketAddr>, BackupError> {
        let known = self.cluster.nodes_of(source).await.map_err(BackupError::request(kind))?;
        let has_reported =
            |node: &&KnownNode| replicas.reports.iter().any(|report| node_of(report) == node.id);
        let (reported, silent): (Vec<_>, Vec<_>) =
            known.iter().filter(|node| node.kind == kind).partition(has_reported);
        let mut addresses = silent.iter().map(|node| node.address);
        Ok(addresses.find(|address| reported.iter().all(|node| node.address != *address)))
    }

    /// Fails if the cluster has recorded data of this kind. Other nodes have none, even if they do not
    /// respond.
    fn omit_state(&self, kind: &str, mut replicas: Replicas) -> Result<TakenState, BackupError> {
        let has_data = self.has_recorded_data(kind);
        let down = replicas.reports.is_empty().then(|| BackupError::Down { kind: kind.into() });
        match replicas.errors.pop().or(down) {
            Some(error) if has_data || self.only.is_some() => Err(error),
            None if has_data => Err(no_directory(kind)),
            _ => Ok(TakenState { saved: None, omission: Some("these nodes keep no state on disk".into()) }),
        }
    }

    /// Logs an omission, because a scheduled backup has no reader for its result.
    fn warn_of_omission(&self, kind: &str, reason: String) -> String {
        log_line(&self.cluster, Level::Warn, LOG_TARGET, format!("the backup omits {kind}: {reason}"));
        reason
    }

    async fn download_state(
        &self,
        kind: &str,
        node: NodeId,
        save: &BackupRequest,
    ) -> Result<Bytes, BackupError> {
        let mut progress = Progress::start(self, format!("downloading {kind}"));
        let BackupResponse::Transfer { transfer, len } = self.call(kind, node, save).await? else {
            return Err(unexpected(kind));
        };
        let mut saved = Vec::new();
        while (saved.len() as u64) < len {
            let offset = saved.len() as u64;
            progress.report(offset, Some(len));
            match self.call(kind, node, &BackupRequest::Read { transfer, offset }).await? {
                BackupResponse::Piece(piece) if !piece.is_empty() => saved.extend_from_slice(&piece),
                _ => return Err(unexpected(kind)),
            }
        }
        Ok(saved.into())
    }

    /// Verifies a saved state, and returns its description.
    pub(super) async fn describe_state(&self, saved: Bytes) -> Result<SavedState, BackupError> {
        let split = self.with_file(move || Ok(SavedState::split(saved))).await?;
        split.map(|(description, _)| description).ok_or(BackupError::Damaged)
    }
}
