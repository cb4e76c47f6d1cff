//! Starts a new store from a backup on the running nodes of a store. Restores and recoveries both end here.
//!
//! A node gives up its replica only in exchange for the backup. So whichever nodes crash, none that had data
//! can help to start an empty store, and the operation can be repeated. Before any does, all have checked the
//! backup, and one has tried to install it.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::progress::Progress;
use super::survey::SurveyedNode;
use super::trial;
use super::upload::Source;
use devts::errors::RequestError;
use devts::{Event, NodeId};
use devts_store::internal::resume::{is_outage, through_outage};
use devts_store::internal::stall::StallWatch;
use devts_store::internal::{CheckUpload, Condition, Replace, Survey, SurveyRequest};
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

/// How long a step may show no progress, on top of the request timeout.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for decoding an upload. The writes of a running store also count as its progress.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3600);
/// The interval at which the nodes that wait for their replacement are reminded to keep their upload.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Takes the nodes of one store through their replacement.
struct Coordinator<'a> {
    client: &'a Backups,
    kind: &'a str,
    source: Source<'a>,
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
    /// Replaces a store with the data of `source`, and waits until the new store has a leader.
    pub(super) async fn replace_store(
        &self,
        kind: &str,
        nodes: &[SurveyedNode],
        source: Source<'_>,
        condition: impl Fn(&Survey) -> Condition,
    ) -> Result<(), BackupError> {
        // Only a store without a quorum stands still, so only its log can be required to end at a position.
        let is_lost = |node: &&SurveyedNode| matches!(condition(&node.survey), Condition::EndsAt(_));
        let (lost, running): (Vec<_>, Vec<_>) = nodes.iter().partition(is_lost);
        let founders =
            |nodes: Vec<&SurveyedNode>| nodes.iter().map(|node| node.survey.founders.clone()).collect();
        let mut coordinator = Coordinator {
            client: self,
            kind,
            source,
            abandoned: founders(running),
            lost: founders(lost),
            new_disks: BTreeSet::new(),
        };
        // A blank node joins the new store by itself.
        let is_blank = |node: &&SurveyedNode| node.survey.founders.is_empty() && node.survey.backup.is_none();
        let mut targets: Vec<&SurveyedNode> = nodes.iter().filter(|node| !is_blank(node)).collect();
        // The founder needs the backup, and a non-voter cannot be the founder.
        if targets.iter().all(|node| node.survey.never_votes) {
            targets.extend(nodes.iter().find(|node| !node.survey.never_votes));
        }
        // Replace the nodes that hold only an earlier backup first, because the store bootstraps as soon as
        // the last replica is gone.
        targets.sort_by_key(|node| !node.survey.founders.is_empty());
        let len = self.upload(kind, source, &targets).await?;
        coordinator.check_all(&targets, len, &condition).await?;
        coordinator.replace_all(&targets, len, condition).await?;
        coordinator.wait_for_leader().await
    }
}

impl<'a> Coordinator<'a> {
    /// Fails unless all nodes can read their upload of `len` bytes. During an upgrade only some may, and a
    /// replacement that stopped half-way would leave neither store with a quorum.
    async fn check_all(
        &self,
        nodes: &[&SurveyedNode],
        len: u64,
        condition: impl Fn(&Survey) -> Condition,
    ) -> Result<(), BackupError> {
        // The upload may have taken long.
        let surveys = try_join_all(nodes.iter().map(|node| self.survey(node.member.id))).await?;
        let is_unchanged = nodes.iter().zip(&surveys).all(|(node, now)| condition(&node.survey).holds(now));
        let (tester, trial) = trial::choose(&surveys, is_unchanged);
        let tester = tester.map(|index| nodes[index].member.id);
        let mut nodes = nodes.to_vec();
        // A complete trial costs the follower its state, so nothing that can still fail comes after it.
        nodes.sort_by_key(|node| Some(node.member.id) == tester);
        for (index, node) in nodes.iter().enumerate() {
            let others = [&nodes[..index], &nodes[index + 1..]].concat();
            let mut wait = self.start_check(node);
            let trial = (Some(node.member.id) == tester).then_some(trial);
            let check =
                self.request_with_progress(node.member.id, || CheckUpload { trial }, |_| false, &mut wait);
            keep_uploads(self.client, self.kind, &others, len, check).await?;
        }
        Ok(())
    }

    /// Replaces the replicas of nodes that have an upload of `len` bytes, one after the other.
    async fn replace_all(
        &mut self,
        mut nodes: &[&SurveyedNode],
        len: u64,
        condition: impl Fn(&Survey) -> Condition,
    ) -> Result<(), BackupError> {
        let Coordinator { client, kind, .. } = *self;
        while let Some(node) = nodes.split_off_first() {
            keep_uploads(client, kind, nodes, len, self.replace(node, condition(&node.survey))).await?;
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
                self.replace_empty_store(&Vec::from_iter(&nodes)).await?;
                wait.watch.postpone(self.client.cluster.now() - started);
            }
            wait.pause().await?;
        }
    }

    async fn replace_empty_store(&mut self, nodes: &[&SurveyedNode]) -> Result<(), BackupError> {
        self.abandoned.extend(nodes.iter().map(|node| node.survey.founders.clone()));
        let len = self.client.upload(self.kind, self.source, nodes).await?;
        // A source that has joined a store since it was replaced may have sent the data of that store.
        if let Source::Node(source) = self.source
            && self.survey(source).await?.backup.is_none()
        {
            return Err(BackupError::NotStarted { kind: self.kind.into() });
        }
        self.replace_all(nodes, len, |_| Condition::NoData).await
    }
}

/// Runs `step`, and meanwhile keeps the uploads of `len` bytes on the `waiting` nodes from expiring.
async fn keep_uploads(
    client: &Backups,
    kind: &str,
    waiting: &[&SurveyedNode],
    len: u64,
    step: impl Future<Output = Result<(), BackupError>>,
) -> Result<(), BackupError> {
    let mut step = pin!(step);
    loop {
        let outcome = client.cluster.with_timeout(KEEP_ALIVE, &mut step).await.ok().transpose()?;
        client.renew_upload(kind, waiting, len).await?;
        if outcome.is_some() {
            return Ok(());
        }
    }
}

/// A wait for the nodes of a store, which times out only if none of them makes progress.
struct Wait<'a> {
    client: &'a Backups,
    kind: &'a str,
    progress: Progress<'a>,
    /// The last [`Survey::progress`] of each node.
    seen: BTreeMap<NodeId, Option<u64>>,
    /// The [`Survey::transfer`] of the node that has made progress last.
    latest: (u64, Option<u64>),
    watch: StallWatch,
    started: Duration,
}

impl<'a> Wait<'a> {
    fn start(client: &'a Backups, kind: &'a str, step: String) -> Wait<'a> {
        Wait {
            client,
            kind,
            progress: Progress::start(client, step),
            seen: BTreeMap::new(),
            started: client.cluster.now(),
            latest: (0, None),
            watch: StallWatch::start(client.timeout.saturating_add(STEP_TIMEOUT), 0, client.cluster.now()),
        }
    }

    fn observe(&mut self, node: NodeId, survey: &Survey) {
        // After its last record, a machine may build indexes or check its files without a sign of progress.
        let has_all_records = survey.transfer.is_some_and(|(done, size)| size == Some(done));
        if has_all_records && self.client.cluster.now() < self.started + CHECK_TIMEOUT {
            self.watch.restart(self.client.cluster.now());
        }
        if self.seen.insert(node, survey.progress).is_some_and(|before| before != survey.progress) {
            self.latest = survey.transfer.unwrap_or(self.latest);
            self.watch.restart(self.client.cluster.now());
        }
    }

    /// Sleeps until the next survey is due.
    async fn pause(&mut self) -> Result<(), BackupError> {
        if self.watch.has_stalled(self.client.cluster.now()) {
            return Err(BackupError::NotStarted { kind: self.kind.into() });
        }
        let (done, size) = self.latest;
        self.progress.report(done, size);
        self.client.cluster.sleep(POLL).await;
        Ok(())
    }
}
