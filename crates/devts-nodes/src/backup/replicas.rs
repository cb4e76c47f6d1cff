//! Finds and queries the replicas of a user's node.

use super::client::{Backups, POLL};
use super::error::BackupError;
use devts::NodeId;
use devts::errors::RequestError;
use devts::toolkit::backup::{BackupRequest, BackupResponse, Position, Report};
use futures_util::future::join_all;
use std::time::Duration;

/// How long a node may take to encode, decode or store a state, on top of the request timeout.
pub(super) const STATE_TIMEOUT: Duration = Duration::from_secs(60);

/// The responses of the replicas of one kind, starting with the preferred one.
#[derive(Default)]
pub(super) struct Replicas {
    pub(super) reports: Vec<Report>,
    pub(super) errors: Vec<BackupError>,
}

impl Replicas {
    /// Returns the last event that each replica had emitted.
    pub(super) fn emitted(&self) -> Vec<Position> {
        self.reports.iter().map(|report| report.emitted).collect()
    }
}

pub(super) fn node_of(report: &Report) -> NodeId {
    report.emitted.origin().node
}

pub(super) fn unexpected(kind: &str) -> BackupError {
    BackupError::Refused { why: format!("a node of the kind `{kind}` has sent an unexpected response") }
}

impl Backups {
    /// Sends a request that returns a report to all ready nodes of a kind.
    pub(super) async fn query_replicas(&self, kind: &str, request: &BackupRequest) -> Replicas {
        let ready = self.members(kind).into_iter().filter(|member| member.ready);
        let mut replicas = Replicas::default();
        for response in join_all(ready.map(|member| self.call(kind, member.id, request))).await {
            match response {
                Ok(BackupResponse::Report(report)) => replicas.reports.push(report),
                Ok(_) => replicas.errors.push(unexpected(kind)),
                // A node that was lost a moment ago is still in the view.
                Err(BackupError::Request {
                    source: RequestError::PeerDown { .. } | RequestError::NotMember { .. },
                    ..
                }) => {}
                Err(error) => replicas.errors.push(error),
            }
        }
        replicas
    }

    /// Sends a request, and retries it while the node is behind.
    pub(super) async fn call(
        &self,
        kind: &str,
        node: NodeId,
        request: &BackupRequest,
    ) -> Result<BackupResponse, BackupError> {
        let timeout = match request {
            BackupRequest::Check { .. }
            | BackupRequest::Save { .. }
            | BackupRequest::Verify { .. }
            | BackupRequest::Install { .. } => self.timeout.saturating_add(STATE_TIMEOUT),
            _ => self.timeout,
        };
        let deadline = self.cluster.now().saturating_add(self.timeout);
        let why = loop {
            match self.cluster.request(node, request.clone()).timeout(timeout).await {
                Ok(BackupResponse::Behind) if self.cluster.now() < deadline => self.cluster.sleep(POLL).await,
                Ok(BackupResponse::Behind) => {
                    break "it has not caught up with the other replicas: retry".into();
                }
                Err(RequestError::Remote { text, .. }) => break text,
                response => return response.map_err(BackupError::request(kind)),
            }
        };
        Err(BackupError::Refused { why: format!("node {node} of the kind `{kind}` has refused: {why}") })
    }
}
