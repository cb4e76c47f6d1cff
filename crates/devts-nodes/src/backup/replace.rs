//! Starts a new store from a backup on the running nodes of a store. Restores and recoveries both end here.
//!
//! A node gives up its replica only in exchange for the backup. So whichever nodes crash, none that had data
//! can help to start an empty store, and the operation can be repeated. Before any does, all have checked the
//! backup, and one has tried to install it.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::survey::SurveyedNode;
use super::trial;
use super::upload::{Source, Uploaded};
use super::wait::{CHECK_TIMEOUT, Wait};
use devts::errors::RequestError;
use devts::{Event, NodeId};
use devts_store::__private::resume::{is_outage, through_outage};
use devts_store::__private::{CheckUpload, Condition, Replace, Survey, SurveyRequest};
use futures_util::future::try_join_all;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The replacement of one store, whose nodes have received the backup. The store keeps its data until
/// [`complete`](Replacement::complete) is called.
pub(super) struct Replacement<'a> {
    client: &'a Backups,
    kind: &'a str,
    source: Source<'a>,
    /// In the order of their replacement.
    targets: Vec<Target>,
    pub(super) uploaded: Uploaded<'a>,
    /// See [`Replace::abandoned`].
    abandoned: BTreeSet<Founders>,
    /// The stores without a quorum. If one regains it, the replacement fails instead of overwriting it.
    lost: BTreeSet<Founders>,
    /// The disks that have started with the backup.
    new_disks: BTreeSet<u64>,
}

/// A node that gives up its replica, provided that the condition still holds.
struct Target {
    node: SurveyedNode,
    condition: Condition,
}

/// The disks that have founded a store, which identify it.
type Founders = BTreeSet<u64>;

impl Backups {
    /// Uploads the data of `source` to those nodes of a store that need it.
    pub(super) async fn start_replacement<'a>(
        &'a self,
        kind: &'a str,
        nodes: &[SurveyedNode],
        source: Source<'a>,
        condition: impl Fn(&Survey) -> Condition,
    ) -> Result<Replacement<'a>, BackupError> {
        // Only a store without a quorum stands still, so only its log can be required to end at a position.
        let is_lost = |node: &&SurveyedNode| matches!(condition(&node.survey), Condition::EndsAt(_));
        let (lost, running): (Vec<_>, Vec<_>) = nodes.iter().partition(is_lost);
        let founders =
            |nodes: Vec<&SurveyedNode>| nodes.iter().map(|node| node.survey.founders.clone()).collect();
        let targets = select_targets(nodes, &condition);
        Ok(Replacement {
            client: self,
            kind,
            source,
            uploaded: self.upload(kind, source, ids(&targets)).await?,
            targets,
            abandoned: founders(running),
            lost: founders(lost),
            new_disks: BTreeSet::new(),
        })
    }
}

fn select_targets(nodes: &[SurveyedNode], condition: impl Fn(&Survey) -> Condition) -> Vec<Target> {
    // A blank node joins the new store by itself.
    let is_blank = |node: &&SurveyedNode| node.survey.founders.is_empty() && node.survey.backup.is_none();
    let mut targets: Vec<&SurveyedNode> = nodes.iter().filter(|node| !is_blank(node)).collect();
    // The founder needs the backup, and a non-voter cannot be the founder.
    if targets.iter().all(|node| node.survey.never_votes) {
        targets.extend(nodes.iter().find(|node| !node.survey.never_votes));
    }
    // Replace the nodes that hold only an earlier backup first, because the store bootstraps as soon as the
    // last replica is gone.
    targets.sort_by_key(|node| !node.survey.founders.is_empty());
    targets
        .into_iter()
        .map(|node| Target { node: node.clone(), condition: condition(&node.survey) })
        .collect()
}

fn ids(targets: &[Target]) -> Vec<NodeId> {
    targets.iter().map(|target| target.node.member.id).collect()
}

impl<'a> Replacement<'a> {
    /// Fails unless all nodes can read their upload. During an upgrade only some may, and a replacement that
    /// stopped half-way would leave neither store with a quorum.
    ///
    /// `testers` has the instances that have tried the backups of other stores, and gets the one for this
    /// store.
    pub(super) async fn check(&self, testers: &mut Vec<SocketAddr>) -> Result<(), BackupError> {
        // The upload may have taken long.
        let surveys = try_join_all(ids(&self.targets).into_iter().map(|node| self.survey(node))).await?;
        let is_unchanged = self.targets.iter().zip(&surveys).all(|(target, now)| target.condition.holds(now));
        let mut nodes = Vec::from_iter(self.targets.iter().map(|target| &target.node));
        let has_tested = |index: usize| testers.contains(&nodes[index].member.address);
        let (tester, trial) = trial::choose(&surveys, is_unchanged, has_tested);
        testers.extend(tester.map(|index| nodes[index].member.address));
        let tester = tester.map(|index| nodes[index].member.id);
        // A complete trial makes the follower fetch its state again, so it comes after the cheaper checks.
        nodes.sort_by_key(|node| Some(node.member.id) == tester);
        for node in nodes {
            let others = [self.uploaded.clone().without(node.member.id)];
            let mut wait = self.start_check(node);
            let trial = (Some(node.member.id) == tester).then_some(trial);
            let check =
                self.request_with_progress(node.member.id, || CheckUpload { trial }, |_| false, &mut wait);
            self.client.keep_uploads(&others, check).await?;
        }
        Ok(())
    }

    /// Replaces the store, and waits until the new store has a leader.
    pub(super) async fn complete(mut self) -> Result<(), BackupError> {
        self.client.renew(&self.uploaded).await?;
        let targets = std::mem::take(&mut self.targets);
        self.replace_all(targets, self.uploaded.clone()).await?;
        self.wait_for_leader().await
    }

    /// Replaces the replicas one after the other.
    async fn replace_all(
        &mut self,
        targets: Vec<Target>,
        mut waiting: Uploaded<'_>,
    ) -> Result<(), BackupError> {
        let client = self.client;
        for Target { node, condition } in targets {
            waiting = waiting.without(node.member.id);
            client.keep_uploads(std::slice::from_ref(&waiting), self.replace(&node, condition)).await?;
        }
        Ok(())
    }

    fn start_check(&self, node: &SurveyedNode) -> Wait<'a> {
        Wait::start(self.client, self.kind, format!("checking {} at {}", self.kind, node.member.address))
    }

    /// Sends a request for which the node may have to decode its upload. After an outage it is sent again,
    /// unless the node shows that it `has_run`.
    async fn request_with_progress<E: Event<Reply = ()>>(
        &self,
        node: NodeId,
        request: impl Fn() -> E,
        has_run: impl Fn(&Survey) -> bool,
        wait: &mut Wait<'_>,
    ) -> Result<(), BackupError> {
        let cluster = &self.client.cluster;
        let mut pending = cluster.request(node, request()).timeout(CHECK_TIMEOUT);
        loop {
            let is_lost = match cluster.with_timeout(POLL, &mut pending).await {
                Ok(Err(error)) if is_outage(&error) && !matches!(error, RequestError::Timeout { .. }) => true,
                Ok(response) => return response.map_err(BackupError::request(self.kind)),
                Err(_) => false,
            };
            let survey = self.survey(node).await?;
            if is_lost && has_run(&survey) {
                return Ok(());
            } else if is_lost {
                pending = cluster.request(node, request()).timeout(CHECK_TIMEOUT);
            }
            wait.observe(node, &survey);
            wait.pause().await?;
        }
    }

    /// Replaces the replica of one node, and waits until the node has reopened its directory.
    async fn replace(&mut self, node: &SurveyedNode, condition: Condition) -> Result<(), BackupError> {
        let disk = node.survey.disk.expect("only nodes with an open disk are replaced");
        let replace = || Replace { disk, condition, abandoned: self.abandoned.clone() };
        let mut wait = self.start_check(node);
        self.request_with_progress(node.member.id, replace, |survey| survey.disk != Some(disk), &mut wait)
            .await?;
        wait.watch.restart(self.client.cluster.now());
        loop {
            let survey = self.survey(node.member.id).await?;
            if let Some(new) = survey.disk.filter(|new| *new != disk) {
                self.new_disks.insert(new);
                return Ok(());
            }
            wait.observe(node.member.id, &survey);
            wait.pause().await?;
        }
    }

    async fn survey(&self, node: NodeId) -> Result<Survey, BackupError> {
        let cluster = &self.client.cluster;
        let request = || cluster.request(node, SurveyRequest {}).timeout(self.client.timeout);
        through_outage(cluster, request).await.map_err(BackupError::request(self.kind))
    }

    /// Waits until the restored store has a leader.
    ///
    /// Nodes that were blank in the survey may have started or joined an empty store since. They would block
    /// the first start, so they are replaced too.
    async fn wait_for_leader(&mut self) -> Result<(), BackupError> {
        let mut wait = Wait::start(self.client, self.kind, format!("installing {}", self.kind));
        loop {
            // A node that does not respond may be restarting, and the store can start after that.
            let mut nodes = self.client.survey(self.kind).await.unwrap_or_default();
            let is_restored =
                |survey: &Survey| survey.founders.first().is_some_and(|disk| self.new_disks.contains(disk));
            if nodes.iter().any(|node| node.survey.leads && is_restored(&node.survey)) {
                return Ok(());
            }
            nodes.iter().for_each(|node| wait.observe(node.member.id, &node.survey));
            nodes.retain(|SurveyedNode { survey, .. }| {
                !survey.founders.is_empty() && !is_restored(survey) && !self.lost.contains(&survey.founders)
            });
            if !nodes.is_empty() {
                let started = self.client.cluster.now();
                self.replace_empty_store(nodes).await?;
                wait.watch.postpone(self.client.cluster.now() - started);
            }
            wait.pause().await?;
        }
    }

    async fn replace_empty_store(&mut self, nodes: Vec<SurveyedNode>) -> Result<(), BackupError> {
        self.abandoned.extend(nodes.iter().map(|node| node.survey.founders.clone()));
        let targets =
            Vec::from_iter(nodes.into_iter().map(|node| Target { node, condition: Condition::NoData }));
        let uploaded = self.client.upload(self.kind, self.source, ids(&targets)).await?;
        // A source that has joined a store since it was replaced may have sent the data of that store.
        if let Source::Node(source) = self.source
            && self.survey(source).await?.backup.is_none()
        {
            return Err(BackupError::NotStarted { kind: self.kind.into() });
        }
        self.replace_all(targets, uploaded).await
    }
}
