//! What another member knows: the nodes of the cluster, why one of them is down, and what is waiting in its queues.
//!
//! [`crate::Cluster::nodes_of`], [`crate::Cluster::why_from`] and [`crate::Cluster::stats_of`] ask a member. The answer waits for no handler
//! there. Later versions add fields, and programs skip those that they do not know.

pub use crate::diagnostics::names::{Name, Names};

use crate::Codec;
use crate::diagnostics::stats::{PeerStats, Queue, Stats, Unit, Way};
use crate::diagnostics::why::{Cause, Fact, Standing, Why};
use crate::members::member::Member;
use crate::message::definitions::Definition;
use devts_proto::NodeId;
use devts_proto::claim::Claim;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A node, as the asked member knows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KnownNode {
    /// The node id.
    #[serde(with = "id")]
    pub id: NodeId,
    /// The boot number of its newest known process.
    pub boot: u64,
    /// The node kind.
    pub kind: String,
    /// Its last known address.
    pub address: SocketAddr,
    /// Whether it has its state and can give it to joiners of its kind.
    pub ready: bool,
    /// Its state.
    pub state: NodeState,
    /// For how many seconds it has been down, or when it left. `None` if that was before the asked member joined.
    #[serde(default)]
    pub gone_for: Option<f64>,
}

/// An event that a node handles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HandledEvent {
    /// The wire name.
    pub name: String,
    /// The version of the definition. `None` if the node takes all, as bytes.
    pub version: Option<u16>,
    /// Whether it is in CBOR.
    pub cbor: bool,
}

impl HandledEvent {
    pub(crate) fn new(name: &str, definition: Option<&Definition>) -> HandledEvent {
        let cbor = definition.is_none_or(|definition| definition.codec == Codec::Cbor);
        HandledEvent { name: name.into(), version: definition.map(|definition| definition.version), cbor }
    }

    /// Whether the node takes an event of this name and version in CBOR.
    pub fn takes_cbor(&self, name: &str, version: u16) -> bool {
        self.cbor && self.name == name && self.version.is_none_or(|known| known == version)
    }
}

/// The state of a node, as the asked member sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NodeState {
    /// It is in the view.
    Member,
    /// It is in the view, but so many observers have lost it that it will be removed unless another member hears it or it refutes.
    Suspected,
    /// It failed, and is dialled in case it returns.
    Down,
    /// It left the cluster.
    Left,
    /// The asked member does not know it, or has forgotten it.
    #[serde(other)]
    Unknown,
}

/// Why a node is in the view of the asked member or not: [`Why`] as text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WhyFrom {
    /// The member that answers.
    #[serde(with = "id")]
    pub by: NodeId,
    /// The node in question.
    #[serde(with = "id")]
    pub node: NodeId,
    /// Its state.
    pub state: NodeState,
    /// For how many seconds it has been down, or when it left. `None` if that was before the asked member joined.
    #[serde(default)]
    pub gone_for: Option<f64>,
    /// Why the member does not hear a node that is down: `true` if the node closed the connection or refuses new ones, `false` if it is
    /// silent. `None` if the two had no connection.
    #[serde(default)]
    pub closed: Option<bool>,
    /// The recorded facts, oldest first.
    #[serde(default)]
    pub facts: Vec<FactText>,
    /// All of this in words, a line for each fact.
    pub text: String,
}

/// Something that happened to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FactText {
    /// How many seconds before the answer.
    pub ago: f64,
    /// What happened.
    pub text: String,
}

/// The queues, peers and counters of the asked member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatsFrom {
    /// The member that answers.
    #[serde(with = "id")]
    pub by: NodeId,
    /// Its queues, by kind.
    #[serde(default)]
    pub queues: Vec<QueueFigures>,
    /// The nodes with which it has exchanged messages.
    #[serde(default)]
    pub peers: Vec<PeerFigures>,
    /// The [counters](crate::Counted) since its start, by name.
    #[serde(default)]
    pub counters: BTreeMap<String, u64>,
    /// What the member itself has set with [`crate::Cluster::set_gauge`], by name.
    #[serde(default)]
    pub gauges: BTreeMap<String, u64>,
    /// The tables of [`Stats`].
    pub text: String,
}

/// All queues of one kind: see [`Queue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueFigures {
    /// Its name, which is the same in all versions.
    pub name: String,
    /// Whether `held`, `fullest` and `bound` are bytes.
    pub in_bytes: bool,
    /// The number of queues of this kind.
    pub count: u64,
    /// The content of all of them.
    pub held: u64,
    /// The content of the fullest one.
    pub fullest: u64,
    /// The limit of each.
    #[serde(default)]
    pub bound: Option<u64>,
    /// How often a caller got an error because a queue was full.
    #[serde(default)]
    pub refused: u64,
    /// How many messages were dropped because a queue was full.
    #[serde(default)]
    pub dropped: u64,
}

/// The traffic between the asked member and another node: see [`PeerStats`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerFigures {
    /// The other node.
    #[serde(with = "id")]
    pub node: NodeId,
    /// Whether it is in the view.
    pub member: bool,
    /// The member's events that it has not acknowledged, if it acknowledges them to this member.
    #[serde(default)]
    pub lacks: Option<u64>,
    /// Whether emitters no longer wait for it.
    #[serde(default)]
    pub excluded: bool,
    /// Seconds since its last frame.
    #[serde(default)]
    pub silent: Option<f64>,
    /// Whether there is a link to it, relayed or not.
    #[serde(default)]
    pub linked: bool,
    /// The nodes that relay the link.
    #[serde(default, with = "ids")]
    pub through: Vec<NodeId>,
    /// Bytes of its events and calls that no turn has handled.
    #[serde(default)]
    pub unhandled: u64,
}

// ---- answers -------------------------------------------------------------------------------------------------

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

/// A member of this node's own view.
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
        StatsFrom {
            by: stats.node,
            queues: stats.queues.iter().map(QueueFigures::new).collect(),
            peers: stats.peers.iter().map(PeerFigures::new).collect(),
            counters: counters.collect(),
            gauges: stats.gauges.iter().map(|gauge| (gauge.name.to_owned(), gauge.value)).collect(),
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

/// Node ids as their sixteen digits, since JSON numbers are not exact.
pub(crate) mod id {
    use devts_proto::NodeId;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(id: &NodeId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
        let text = String::deserialize(deserializer)?;
        let id = u64::from_str_radix(&text, 16).ok().and_then(NodeId::new);
        id.ok_or_else(|| D::Error::custom("a node id has up to 16 hexadecimal digits"))
    }
}

/// A list of node ids.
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
