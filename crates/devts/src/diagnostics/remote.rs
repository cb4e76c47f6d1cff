//! Diagnostics from another member: the nodes that it knows, why it considers one of them down, and the state
//! of its queues.
//!
//! Query a member with [`crate::Cluster::nodes_of`], [`crate::Cluster::why_from`] or
//! [`crate::Cluster::stats_of`]. It responds even while its handlers are busy. Later versions may add fields,
//! which older binaries ignore.

pub use crate::diagnostics::names::{Name, Names};

use crate::diagnostics::stats::{PeerStats, Queue, Stats, Unit, Way};
use crate::diagnostics::why::{Cause, Fact, Standing, Why};
use crate::members::member::Member;
use crate::message::definitions::Definition;
use devts_codec::encode::Codec;
use devts_proto::NodeId;
use devts_proto::claim::Claim;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A node, as known to the queried member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KnownNode {
    /// The node id.
    #[serde(with = "id")]
    pub id: NodeId,
    /// The boot number of the node's newest known process.
    pub boot: u64,
    /// The node kind.
    pub kind: String,
    /// The node's last known address.
    pub address: SocketAddr,
    /// Whether the node has its state and can serve snapshots to joining nodes of its kind.
    pub ready: bool,
    /// The node's membership state.
    pub state: NodeState,
    /// The seconds since the node failed or left. `None` for a current member, or if that happened before the
    /// queried member joined.
    #[serde(default)]
    pub gone_for: Option<f64>,
}

/// An event that a node handles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HandledEvent {
    /// The wire name.
    pub name: String,
    /// The event version. `None` if the node accepts every version as raw bytes.
    pub version: Option<u16>,
    /// Whether the node accepts the event in CBOR.
    pub cbor: bool,
}

impl HandledEvent {
    pub(crate) fn new(name: &str, definition: Option<&Definition>) -> HandledEvent {
        let cbor = definition.is_none_or(|definition| definition.codec == Codec::Cbor);
        HandledEvent { name: name.into(), version: definition.map(|definition| definition.version), cbor }
    }

    /// Returns whether this handler accepts a CBOR-encoded event with the given name and version.
    pub fn takes_cbor(&self, name: &str, version: u16) -> bool {
        self.cbor && self.name == name && self.version.is_none_or(|known| known == version)
    }
}

/// The membership state of a node, as seen by the queried member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeState {
    /// The node is in the view.
    Member,
    /// The node is in the view, but suspected of having failed. It will be removed unless it refutes the
    /// suspicion or another member can still reach it.
    Suspected,
    /// The node has failed. It is still dialled in case it recovers.
    Down,
    /// The node has left the cluster.
    Left,
    /// The queried member has never known the node, or has forgotten it.
    #[serde(other)]
    Unknown,
}

/// Explains why a node is or is not in the view of the queried member. This is the serializable form of
/// [`Why`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WhyFrom {
    /// The member that was queried.
    #[serde(with = "id")]
    pub by: NodeId,
    /// The node that the explanation is about.
    #[serde(with = "id")]
    pub node: NodeId,
    /// The node's membership state.
    pub state: NodeState,
    /// The seconds since the node failed or left. `None` for a current member, or if that happened before the
    /// queried member joined.
    #[serde(default)]
    pub gone_for: Option<f64>,
    /// How contact with a failed node was lost: `true` if it closed the connection or refuses new ones,
    /// `false` if it stopped responding. `None` if the two nodes had no connection.
    #[serde(default)]
    pub closed: Option<bool>,
    /// The recorded facts, oldest first.
    #[serde(default)]
    pub facts: Vec<FactText>,
    /// The whole explanation as text, with one line per fact.
    pub text: String,
}

/// An entry in a node's membership history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FactText {
    /// The age of the entry in seconds, at the time of the response.
    pub ago: f64,
    /// What happened.
    pub text: String,
}

/// The queues, peers and counters of the queried member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatsFrom {
    /// The member that was queried.
    #[serde(with = "id")]
    pub by: NodeId,
    /// Its queues, by kind.
    #[serde(default)]
    pub queues: Vec<QueueFigures>,
    /// The nodes with which it has exchanged messages.
    #[serde(default)]
    pub peers: Vec<PeerFigures>,
    /// Its cumulative [counters](crate::stats::NodeCounters), by name.
    #[serde(default)]
    pub counters: BTreeMap<String, u64>,
    /// The gauges that it has set with [`crate::Cluster::set_gauge`], by name.
    #[serde(default)]
    pub gauges: BTreeMap<String, u64>,
    /// The counters that it has incremented with [`crate::Cluster::increment_counter`], by name.
    #[serde(default)]
    pub custom_counters: BTreeMap<String, u64>,
    /// The statistics formatted as tables, as [`Stats`] displays them.
    pub text: String,
}

/// Statistics for all queues of one kind. See [`Queue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueFigures {
    /// The name of the queue, which is stable across versions.
    pub name: String,
    /// Whether `held`, `fullest` and `bound` count bytes rather than items.
    pub in_bytes: bool,
    /// The number of queues of this kind.
    pub count: u64,
    /// The total length of all these queues.
    pub held: u64,
    /// The length of the fullest queue.
    pub fullest: u64,
    /// The capacity of each queue, if it is bounded.
    #[serde(default)]
    pub bound: Option<u64>,
    /// How often a caller got an error because a queue was full.
    #[serde(default)]
    pub refused: u64,
    /// How many messages were dropped because a queue was full.
    #[serde(default)]
    pub dropped: u64,
}

/// Statistics for the traffic between the queried member and one of its peers. See [`PeerStats`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerFigures {
    /// The peer's node id.
    #[serde(with = "id")]
    pub node: NodeId,
    /// Whether the peer is in the view.
    pub member: bool,
    /// The number of the member's events that the peer has not acknowledged. `None` if the peer does not
    /// acknowledge directly to this member.
    #[serde(default)]
    pub lacks: Option<u64>,
    /// Whether the peer is excluded from flow control for being too slow.
    #[serde(default)]
    pub excluded: bool,
    /// The seconds since the last frame from the peer.
    #[serde(default)]
    pub silent: Option<f64>,
    /// Whether there is a link to the peer, direct or relayed.
    #[serde(default)]
    pub linked: bool,
    /// The nodes that relay the link.
    #[serde(default, with = "ids")]
    pub through: Vec<NodeId>,
    /// The total size of the peer's events and calls that the queried member has not handled yet, in bytes.
    #[serde(default)]
    pub unhandled: u64,
}

// ---- Building responses ----

impl NodeState {
    fn of(standing: Standing, seen: bool) -> (NodeState, Option<f64>) {
        let gone_for = |time: Duration| seen.then_some(time.as_secs_f64());
        match standing {
            Standing::Member => (NodeState::Member, None),
            Standing::Suspected => (NodeState::Suspected, None),
            Standing::Down(time) => (NodeState::Down, gone_for(time)),
            Standing::Left(time) => (NodeState::Left, gone_for(time)),
            Standing::Unknown => (NodeState::Unknown, None),
        }
    }
}

impl KnownNode {
    pub(crate) fn new(claim: &Claim, standing: Standing, seen: bool) -> KnownNode {
        let (state, gone_for) = NodeState::of(standing, seen);
        KnownNode {
            id: claim.life.node,
            boot: claim.life.boot,
            kind: claim.kind.clone(),
            address: claim.address,
            ready: claim.ready,
            state,
            gone_for,
        }
    }
}

/// Converts a member of the local view.
impl From<&Member> for KnownNode {
    fn from(member: &Member) -> KnownNode {
        KnownNode {
            id: member.id,
            boot: member.boot,
            kind: member.kind.clone(),
            address: member.address,
            ready: member.ready,
            state: NodeState::Member,
            gone_for: None,
        }
    }
}

impl WhyFrom {
    pub(crate) fn new(by: NodeId, why: &Why) -> WhyFrom {
        let (state, gone_for) = NodeState::of(why.state, why.seen);
        let fact = |fact: &Fact| FactText { ago: fact.ago.as_secs_f64(), text: why.words(fact) };
        let facts = why.facts.iter().map(fact).collect();
        let closed = why.cause.map(|cause| cause == Cause::Closed);
        WhyFrom { by, node: why.node, state, gone_for, closed, facts, text: why.to_string() }
    }
}

impl StatsFrom {
    pub(crate) fn new(stats: &Stats) -> StatsFrom {
        let counters = stats.counted.named().into_iter().map(|(name, count)| (name.to_owned(), count));
        let custom = stats.custom_counters.iter().map(|counter| (counter.name.to_owned(), counter.value));
        StatsFrom {
            by: stats.node,
            queues: stats.queues.iter().map(QueueFigures::new).collect(),
            peers: stats.peers.iter().map(PeerFigures::new).collect(),
            counters: counters.collect(),
            gauges: stats.gauges.iter().map(|gauge| (gauge.name.to_owned(), gauge.value)).collect(),
            custom_counters: custom.collect(),
            text: stats.to_string(),
        }
    }
}

impl QueueFigures {
    fn new(queue: &Queue) -> QueueFigures {
        QueueFigures {
            name: queue.name.to_owned(),
            in_bytes: queue.unit == Unit::Bytes,
            count: queue.count as u64,
            held: queue.held as u64,
            fullest: queue.fullest as u64,
            bound: queue.bound.map(|bound| bound as u64),
            refused: queue.refused,
            dropped: queue.dropped,
        }
    }
}

impl PeerFigures {
    fn new(peer: &PeerStats) -> PeerFigures {
        let through = if let Way::Through(nodes) = &peer.way { nodes.clone() } else { Vec::new() };
        PeerFigures {
            node: peer.node,
            member: peer.is_member,
            lacks: peer.lag.map(|lag| lag.events),
            excluded: peer.is_slow,
            silent: peer.silent.map(|time| time.as_secs_f64()),
            linked: peer.way != Way::None,
            through,
            unhandled: peer.unhandled as u64,
        }
    }
}

/// Serializes a node id as 16 hexadecimal digits, because JSON numbers cannot represent every `u64`.
pub(crate) mod id {
    use devts_proto::NodeId;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(id: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(|_| D::Error::custom("invalid node id: expected up to 16 hexadecimal digits"))
    }
}

/// Serializes a list of node ids.
mod ids {
    use devts_proto::NodeId;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Id(#[serde(with = "super::id")] NodeId);

    pub(super) fn serialize<S: Serializer>(ids: &[NodeId], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(ids.iter().map(|id| Id(*id)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<NodeId>, D::Error> {
        Ok(Vec::<Id>::deserialize(deserializer)?.into_iter().map(|id| id.0).collect())
    }
}
