//! Creates a cluster, or further kinds in it, as `devts init` does. Not part of the public API.

use devts::__private::founding::{self, ClusterId, Holding, IdState, KindState, Surveyed};
use devts::errors::RequestError;
use devts::{Cluster, Error, Result};
use devts_store::Store;
use devts_store::internal::ChooseImport;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(100);
/// How long the members get to pass on a change, and a starting process to add its next node.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// What to create.
#[derive(Clone, Debug, Default)]
pub struct Init {
    /// The kinds that should start empty, even if they have had data.
    pub kinds: Vec<String>,
    /// The instance whose files become the initial state of its disk machines.
    pub import_from: Option<SocketAddr>,
    /// How long to wait for the kinds to be founded.
    pub timeout: Duration,
}

/// What [`Init::run`] has done.
#[derive(Clone, Debug, Default)]
pub struct Initialized {
    /// `None` for a cluster on loopback.
    pub id: Option<ClusterId>,
    /// Whether this call has created the cluster.
    pub is_new: bool,
    /// The kinds that this call has created.
    pub created: Vec<String>,
    /// The other kinds that have data.
    pub existing: Vec<String>,
    /// The kinds that still have no data, each with the reason.
    pub waiting: BTreeMap<String, String>,
}

/// Returns the kinds of which some node is blank, and none has data.
pub(crate) fn blank_kinds(nodes: &[Surveyed]) -> BTreeSet<String> {
    let kinds = |holding| {
        let nodes = nodes.iter().filter(move |node| node.holding == holding);
        nodes.map(|node| node.member.kind.clone()).collect::<BTreeSet<_>>()
    };
    &kinds(Holding::Blank) - &kinds(Holding::Data)
}

/// Surveys all members. One that does not respond may have data, so that is an error.
async fn survey_all(node: &Cluster) -> Result<Vec<Surveyed>> {
    let (nodes, mut errors) = founding::survey(node, |_| true).await;
    errors.retain(|(_, error)| {
        !matches!(error, RequestError::PeerDown { .. } | RequestError::NotMember { .. })
    });
    match errors.pop() {
        None if nodes.is_empty() => Err(Error::msg("the cluster has no members left")),
        None => Ok(nodes),
        Some((member, RequestError::NoHandler { .. })) => Err(Error::msg(format!(
            "the instance at {} runs devts 0.1. An upgraded cluster needs no `init`. To create a kind in it, \
             complete the upgrade first",
            member.address
        ))),
        Some((member, error)) => Err(Error::msg(format!(
            "the instance at {} may have data, and does not respond: {error}",
            member.address
        ))),
    }
}

impl Init {
    /// Creates the cluster unless it exists, and the listed kinds unless a running node has their data.
    ///
    /// # Errors
    ///
    /// Fails if a member does not respond, if no node of a listed kind keeps data, or if the instance to
    /// import from has no such files.
    pub async fn run(&self, node: &Cluster) -> Result<Initialized> {
        let nodes = survey_all(node).await?;
        let mut requested = self.listed_kinds_without_data(node, &nodes)?;
        if let Some(instance) = self.import_from {
            requested.extend(self.choose_import(node, &nodes, instance).await?);
        }
        let first_kinds = &requested | &blank_kinds(&nodes);
        let member = nodes[0].member.id;
        let is_new = founding::change(node, member, true, &as_requested(&first_kinds)).await?;
        if is_new {
            requested = first_kinds;
        } else if !founding::change(node, member, false, &as_requested(&requested)).await? {
            return Err(Error::msg(
                "an instance that has the data of a cluster is joining: check it, and retry",
            ));
        }
        self.await_founding(node, is_new, requested).await
    }

    fn listed_kinds_without_data(&self, node: &Cluster, nodes: &[Surveyed]) -> Result<BTreeSet<String>> {
        let persistent = nodes.iter().filter(|node| node.holding != Holding::Nothing);
        let running = BTreeSet::from_iter(persistent.map(|node| node.member.kind.as_str()));
        if let Some(kind) = self.kinds.iter().find(|kind| !running.contains(kind.as_str())) {
            let running = Vec::from_iter(running).join(", ");
            return Err(Error::msg(format!(
                "no running node of the kind `{kind}` keeps data. Start its instances first. These kinds do: {running}"
            )));
        }
        let record = founding::record(node);
        let blank = blank_kinds(nodes);
        let is_needed =
            |kind: &&String| blank.contains(*kind) || record.state_of(kind) != Some(KindState::Founded);
        Ok(self.kinds.iter().filter(is_needed).cloned().collect())
    }

    /// Returns the stores that have accepted the choice, except those whose data is merely missing.
    async fn choose_import(
        &self,
        node: &Cluster,
        nodes: &[Surveyed],
        instance: SocketAddr,
    ) -> Result<Vec<String>> {
        let blank = blank_kinds(nodes);
        let mut chosen = Vec::new();
        for Surveyed { member, .. } in nodes {
            let is_listed = self.kinds.is_empty() || self.kinds.contains(&member.kind);
            let is_blank_store = Store::is_kind(&member.kind) && blank.contains(&member.kind);
            if member.address == instance
                && is_listed
                && is_blank_store
                && node.request(member.id, ChooseImport).await?
            {
                chosen.push(member.kind.clone());
            }
        }
        if chosen.is_empty() {
            return Err(Error::msg(format!(
                "the instance at {instance} has no files of a disk machine that waits for its first start, so \
                 there is nothing to import"
            )));
        }
        node.sleep(QUIET_TIME).await; // its peers must know of the choice before they may found the store
        let record = founding::record(node);
        chosen.retain(|kind| record.state_of(kind) != Some(KindState::Founded));
        Ok(chosen)
    }

    /// Waits until the requested kinds have data, and the members have saved that. In a new cluster, this
    /// also requests the kinds of the nodes that join meanwhile.
    async fn await_founding(
        &self,
        node: &Cluster,
        is_new: bool,
        mut requested: BTreeSet<String>,
    ) -> Result<Initialized> {
        let deadline = node.now().saturating_add(self.timeout);
        let mut quiet_at =
            node.now() + if is_new || !requested.is_empty() { QUIET_TIME } else { Duration::ZERO };
        loop {
            let (nodes, _) = founding::survey(node, |_| true).await;
            let record = founding::record(node);
            let mut late = &blank_kinds(&nodes) - &requested;
            late.retain(|kind| is_new && matches!(record.state_of(kind), None | Some(KindState::Requested)));
            if !late.is_empty() {
                let unrecorded =
                    late.iter().filter(|kind| record.state_of(kind).is_none()).cloned().collect();
                founding::change(node, nodes[0].member.id, false, &as_requested(&unrecorded)).await?;
                requested.extend(late);
                quiet_at = node.now() + QUIET_TIME;
            }
            let is_founded = |kind: &String| record.state_of(kind) == Some(KindState::Founded);
            let is_done = requested.iter().all(is_founded) && nodes.iter().all(|node| node.is_saved);
            if node.now() >= deadline.max(quiet_at) || (is_done && node.now() >= quiet_at) {
                return Ok(describe(node, &nodes, is_new, &requested));
            }
            node.sleep(POLL).await;
        }
    }
}

fn as_requested(kinds: &BTreeSet<String>) -> Vec<(String, KindState)> {
    kinds.iter().map(|kind| (kind.clone(), KindState::Requested)).collect()
}

fn describe(node: &Cluster, nodes: &[Surveyed], is_new: bool, requested: &BTreeSet<String>) -> Initialized {
    let record = founding::record(node);
    let reason = |kind: &String| {
        let obstacle =
            nodes.iter().filter(|node| node.member.kind == *kind).find_map(|node| node.obstacle.clone());
        obstacle.unwrap_or_else(|| match Store::is_kind(kind) {
            true => "it may start, but has not yet. `devts store status` shows what it needs".into(),
            false => "it may start, but has not yet. See the logs of its instances".into(),
        })
    };
    let waiting =
        BTreeMap::from_iter(blank_kinds(nodes).into_iter().map(|kind| (kind.clone(), reason(&kind))));
    let with_data = record.kinds_with_data().filter(|kind| !waiting.contains_key(*kind)).map(String::from);
    let (created, existing) = with_data.partition(|kind| requested.contains(kind));
    let id = Some(record.id).filter(|id| id.state != IdState::Draft);
    Initialized { id, is_new, created, existing, waiting }
}
