//! Starts a new store from a backup on the running nodes of a store. Restores and recoveries both end here.
//!
//! A node gives up its replica only in exchange for the backup. So whichever nodes crash, none that had data
//! can help to start an empty store, and the operation can be repeated.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::survey::SurveyedNode;
use bytes::Bytes;
use devts::NodeId;
use devts::errors::RequestError;
use devts_store::internal::{Condition, Replace, Survey, SurveyRequest, Upload};
use std::collections::BTreeSet;
use std::time::Duration;

/// The size of the pieces in which a backup is uploaded.
const PIECE: usize = 1 << 20;
/// The time that each step gets on top of the request timeout, since nodes decode the whole state in it.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The replacement of one store.
struct Replacement<'a> {
    client: &'a Backups,
    kind: &'a str,
    file: &'a Bytes,
    /// See [`Replace::abandoned`].
    abandoned: BTreeSet<Founders>,
    /// The stores without a quorum. If one regains it, the replacement fails instead of overwriting it.
    lost: BTreeSet<Founders>,
    /// The disks that have started with the backup.
    new_disks: BTreeSet<u64>,
}

/// The disks that have founded a store, which identify it.
type Founders = BTreeSet<u64>;

impl Backups {
    /// Replaces a store with `file`, and waits until the new store has a leader.
    pub(super) async fn replace_store(
        &self,
        kind: &str,
        nodes: &[SurveyedNode],
        file: &Bytes,
        condition: impl Fn(&Survey) -> Condition,
    ) -> Result<(), BackupError> {
        // Only a store without a quorum stands still, so only its log can be required to end at a position.
        let is_lost = |node: &&SurveyedNode| matches!(condition(&node.survey), Condition::EndsAt(_));
        let (lost, running): (Vec<_>, Vec<_>) = nodes.iter().partition(is_lost);
        let founders =
            |nodes: Vec<&SurveyedNode>| nodes.iter().map(|node| node.survey.founders.clone()).collect();
        let mut replacement = Replacement {
            client: self,
            kind,
            file,
            abandoned: founders(running),
            lost: founders(lost),
            new_disks: BTreeSet::new(),
        };
        // A blank node joins the new store by itself.
        let is_blank = |node: &&SurveyedNode| node.survey.founders.is_empty() && node.survey.backup.is_none();
        let mut targets: Vec<&SurveyedNode> = nodes.iter().filter(|node| !is_blank(node)).collect();
        if targets.is_empty() {
            targets.extend(nodes.first());
        }
        // Replace the nodes that hold only an earlier backup first, because the store bootstraps as soon as
        // the last replica is gone.
        targets.sort_by_key(|node| !node.survey.founders.is_empty());
        for node in targets {
            replacement.replace(node, condition(&node.survey)).await?;
        }
        replacement.wait_for_leader().await
    }
}

impl Replacement<'_> {
    fn step_timeout(&self) -> Duration {
        self.client.timeout.saturating_add(STEP_TIMEOUT)
    }

    fn not_started(&self) -> BackupError {
        BackupError::NotStarted { kind: self.kind.into() }
    }

    /// Replaces the replica of one node, and waits until the node has reopened its directory.
    async fn replace(&mut self, node: &SurveyedNode, condition: Condition) -> Result<(), BackupError> {
        let cluster = &self.client.cluster;
        let disk = node.survey.disk.expect("only nodes with an open disk are replaced");
        let replace = Replace { disk, condition, abandoned: self.abandoned.clone() };
        self.upload(node.member.id, replace).await.map_err(BackupError::request(self.kind))?;
        let deadline = cluster.now().saturating_add(self.step_timeout());
        while cluster.now() < deadline {
            let survey = cluster.request(node.member.id, SurveyRequest {}).timeout(self.client.timeout).await;
            if let Some(new) =
                survey.map_err(BackupError::request(self.kind))?.disk.filter(|new| *new != disk)
            {
                self.new_disks.insert(new);
                return Ok(());
            }
            cluster.sleep(POLL).await;
        }
        Err(self.not_started())
    }

    async fn upload(&self, node: NodeId, replace: Replace) -> Result<(), RequestError> {
        let cluster = &self.client.cluster;
        for (number, piece) in self.file.chunks(PIECE).enumerate() {
            let upload = Upload { offset: number * PIECE, bytes: self.file.slice_ref(piece) };
            cluster.request(node, upload).timeout(self.client.timeout).await?;
        }
        cluster.request(node, replace).timeout(self.step_timeout()).await
    }

    /// Waits until the restored store has a leader.
    ///
    /// Nodes that were blank in the survey may have started or joined an empty store since. They would block
    /// the first start, so they are replaced too.
    async fn wait_for_leader(&mut self) -> Result<(), BackupError> {
        let cluster = &self.client.cluster;
        let deadline = cluster.now().saturating_add(self.step_timeout());
        while cluster.now() < deadline {
            // A node that does not respond may be restarting, and the store can start after that.
            let mut nodes = self.client.survey(self.kind).await.unwrap_or_default();
            let is_restored =
                |survey: &Survey| survey.founders.first().is_some_and(|disk| self.new_disks.contains(disk));
            if nodes.iter().any(|node| node.survey.leads && is_restored(&node.survey)) {
                return Ok(());
            }
            nodes.retain(|SurveyedNode { survey, .. }| {
                !survey.founders.is_empty() && !is_restored(survey) && !self.lost.contains(&survey.founders)
            });
            self.abandoned.extend(nodes.iter().map(|node| node.survey.founders.clone()));
            for node in &nodes {
                self.replace(node, Condition::NoData).await?;
            }
            cluster.sleep(POLL).await;
        }
        Err(self.not_started())
    }
}
