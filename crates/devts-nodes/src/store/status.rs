//! What the nodes of a store know about it: who leads and votes, how far each node is, and who has which lease. The command `devts`, the live page
//! and the metrics have their figures from here.

use crate::clock::Stamp;
use crate::store::lease_state::runs::Runs;
use crate::store::machine::erased::is_store_kind;
use devts::{Cluster, Event, Member, NodeId, RequestError};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// For how long a node may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// What one node of a store knows. See [`status`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// Whether it leads a majority that answers, so that writes are possible. Of two stores that have met only one goes on, and has such a node.
    pub leads: bool,
    /// Whether it has a vote.
    pub votes: bool,
    /// The number of votes in the store. 0: the node does not belong to a store yet, or its disk fails.
    pub voters: u64,
    /// The number of the last election, which Raft calls its term.
    pub term: u64,
    /// The node's position: the number of the last write in its map.
    pub applied: u64,
    /// The number of writes that wait for a majority at this node.
    pub waiting: u64,
    /// The number of leases with which this node works.
    pub holds: u64,
    /// All leases that this node knows.
    pub leases: Vec<LeaseInfo>,
}

/// A lease, as the nodes of a store know it. Times are those of the holder's wall clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// Its name.
    pub name: String,
    /// The node that has it. `None`: nobody.
    pub node: Option<NodeId>,
    /// The fence of the last holder.
    pub fence: u64,
    /// The greatest number of [`Lease::once`](super::Lease::once).
    pub last: Option<u64>,
    /// When the last holder got it.
    pub since: Stamp,
    /// When it ends, unless the holder renews it.
    pub until: Stamp,
    /// For how long it is valid without a renewal. 0: the asked node runs an earlier release.
    pub duration: Duration,
    /// For which time its [`Schedule`](super::Schedule) waits, or runs the work now. `None`: it has none.
    pub next_run: Option<Stamp>,
    /// The due time of the last run that has succeeded.
    pub last_run: Option<Stamp>,
    /// The outcomes of its schedule. `None` if it has no schedule, or the queried node runs a previous version.
    // Filled in from `AskRuns`: a serialized field would change the schema fingerprint of `AskStatus`.
    #[serde(skip)]
    pub runs: Option<Runs>,
}

/// Asks a node what it knows. Fields go by their names, so that other releases can ask, too.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.status", codec = "cbor", reply = Status)]
pub(crate) struct AskStatus {}

/// Asks a node for the outcomes of all schedules, by the name of their lease.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.runs", codec = "cbor", reply = BTreeMap<String, Runs>)]
pub(crate) struct AskRuns {}

impl Status {
    /// The node with the greatest knows most about the leases. A leader that another one has replaced may not know that yet.
    pub(crate) fn rank(&self) -> (Option<u64>, u64) {
        (self.leads.then_some(self.term), self.applied)
    }
}

/// Asks all nodes of the stores in this cluster what they know. Empty if the cluster has no store.
///
/// ```
/// use devts_nodes::store::{Store, status};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let directory = std::env::temp_dir().join(format!("devts-status-{}", std::process::id()));
/// let node = devts::join((), Store::open(&directory)?).expect(1).await?;
/// for (id, status) in status(&node).await {
///     println!("node {id} has the writes up to {}", status?.applied);
/// }
/// # node.stop().await?;
/// # std::fs::remove_dir_all(directory)?;
/// # Ok(()) }) }
/// ```
pub async fn status(cluster: &Cluster) -> Vec<(NodeId, Result<Status, RequestError>)> {
    status_within(cluster, PATIENCE).await.into_iter().map(|(member, answer)| (member.id, answer)).collect()
}

/// Each node with its answer. Those of one kind belong to one store.
pub(crate) async fn status_within(
    cluster: &Cluster,
    patience: Duration,
) -> Vec<(Member, Result<Status, RequestError>)> {
    let view = cluster.view();
    let nodes = view.iter().filter(|member| is_store_kind(&member.kind)).cloned();
    let ask = async |node: Member| {
        let status = status_of(cluster, node.id, patience).await;
        (node, status)
    };
    join_all(nodes.map(ask)).await
}

async fn status_of(cluster: &Cluster, node: NodeId, timeout: Duration) -> Result<Status, RequestError> {
    let mut status = cluster.request(node, AskStatus {}).timeout(timeout).await?;
    if status.leases.iter().any(|lease| lease.next_run.is_some()) {
        let mut runs = match cluster.request(node, AskRuns {}).timeout(timeout).await {
            Err(RequestError::NoHandler { .. }) => BTreeMap::new(), // the previous version
            answer => answer?,
        };
        status.leases.iter_mut().for_each(|lease| lease.runs = runs.remove(&lease.name));
    }
    Ok(status)
}

/// The leases of a store. See [`leases`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leases {
    /// The node that leads has these.
    Current(Vec<LeaseInfo>),
    /// No node leads. So these owners may have lost their leases, and nobody can know that.
    LastKnown(Vec<LeaseInfo>),
}

/// All leases of the store in this cluster. `None` if the cluster has no store. Of several stores it is that of the caller's node, else the one without a
/// [`Machine`](super::Machine).
///
/// ```
/// use devts_nodes::store::{Leases, Store, leases};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let directory = std::env::temp_dir().join(format!("devts-leases-{}", std::process::id()));
/// let node = devts::join((), Store::open(&directory)?).expect(1).await?;
/// if let Some(Leases::Current(leases)) = leases(&node).await? {
///     for lease in leases {
///         println!("{} is at {:?} until {}", lease.name, lease.node, lease.until);
///     }
/// }
/// # node.stop().await?;
/// # std::fs::remove_dir_all(directory)?;
/// # Ok(()) }) }
/// ```
///
/// # Errors
/// If no node of the store answers.
pub async fn leases(cluster: &Cluster) -> Result<Option<Leases>, RequestError> {
    let view = cluster.view();
    let own = view.member(cluster.id()).map(|member| &member.kind);
    let kinds = view.iter().map(|member| &member.kind).filter(|kind| is_store_kind(kind));
    match kinds.min_by_key(|kind| (Some(*kind) != own, *kind)) {
        Some(kind) => leases_of(cluster, kind).await,
        None => Ok(None),
    }
}

/// The leases of the store whose nodes have this kind.
#[doc(hidden)]
pub async fn leases_of(cluster: &Cluster, kind: &str) -> Result<Option<Leases>, RequestError> {
    let (mut known, mut last) = (Vec::new(), None);
    for (_, answer) in
        status_within(cluster, PATIENCE).await.into_iter().filter(|(node, _)| node.kind == kind)
    {
        match answer {
            Ok(status) => known.push(status),
            Err(error) => last = Some(error),
        }
    }
    match (known.into_iter().max_by_key(Status::rank), last) {
        (Some(status), _) if status.leads => Ok(Some(Leases::Current(status.leases))),
        (Some(status), _) => Ok(Some(Leases::LastKnown(status.leases))),
        (None, Some(error)) => Err(error),
        (None, None) => Ok(None),
    }
}
