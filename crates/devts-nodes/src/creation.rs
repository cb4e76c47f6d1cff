//! Creates a cluster, or further kinds in it, as `devts init` does. Not part of the public API.

use devts::__private::founding::{self, ClusterId, Holding, IdState, KindState, Surveyed};
use devts::errors::RequestError;
use devts::{Cluster, Error, Member, Result};
use devts_store::__private::ChooseImport;
use devts_store::Store;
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
    /// The kinds that were retired or half restored, and serve their data again.
    pub resumed: Vec<String>,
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

/// Why a cluster that does not exist cannot be created now.
pub(crate) const CREATION_REFUSED: &str = "another command has just created the cluster, or an instance that has \
    the data of a cluster is joining. Check the instances, and retry";

/// Describes a member that has not served a request about the record.
pub(crate) fn describe_silence(member: &Member, error: &RequestError) -> String {
    let address = member.address;
    match error {
        RequestError::NoHandler { .. } => format!(
            "the instance at {address} runs devts 0.1, which has no cluster record. Complete the upgrade first, \
             or use the command of that release. An upgraded cluster needs no `init`"
        ),
        error => format!("the instance at {address} may have data, and does not respond: {error}"),
    }
}

/// Surveys the members for which `is_wanted` holds. Fails if one may have data that the result does not show,
/// because it does not respond, or is still reading its directory after `timeout`.
pub(crate) async fn survey_all(
    node: &Cluster,
    timeout: Duration,
    is_wanted: impl Fn(&Member) -> bool,
) -> std::result::Result<Vec<Surveyed>, String> {
    let deadline = node.now().saturating_add(timeout);
    loop {
        let (nodes, errors) = founding::survey(node, &is_wanted).await;
        let has_left =
            |error: &_| matches!(error, RequestError::PeerDown { .. } | RequestError::NotMember { .. });
        if let Some((member, error)) = errors.iter().find(|(_, error)| !has_left(error)) {
            return Err(describe_silence(member, error));
        }
        let Some(loading) = nodes.iter().find(|node| node.holding == Holding::Unknown) else {
            return Ok(nodes);
        };
        if node.now() >= deadline {
            let Member { address, kind, .. } = &loading.member;
            return Err(format!(
                "the instance at {address} is still loading the data of `{kind}`: retry later"
            ));
        }
        node.sleep(POLL).await;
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
        let nodes = survey_all(node, self.timeout, |_| true).await.map_err(Error::msg)?;
        let member = nodes.first().ok_or_else(|| Error::msg("the cluster has no members left"))?.member.id;
        let mut requested = self.listed_kinds_without_data(node, &nodes)?;
        if let Some(instance) = self.import_from {
            requested.extend(self.choose_import(node, &nodes, instance).await?);
        }
        let resumed = &requested - &blank_kinds(&nodes);
        let first_kinds = &requested | &blank_kinds(&nodes);
        let is_new = founding::change(node, member, true, &as_requested(&first_kinds)).await?;
        if is_new {
            requested = first_kinds;
        } else if !founding::change(node, member, false, &as_requested(&requested)).await? {
            return Err(Error::msg(CREATION_REFUSED));
        }
        let mut done = self.await_founding(node, is_new, requested).await?;
        done.resumed = done.created.extract_if(.., |kind| resumed.contains(kind)).collect();
        Ok(done)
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

    /// Returns the stores that have accepted the choice, except those whose data is merely missing. An
    /// earlier choice is revoked first.
    async fn choose_import(
        &self,
        node: &Cluster,
        nodes: &[Surveyed],
        instance: SocketAddr,
    ) -> Result<Vec<String>> {
        let blank = blank_kinds(nodes);
        let is_listed = |kind: &String| self.kinds.is_empty() || self.kinds.contains(kind);
        let is_waiting_store =
            |kind: &String| is_listed(kind) && Store::is_kind(kind) && blank.contains(kind);
        let stores = nodes.iter().map(|node| &node.member).filter(|member| is_waiting_store(&member.kind));
        let (own, others): (Vec<_>, Vec<_>) = stores.partition(|member| member.address == instance);
        for member in others.iter().filter(|other| own.iter().any(|own| own.kind == other.kind)) {
            node.request(member.id, ChooseImport { is_chosen: false }).await?;
        }
        let record = founding::record(node); // a store that may start does so as soon as it has the choice
        let mut chosen = Vec::new();
        for member in own {
            if node.request(member.id, ChooseImport { is_chosen: true }).await? {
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
        chosen.retain(|kind| record.state_of(kind) != Some(KindState::Founded));
        Ok(chosen)
    }

    /// Waits until all requested kinds have data, and the members have saved that. In a new cluster, this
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
            let is_settled = |node: &Surveyed| node.is_saved && node.holding != Holding::Unknown;
            // The survey is older than the record, and another command may have requested further kinds.
            let may_start = |node: &&Surveyed| node.holding == Holding::Blank && node.obstacle.is_none();
            let starting = nodes.iter().filter(may_start).map(|node| node.member.kind.clone()).collect();
            let has_data = blank_kinds(&nodes).is_disjoint(&(&requested | &starting));
            let is_done = has_data && requested.iter().all(is_founded) && nodes.iter().all(is_settled);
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
    let unfounded = requested.iter().filter(|kind| record.state_of(kind) != Some(KindState::Founded));
    let waiting = blank_kinds(nodes).into_iter().chain(unfounded.cloned());
    let waiting = BTreeMap::from_iter(waiting.map(|kind| (kind.clone(), reason(&kind))));
    let with_data = record.kinds_with_data().filter(|kind| !waiting.contains_key(*kind)).map(String::from);
    let (created, existing) = with_data.partition(|kind| is_new || requested.contains(kind));
    let id = Some(record.id).filter(|id| id.state != IdState::Draft);
    Initialized { id, is_new, created, resumed: Vec::new(), existing, waiting }
}
