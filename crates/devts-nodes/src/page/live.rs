//! The data of the page, as server-sent events: membership, links, counters, the nodes and leases of a
//! `Store`, and the entries of a `Kv`.
//!
//! Each response ends immediately, and the browser sends a request every second. With this polling, a proxy
//! cannot hold updates back in its buffer, an open page does not block a graceful shutdown, and any number of
//! tabs can share the few connections that a browser opens per server.

use super::entries::{Rows, rows};
use super::{BUSY_TIMEOUT, HttpError, Page, unavailable};
use crate::Stamp;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use devts::errors::RequestError;
use devts::membership::{GUEST, Membership, MembershipEvent, PeerEvent};
use devts::remote::{KnownNode, NodeState};
use devts::stats::{PeerStats, Way};
use devts::{Cluster, Member, NodeId};
use devts_store::__private::sync::lock;
use devts_store::__private::{StoreOverview, status_rank, status_within};
use devts_store::{LeaseInfo, RunOutcome, Runs, Status};
use futures_util::{FutureExt, stream};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash, Hasher};

/// How many seconds a replaced process stays on the page. It is not shown if it was replaced before this node
/// joined.
const REPLACED: f64 = 600.0;
/// The number of membership changes that are kept for browsers that poll late.
const CHANGES: usize = 1000;

/// Responds with everything that has changed since the response that the browser names in `Last-Event-ID`.
pub(super) async fn live(
    State(page): State<Page>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, HttpError> {
    let mut seen = seen(&headers);
    let [changes, nodes, entries, store_state] = &mut seen;
    let mut events = lock(&page.changes).since(changes, &page.cluster);
    events.push(tick(&page.cluster, nodes).await?);
    events.extend(
        StoreJson::now(&page.cluster, store_state).await.map(|store_state| event("store", &store_state)),
    );
    if let Some(store) = &page.store {
        match rows(store, entries).await? {
            Rows::Changed(rows) => events.push(event("entries", &rows)),
            Rows::Unchanged => {}
            Rows::Busy => events.push(event("busy", &())),
        }
    }
    let id = seen.map(|part| part.map_or(String::new(), |part| format!("{part:x}"))).join("-");
    events.push(Event::default().id(id));
    Ok(Sse::new(stream::iter(events.into_iter().map(Ok::<_, Infallible>))))
}

/// Parses `Last-Event-ID`: the number of the last membership change, a hash of the nodes, the digest of the
/// `Kv`, and a hash of the `Store` status.
fn seen(headers: &HeaderMap) -> [Option<u64>; 4] {
    let id = headers.get("last-event-id").and_then(|id| id.to_str().ok()).unwrap_or_default();
    let mut parts = id.split('-').map(|part| u64::from_str_radix(part, 16).ok());
    std::array::from_fn(|_| parts.next().flatten())
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn event(name: &str, data: &impl Serialize) -> Event {
    Event::default().event(name).json_data(data).expect("these types always serialize to JSON")
}

// ---- members ----

#[derive(Hash, Serialize)]
struct MemberJson {
    id: String,
    boot: u64,
    kind: String,
    address: String,
    ready: bool,
}

impl From<KnownNode> for MemberJson {
    fn from(node: KnownNode) -> MemberJson {
        let KnownNode { id, boot, kind, address, ready, .. } = node;
        MemberJson { id: id.to_string(), boot, kind, address: address.to_string(), ready }
    }
}

impl From<&Member> for MemberJson {
    fn from(member: &Member) -> MemberJson {
        KnownNode::from(member).into()
    }
}

#[derive(Serialize)]
struct Members {
    me: String,
    members: Vec<MemberJson>,
}

#[derive(Serialize)]
struct MemberChangeJson {
    what: &'static str,
    member: Option<MemberJson>,
    text: String,
}

/// A numbered backlog of recent membership changes.
#[derive(Debug)]
pub(super) struct Changes {
    membership: Membership,
    backlog: VecDeque<Event>,
    /// The number of the last change.
    last: u64,
}

impl Changes {
    pub(super) fn new(cluster: &Cluster) -> Changes {
        // Start at a pseudo-random number, so that a change number from another process is not mistaken for
        // one of ours.
        let last = hash(&(cluster.id(), cluster.wall())) >> 1;
        Changes { membership: cluster.membership(), backlog: VecDeque::new(), last }
    }

    /// Returns the changes after `seen`, or the full member list if they are not in the backlog.
    fn since(&mut self, seen: &mut Option<u64>, cluster: &Cluster) -> Vec<Event> {
        while let Some(Some(change)) = self.membership.next().now_or_never() {
            self.last += 1;
            match change {
                MembershipEvent::Changed { event: change, .. } => {
                    self.backlog.push_back(event("change", &changed(&change)));
                }
                _ => self.backlog.clear(), // a full view: the first item, or the one after a lag
            }
            if self.backlog.len() > CHANGES {
                self.backlog.pop_front();
            }
        }
        let missing = seen.replace(self.last).and_then(|seen| self.last.checked_sub(seen));
        let backlog =
            missing.and_then(|missing| self.backlog.len().checked_sub(usize::try_from(missing).ok()?));
        if let Some(first) = backlog {
            return self.backlog.range(first..).cloned().collect();
        }
        let members = cluster.view().iter().map(MemberJson::from).collect();
        vec![event("members", &Members { me: cluster.id().to_string(), members })]
    }
}

fn changed(change: &PeerEvent) -> MemberChangeJson {
    let (what, member) = match change {
        PeerEvent::Joined(member) => ("joined", member),
        PeerEvent::Updated(member) => ("updated", member),
        PeerEvent::Left(member) => ("left", member),
        PeerEvent::Failed(member) => ("failed", member),
        PeerEvent::Rejoined(member) => ("returned", member),
        PeerEvent::Incompatible(notice) => {
            return MemberChangeJson { what: "notice", member: None, text: notice.to_string() };
        }
        other => return MemberChangeJson { what: "notice", member: None, text: format!("{other:?}") },
    };
    MemberChangeJson { what, member: Some(member.into()), text: String::new() }
}

// ---- links and rates ----

/// The state of one peer. The field names are short because this is sent often.
#[derive(Hash, Serialize)]
struct Peer {
    id: String,
    /// The nodes that relay the link; `None` if there is no link.
    via: Option<Vec<String>>,
    suspected: bool,
    excluded: bool,
    lag: u64,
}

impl From<&PeerStats> for Peer {
    fn from(peer: &PeerStats) -> Peer {
        let via = match &peer.way {
            Way::Stream => Some(Vec::new()),
            Way::Through(nodes) => Some(nodes.iter().map(ToString::to_string).collect()),
            _ => None,
        };
        Peer {
            id: peer.node.to_string(),
            via,
            suspected: peer.is_suspected,
            excluded: peer.is_slow,
            lag: peer.lag.map_or(0, |lag| lag.events),
        }
    }
}

/// This node's current view of the other nodes.
#[derive(Hash, Serialize)]
struct Nodes {
    peers: Vec<Peer>,
    /// Nodes that failed and have not returned, as `devts members` lists them.
    failed: Vec<MemberJson>,
    /// Failed nodes whose address now has another member of the same kind, which means that they were
    /// restarted. A member of another kind can be part of the process in which the node has failed.
    replaced: Vec<MemberJson>,
}

/// The periodic update. It includes the nodes only if they have changed.
#[derive(Serialize)]
struct Tick {
    emitted: u64,
    delivered: u64,
    #[serde(flatten)]
    nodes: Option<Nodes>,
}

async fn tick(cluster: &Cluster, seen: &mut Option<u64>) -> Result<Event, HttpError> {
    let stats = cluster.stats().await.map_err(unavailable)?;
    let (members, gone): (Vec<KnownNode>, Vec<KnownNode>) = cluster
        .nodes_of(cluster.id())
        .await
        .map_err(unavailable)?
        .into_iter()
        .filter(|node| node.state != NodeState::Left && node.kind != GUEST)
        .partition(|node| node.state != NodeState::Down);
    let is_replaced = |gone: &KnownNode| {
        members.iter().any(|member| member.address == gone.address && member.kind == gone.kind)
    };
    let (replaced, failed): (Vec<_>, Vec<_>) = gone.into_iter().partition(is_replaced);
    let nodes = Nodes {
        peers: stats.peers.iter().filter(|peer| peer.is_member).map(Peer::from).collect(),
        failed: failed.into_iter().map(MemberJson::from).collect(),
        replaced: replaced
            .into_iter()
            .filter(|node| node.gone_for.is_some_and(|time| time < REPLACED))
            .map(MemberJson::from)
            .collect(),
    };
    let counted = &stats.counted.engine;
    let emitted = counted.events_emitted;
    let delivered = counted.events_delivered;
    let known = seen.replace(hash(&nodes));
    Ok(event("tick", &Tick { emitted, delivered, nodes: (known != *seen).then_some(nodes) }))
}

// ---- the nodes and leases of a `Store` ----

#[derive(Hash, Serialize)]
struct StoreJson {
    stores: Vec<StoreOverview>,
    nodes: Vec<Replica>,
    leases: Vec<LeaseJson>,
}

#[derive(Hash, Serialize)]
struct Replica {
    id: String,
    /// The node kind, which tells the stores of a cluster apart.
    store: String,
    /// `None` if the node did not respond.
    knows: Option<Status>,
}

/// A lease. Times are in milliseconds since the Unix epoch.
#[derive(Hash, Serialize)]
struct LeaseJson {
    lease: String,
    store: String,
    node: Option<String>,
    since: u64,
    until: u64,
    /// The last and the next due time of the lease's schedule.
    last_run: Option<u64>,
    next_run: Option<u64>,
    runs: Option<OutcomesJson>,
}

/// The outcomes of a schedule's runs.
#[derive(Hash, Serialize)]
struct OutcomesJson {
    completed: u64,
    failed: u64,
    interrupted: u64,
    skipped: u64,
    /// The unfinished run and the recent runs that did not complete, newest first.
    notable: Vec<NotableRunJson>,
}

#[derive(Hash, Serialize)]
struct NotableRunJson {
    due: u64,
    state: String,
    count: u64,
    attempts: u32,
    node: Option<String>,
    cause: String,
}

impl OutcomesJson {
    fn new(runs: Runs, members: &[NodeId]) -> OutcomesJson {
        let Runs { completed, failed, interrupted, skipped, current, recent, .. } = runs;
        let current = current.and_then(|run| {
            let state = match (&run.awaits_retry, run.node) {
                (Some(_), _) => "awaits a retry",
                (None, Some(node)) if !members.contains(&node) => "awaits a takeover",
                _ if run.attempt > 1 => "retrying",
                // A first attempt is routine, and a row for each would make the table flicker.
                _ => return None,
            };
            Some(NotableRunJson {
                due: run.due.millis(),
                state: state.into(),
                count: 1,
                attempts: run.attempt,
                node: run.node.map(|node| node.to_string()),
                cause: run.awaits_retry.map(|(_, cause)| cause).unwrap_or_default(),
            })
        });
        let problems = recent.into_iter().rev().filter(|record| record.outcome != RunOutcome::Completed);
        let problems = problems.map(|record| NotableRunJson {
            due: record.due.millis(),
            state: record.outcome.to_string(),
            count: record.count,
            attempts: record.attempts,
            node: record.node.map(|node| node.to_string()),
            cause: record.cause,
        });
        OutcomesJson {
            completed,
            failed,
            interrupted,
            skipped,
            notable: current.into_iter().chain(problems).collect(),
        }
    }
}

impl StoreJson {
    /// Queries the status of all `Store` nodes. Returns `None` if it has not changed since `seen`, or if
    /// there is no `Store`.
    async fn now(cluster: &Cluster, seen: &mut Option<u64>) -> Option<StoreJson> {
        let store_state = StoreJson::of(status_within(cluster, BUSY_TIMEOUT).await);
        let new = if store_state.nodes.is_empty() { None } else { Some(hash(&store_state)) };
        (std::mem::replace(seen, new) != new).then_some(store_state)
    }

    /// Combines the responses. The leases of each store are taken from its most up-to-date node.
    fn of(mut responses: Vec<(Member, Result<Status, RequestError>)>) -> StoreJson {
        let stores = StoreOverview::of_all(&responses);
        let mut known: Vec<(String, &mut Status)> = responses
            .iter_mut()
            .filter_map(|(node, response)| Some((node.kind.clone(), response.as_mut().ok()?)))
            .collect();
        known.sort_by_key(|(_, status)| status_rank(status));
        let leases: BTreeMap<String, Vec<LeaseInfo>> =
            known.into_iter().map(|(kind, status)| (kind, std::mem::take(&mut status.leases))).collect();
        let members: Vec<NodeId> = responses.iter().map(|(node, _)| node.id).collect();
        let shown = |(node, status): (Member, Result<Status, _>)| Replica {
            id: node.id.to_string(),
            store: node.kind,
            knows: status.ok(),
        };
        let leases = leases.iter().flat_map(|(store, leases)| leases.iter().map(move |lease| (store, lease)));
        StoreJson {
            stores,
            nodes: responses.into_iter().map(shown).collect(),
            leases: leases.map(|(store, lease)| LeaseJson::new(store, lease.clone(), &members)).collect(),
        }
    }
}

impl LeaseJson {
    fn new(store: &str, lease: LeaseInfo, members: &[NodeId]) -> LeaseJson {
        let LeaseInfo { name, node, since, until, last_run, next_run, runs, .. } = lease;
        let node = node.map(|node| node.to_string());
        let [last_run, next_run] = [last_run, next_run].map(|run| run.map(Stamp::millis));
        let runs = runs.map(|runs| OutcomesJson::new(runs, members));
        LeaseJson {
            lease: name,
            store: store.into(),
            node,
            since: since.millis(),
            until: until.millis(),
            last_run,
            next_run,
            runs,
        }
    }
}
