//! Queries what the nodes of a store hold, and selects the most recent data.

use super::client::{Backups, POLL};
use super::error::BackupError;
use devts::errors::RequestError;
use devts::{Member, NodeId};
use devts_store::__private::{Survey, SurveyRequest};
use futures_util::future::join_all;
use std::time::Duration;

/// How long [`Backups::survey_responsive`] waits for a node.
const RESPONSIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A node of a store, and what it has reported.
#[derive(Clone, Debug)]
pub(super) struct SurveyedNode {
    pub(super) member: Member,
    pub(super) survey: Survey,
}

impl Backups {
    /// Surveys every running node of a store.
    pub(super) async fn survey(&self, kind: &str) -> Result<Vec<SurveyedNode>, BackupError> {
        let mut nodes = Vec::new();
        for response in self.query_nodes(kind, |_| self.timeout).await {
            match response {
                Ok(node) => nodes.push(node),
                // A node that was lost a moment ago is still in the view.
                Err(RequestError::PeerDown { .. } | RequestError::NotMember { .. }) => {}
                Err(error) => return Err(BackupError::request(kind)(error)),
            }
        }
        Ok(nodes)
    }

    /// Surveys the nodes of a store, and leaves out those that do not respond in time. Only `needed` gets the
    /// full timeout, so that a hung node cannot hold up an operation that does not depend on it.
    pub(super) async fn survey_responsive(&self, kind: &str, needed: NodeId) -> Vec<SurveyedNode> {
        let timeout = |node| if node == needed { self.timeout } else { self.timeout.min(RESPONSIVE_TIMEOUT) };
        self.query_nodes(kind, timeout).await.into_iter().flatten().collect()
    }

    async fn query_nodes(
        &self,
        kind: &str,
        timeout: impl Fn(NodeId) -> Duration,
    ) -> Vec<Result<SurveyedNode, RequestError>> {
        let query = |member: Member| {
            let request = self.cluster.request(member.id, SurveyRequest {}).timeout(timeout(member.id));
            async move { Ok(SurveyedNode { survey: request.await?, member }) }
        };
        join_all(self.members(kind).into_iter().map(query)).await
    }

    /// Surveys a store once enough nodes are running for a first start, and all have their disks open.
    pub(super) async fn survey_for_first_start(&self, kind: &str) -> Result<Vec<SurveyedNode>, BackupError> {
        let deadline = self.cluster.now().saturating_add(self.timeout);
        loop {
            let nodes = self.survey(kind).await?;
            let expected = nodes.iter().map(|node| node.survey.expected).max();
            let voters = nodes.iter().filter(|node| !node.survey.never_votes).count();
            let note = if voters < nodes.len() { ", apart from non-voters" } else { "" };
            let error = match (expected, nodes.iter().find(|node| node.survey.disk.is_none())) {
                (None, _) => BackupError::Down { kind: kind.into() },
                (_, Some(closed)) => BackupError::Refused {
                    why: format!(
                        "the disk of the `{kind}` node at {} is failing: repair it, or stop that instance",
                        closed.member.address
                    ),
                },
                (Some(expected), _) if voters < expected => BackupError::Refused {
                    why: format!(
                        "only {voters} of the {expected} expected nodes of `{kind}` are running{note}: start the \
                         missing instances, with empty data directories if theirs are lost, and retry"
                    ),
                },
                _ => return Ok(nodes),
            };
            if self.cluster.now() >= deadline {
                return Err(error);
            }
            self.cluster.sleep(POLL).await;
        }
    }
}

/// Returns the node with the most recent data. That can be a backup which an interrupted operation has left.
pub(super) fn newest<'a>(
    kind: &str,
    nodes: impl Iterator<Item = &'a SurveyedNode> + Clone,
) -> Result<&'a SurveyedNode, BackupError> {
    // New instances may have started an empty store next to the survivors, so data ranks before the index.
    let rank = |node: &&SurveyedNode| match node.survey.backup {
        Some(index) => (true, index, true),
        None => (node.survey.has_data, node.survey.applied, false),
    };
    let holders = nodes.filter(|node| node.survey.backup.is_some() || node.survey.last.index > 0);
    let furthest = holders.clone().max_by_key(rank).ok_or_else(|| BackupError::Refused {
        why: format!("no running node of `{kind}` has any data: start a node that has, or restore a backup"),
    })?;
    if furthest.survey.backup.is_some() {
        return Ok(furthest);
    }
    // Within one store, the most recent log by Raft's order has all committed entries of the other logs.
    let peers = holders.filter(|node| node.survey.founders == furthest.survey.founders);
    let intact = peers.filter(|node| !node.survey.is_missing_machine_files);
    intact.max_by_key(|node| node.survey.last).ok_or_else(|| BackupError::Refused {
        why: format!(
            "on every running node of `{kind}`, the files of the state machine are missing or outdated, or ahead \
             of its Raft log: start a node that has matching files, restore a backup, or import the files into a \
             new store"
        ),
    })
}
