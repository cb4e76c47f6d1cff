//! Finds and queries the replicas of a user's node.

use super::client::{Backups, POLL};
use super::error::BackupError;
use devts::__private::backup::{BackupRequest, BackupResponse, Position, Report};
use devts::NodeId;
use devts::errors::RequestError;
use devts_store::__private::resume::{is_outage, through_outage};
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

/// Turns the refusals of a node into errors.
pub(super) fn accepted(
    kind: &str,
    node: NodeId,
    response: Result<BackupResponse, RequestError>,
) -> Result<BackupResponse, BackupError> {
    let why = match response {
        Ok(BackupResponse::Behind) => "it has not caught up with the other replicas: retry".into(),
        Err(RequestError::Remote { text, .. }) => text,
        response => return response.map_err(BackupError::request(kind)),
    };
    Err(BackupError::Refused { why: format!("node {node} of the kind `{kind}` has refused: {why}") })
}

impl Backups {
    /// Sends a request that returns a report to all ready nodes of a kind.
    pub(super) async fn query_replicas(&self, kind: &str, request: &BackupRequest) -> Replicas {
        let ready = self.members(kind).into_iter().filter(|member| member.ready);
        let nodes: Vec<NodeId> = ready.map(|member| member.id).collect();
        // A replica that is down must not delay the others. If none responds, this node may be cut off.
        let query = || async {
            let responses = join_all(nodes.iter().map(|node| self.send(*node, request))).await;
            let is_cut_off = responses.iter().all(|response| response.as_ref().is_err_and(is_outage));
            match responses.first() {
                Some(Err(error)) if is_cut_off => Err(error.clone()),
                _ => Ok(responses),
            }
        };
        let responses = through_outage(&self.cluster, query).await.unwrap_or_else(|error| vec![Err(error)]);
        let mut replicas = Replicas::default();
        for (node, response) in nodes.iter().zip(responses) {
            match accepted(kind, *node, response) {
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

    /// Sends a request, and repeats it after an outage. That is safe for all requests except `Write`.
    pub(super) async fn call(
        &self,
        kind: &str,
        node: NodeId,
        request: &BackupRequest,
    ) -> Result<BackupResponse, BackupError> {
        accepted(kind, node, through_outage(&self.cluster, || self.send(node, request)).await)
    }

    /// Sends a request, and retries it while the node is behind.
    pub(super) async fn send(
        &self,
        node: NodeId,
        request: &BackupRequest,
    ) -> Result<BackupResponse, RequestError> {
        let timeout = match request {
            BackupRequest::Check { .. }
            | BackupRequest::Save { .. }
            | BackupRequest::Verify { .. }
            | BackupRequest::Install { .. } => self.timeout.saturating_add(STATE_TIMEOUT),
            _ => self.timeout,
        };
        let deadline = self.cluster.now().saturating_add(self.timeout);
        loop {
            match self.cluster.request(node, request.clone()).timeout(timeout).await {
                Ok(BackupResponse::Behind) if self.cluster.now() < deadline => self.cluster.sleep(POLL).await,
                response => return response,
            }
        }
    }
}
