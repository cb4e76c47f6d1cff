//! Status queries: the leader and the voters, each node's progress, and the holders of leases. The `devts`
//! command, the live page and the metrics all use them.

pub(crate) mod leader;
pub(crate) mod overview;
pub(crate) mod voter;

use crate::lease_state::runs::Runs;
use crate::storage::archive::is_store_kind;
use crate::support::stamp::Stamp;
use devts::__private::ErasedFuture;
use devts::errors::RequestError;
use devts::{Cluster, Event, Member, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a node may take to respond.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The status of one node of a store. See [`status()`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// Whether the node is the leader and has a responsive quorum, so that writes can succeed. If a cluster
    /// contains two stores of one kind, only one of them has such a node.
    pub leads: bool,
    /// Whether the node is a voter, and does not abstain because its disk is an old copy.
    pub votes: bool,
    /// The number of voters. 0 if the node has not joined a store yet, or its disk is failing.
    pub voters: u64,
    /// The node's current Raft term.
    pub term: u64,
    /// The index of the last Raft log entry that the node has applied.
    pub applied: u64,
    /// The number of writes at this node that are waiting to be committed.
    pub waiting: u64,
    /// The number of leases that this node holds.
    pub holds: u64,
    /// All leases in this node's replica.
    pub leases: Vec<LeaseInfo>,
    /// How many failures the store survives, as this node sees it. `None` if the node has not joined a store.
    pub availability: Option<Availability>,
    /// The condition of the node's own replica. It is always present in the status that a node reports.
    pub replica: Option<ReplicaStatus>,
}

impl Status {
    /// Fills in [`LeaseInfo::runs`] from the outcomes by lease name.
    pub(crate) fn add_runs(&mut self, mut runs: BTreeMap<String, Runs>) {
        self.leases.iter_mut().for_each(|lease| lease.runs = runs.remove(&lease.name));
    }
}

/// The condition of one replica. See [`Status::replica`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The [id](crate::StoreHandle::id) of the store that the node belongs to, if any.
    pub store_id: Option<u64>,
    /// Whether the store lets its instance pass [`can_serve`](devts::Process::can_serve).
    pub can_serve: bool,
    /// Why the node is not [ready](devts::Process::ready).
    pub problem: Option<String>,
    /// The index up to which the state machine has applied the Raft log, or `None` if it has no state. For a
    /// [`DiskMachine`](crate::DiskMachine), this can be far below [`Status::applied`].
    pub machine_applied: Option<u64>,
    /// The size of the Raft log on the node's disk, including what it keeps for followers that are behind.
    pub log_bytes: u64,
    /// During a transfer, how much of a snapshot the node has received, or later how much it has installed.
    pub transfer_bytes: Option<u64>,
    /// The approximate size of that snapshot, if it is known.
    pub transfer_size: Option<u64>,
    /// The index of the command after which the state was last compared with a peer's, and when that was.
    pub compared: Option<(u64, Stamp)>,
    /// Whether the state differs from that of a running peer, or from its own replay.
    pub differs: bool,
    /// The last address of each voter that is not running, or `None` if this process has never seen that
    /// voter.
    pub absent_voters: Vec<Option<SocketAddr>>,
    /// The [zone](devts::Builder::zone) of the node.
    pub zone: Option<String>,
    /// Whether the node is set [never to vote](devts::Builder::vote).
    pub never_votes: bool,
    /// Whether the node counts among the voters, although [`Status::votes`] is false.
    pub(crate) is_abstaining_voter: bool,
}

/// How many failures a store survives. See [`Status::availability`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Availability {
    /// How many more voters can fail before the store loses its quorum.
    pub failures_tolerated: u64,
    /// If that is less than `expect` and the number of instances suggest: the cause, and what to do about it.
    /// It also reports replicas whose states differ or cannot be compared, and peers that have another store.
    pub problem: Option<String>,
    /// Whether the store keeps its quorum if any one [zone](devts::Builder::zone) is lost. `None` if no voter
    /// or spare has a zone.
    pub survives_zone_loss: Option<bool>,
}

/// The replicated state of a lease. Times are from the holder's wall clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The name of the lease.
    pub name: String,
    /// The node that holds the lease, or `None` if it has been released.
    pub node: Option<NodeId>,
    /// The fencing token of the last holder.
    pub fence: u64,
    /// The greatest number committed by [`Lease::once`](super::Lease::once).
    pub last: Option<u64>,
    /// When the last holder acquired the lease.
    pub since: Stamp,
    /// When the lease expires unless it is renewed.
    pub until: Stamp,
    /// How long the lease is valid without a renewal.
    pub duration: Duration,
    /// The due time that its [`Schedule`](super::Schedule) is waiting for or currently running. `None`
    /// without a schedule.
    pub next_run: Option<Stamp>,
    /// The due time of the last run that completed.
    pub last_run: Option<Stamp>,
    /// The outcomes of the lease's schedule. `None` if it has no schedule.
    // Filled in from `RunsRequest`: a serialized field would change the schema fingerprint of
    // `StatusRequest`.
    #[serde(skip)]
    pub runs: Option<Runs>,
}

/// Requests a node's status. CBOR has named fields, which keeps the request compatible across releases.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.status", codec = "cbor", reply = Status, background)]
pub(crate) struct StatusRequest {}

/// Requests the outcomes of all schedules, by lease name.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.runs", codec = "cbor", reply = BTreeMap<String, Runs>, background)]
pub(crate) struct RunsRequest {}

/// Returns a sort key by which the most up-to-date node is the greatest. It includes the term, because a
/// deposed leader may still claim to lead.
pub fn status_rank(status: &Status) -> (Option<u64>, u64) {
    (status.leads.then_some(status.term), status.applied)
}

/// Queries the status of every store node in the cluster. The result is empty if the cluster has no store.
///
/// A node that does not respond within 2 s is listed with an error. For the status of this node alone,
/// [`StoreHandle::local_status`](crate::StoreHandle::local_status) waits for no peer.
///
/// # Examples
///
/// ```
/// use devts_store::{Store, status};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::temporary()?;
/// let node = process.join(Store::on(process.disk("store")?)).await?;
/// for (id, status) in status(&node).await {
///     println!("node {id} has applied index {}", status?.applied);
/// }
/// # process.stop().await }) }
/// ```
pub async fn status(cluster: &Cluster) -> Vec<(NodeId, Result<Status, RequestError>)> {
    status_within(cluster, STATUS_TIMEOUT)
        .await
        .into_iter()
        .map(|(member, response)| (member.id, response))
        .collect()
}

/// Returns each store node with its response. Nodes of the same kind belong to the same store.
pub async fn status_within(
    cluster: &Cluster,
    timeout: Duration,
) -> Vec<(Member, Result<Status, RequestError>)> {
    let view = cluster.view();
    let nodes = view.iter().filter(|member| is_store_kind(member.base_kind())).cloned();
    let query = async |node: Member| {
        let status = status_of(cluster, node.id, timeout).await;
        (node, status)
    };
    join_all(nodes.map(query)).await
}

#[inline(never)]
fn status_of(
    cluster: &Cluster,
    node: NodeId,
    timeout: Duration,
) -> ErasedFuture<'_, Result<Status, RequestError>> {
    ErasedFuture::new(async move {
        let mut status = cluster.request(node, StatusRequest {}).timeout(timeout).await?;
        if status.leases.iter().any(|lease| lease.next_run.is_some()) {
            status.add_runs(cluster.request(node, RunsRequest {}).timeout(timeout).await?);
        }
        Ok(status)
    })
}

/// The leases of a store. See [`leases()`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leases {
    /// The leases as reported by the current leader.
    Current(Vec<LeaseInfo>),
    /// There is no leader, so these are the last known leases. Their holders may have lost them.
    LastKnown(Vec<LeaseInfo>),
}

/// Returns all leases of the store in this cluster, or `None` if the cluster has no store.
///
/// If there are several stores, this prefers the one that the calling node belongs to, and then the one
/// without a [`Machine`](super::Machine).
///
/// # Examples
///
/// ```
/// use devts_store::{Leases, Store, leases};
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::temporary()?;
/// let node = process.join(Store::on(process.disk("store")?)).await?;
/// if let Some(Leases::Current(leases)) = leases(&node).await? {
///     for lease in leases {
///         println!("{} is held by {:?} until {}", lease.name, lease.node, lease.until);
///     }
/// }
/// # process.stop().await }) }
/// ```
///
/// # Errors
///
/// Fails if no node of the store responds.
pub async fn leases(cluster: &Cluster) -> Result<Option<Leases>, RequestError> {
    let view = cluster.view();
    let kinds = view.iter().filter(|member| is_store_kind(member.base_kind())).map(|member| &member.kind);
    match kinds.min_by_key(|kind| (*kind != cluster.kind(), *kind)) {
        Some(kind) => leases_of(cluster, kind).await,
        None => Ok(None),
    }
}

/// Returns the leases of the store whose nodes have this kind.
#[doc(hidden)]
pub async fn leases_of(cluster: &Cluster, kind: &str) -> Result<Option<Leases>, RequestError> {
    collect_leases(cluster, kind).await
}

#[inline(never)]
fn collect_leases<'a>(
    cluster: &'a Cluster,
    kind: &'a str,
) -> ErasedFuture<'a, Result<Option<Leases>, RequestError>> {
    ErasedFuture::new(async move {
        let mut known = Vec::new();
        let mut last = None;
        for (_, response) in
            status_within(cluster, STATUS_TIMEOUT).await.into_iter().filter(|(node, _)| node.kind == kind)
        {
            match response {
                Ok(status) => known.push(status),
                Err(error) => last = Some(error),
            }
        }
        match (known.into_iter().max_by_key(status_rank), last) {
            (Some(status), _) if status.leads => Ok(Some(Leases::Current(status.leases))),
            (Some(status), _) => Ok(Some(Leases::LastKnown(status.leases))),
            (None, Some(error)) => Err(error),
            (None, None) => Ok(None),
        }
    })
}
