//! The built-in diagnostic queries that every member responds to, and their wire names.

use crate::diagnostics::remote::{HandledEvent, KnownNode, StatsFrom, WhyFrom, id};
use crate::{Bytes, Codec, Event};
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
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AskNodes {}

#[derive(Serialize, Deserialize)]
pub(crate) struct AskWhy {
    #[serde(with = "id")]
    pub(crate) node: NodeId,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AskStats {}

#[derive(Serialize, Deserialize)]
pub(crate) struct AskEvents {}

#[derive(Serialize, Deserialize)]
pub(crate) struct AskEcho {
    pub(crate) data: Bytes,
}

impl Event for AskNodes {
    const NAME: &'static str = "devts.nodes";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Vec<KnownNode>;
}

impl Event for AskWhy {
    const NAME: &'static str = "devts.why";
    const CODEC: Codec = Codec::Cbor;
    type Reply = WhyFrom;
}

impl Event for AskStats {
    const NAME: &'static str = "devts.stats";
    const CODEC: Codec = Codec::Cbor;
    type Reply = StatsFrom;
}

impl Event for AskEvents {
    const NAME: &'static str = "devts.events";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Vec<HandledEvent>;
}

impl Event for AskEcho {
    const NAME: &'static str = "devts.echo";
    const CODEC: Codec = Codec::Cbor;
    type Reply = ();
}

impl Topic {
    /// Returns the topic of the query with this wire name.
    pub(crate) fn of(name: &str) -> Option<Topic> {
        match name {
            AskNodes::NAME => Some(Topic::Nodes),
            AskWhy::NAME => Some(Topic::Why),
            AskStats::NAME => Some(Topic::Stats),
            AskEvents::NAME => Some(Topic::Events),
            AskEcho::NAME => Some(Topic::Echo),
            _ => None,
        }
    }
}

/// Returns whether a type is a built-in query, which may use a reserved name.
pub(crate) fn is_query(ty: TypeId) -> bool {
    let queries = [
        TypeId::of::<AskNodes>(),
        TypeId::of::<AskWhy>(),
        TypeId::of::<AskStats>(),
        TypeId::of::<AskEvents>(),
        TypeId::of::<AskEcho>(),
    ];
    queries.contains(&ty)
}
