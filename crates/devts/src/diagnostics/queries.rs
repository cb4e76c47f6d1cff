//! The built-in diagnostic queries that every member responds to, and their wire names.

use crate::diagnostics::remote::{HandledEvent, KnownNode, StatsFrom, WhyFrom, id};
use crate::message::applied::AppliedQuery;
use crate::message::backup::BackupRequest;
use crate::message::bytes::Bytes;
use crate::message::event::Event;
use crate::message::record::RecordRequest;
use devts_codec::encode::Codec;
use devts_proto::NodeId;
use serde::{Deserialize, Serialize};
use std::any::TypeId;

/// The subject of a diagnostic query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Nodes,
    Why,
    Stats,
    Events,
    Echo,
    Position,
    Record,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NodesQuery {}

#[derive(Serialize, Deserialize)]
pub(crate) struct WhyQuery {
    #[serde(with = "id")]
    pub(crate) node: NodeId,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StatsQuery {}

#[derive(Serialize, Deserialize)]
pub(crate) struct EventsQuery {}

#[derive(Serialize, Deserialize)]
pub(crate) struct EchoQuery {
    pub(crate) data: Bytes,
}

/// Queries the member's last event. The fields identify the requester.
#[derive(Serialize, Deserialize)]
pub(crate) struct PositionQuery {
    #[serde(with = "id")]
    pub(crate) node: NodeId,
    pub(crate) boot: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Position {
    /// Whether the member's view showed the requester as ready, before the member read `last`.
    pub(crate) sees_ready: bool,
    /// The sequence number of the last event that the member has emitted, and may have confirmed.
    pub(crate) last: u64,
}

impl Event for NodesQuery {
    const NAME: &'static str = "devts.nodes";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Vec<KnownNode>;
}

impl Event for WhyQuery {
    const NAME: &'static str = "devts.why";
    const CODEC: Codec = Codec::Cbor;
    type Reply = WhyFrom;
}

impl Event for StatsQuery {
    const NAME: &'static str = "devts.stats";
    const CODEC: Codec = Codec::Cbor;
    type Reply = StatsFrom;
}

impl Event for EventsQuery {
    const NAME: &'static str = "devts.events";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Vec<HandledEvent>;
}

impl Event for EchoQuery {
    const NAME: &'static str = "devts.echo";
    const CODEC: Codec = Codec::Cbor;
    type Reply = ();
}

impl Event for PositionQuery {
    const NAME: &'static str = "devts.position";
    const CODEC: Codec = Codec::Cbor;
    const BACKGROUND: bool = true;
    type Reply = Position;
}

impl Topic {
    /// Returns the topic of the query with this wire name.
    pub(crate) fn of(name: &str) -> Option<Topic> {
        match name {
            NodesQuery::NAME => Some(Topic::Nodes),
            WhyQuery::NAME => Some(Topic::Why),
            StatsQuery::NAME => Some(Topic::Stats),
            EventsQuery::NAME => Some(Topic::Events),
            EchoQuery::NAME => Some(Topic::Echo),
            PositionQuery::NAME => Some(Topic::Position),
            RecordRequest::NAME => Some(Topic::Record),
            _ => None,
        }
    }
}

/// Returns whether a type is a built-in query, which may use a reserved name.
pub(crate) fn is_query(ty: TypeId) -> bool {
    let queries = [
        TypeId::of::<NodesQuery>(),
        TypeId::of::<WhyQuery>(),
        TypeId::of::<StatsQuery>(),
        TypeId::of::<EventsQuery>(),
        TypeId::of::<EchoQuery>(),
        TypeId::of::<PositionQuery>(),
        TypeId::of::<RecordRequest>(),
        TypeId::of::<AppliedQuery>(),
        TypeId::of::<BackupRequest>(),
    ];
    queries.contains(&ty)
}
