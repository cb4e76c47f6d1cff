//! The built-in request with which tools inspect and change the cluster record of a member.

use crate::message::event::Event;
use devts_codec::encode::Codec;
use serde::{Deserialize, Serialize};

/// What a node has of its kind's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holding {
    /// The node keeps no data on disk.
    #[default]
    Nothing,
    /// The node is a store that has yet to read its directory.
    Unknown,
    /// The node keeps data on disk, and has none so far.
    Blank,
    /// The node's directory has data.
    Data,
}

/// The default changes nothing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RecordRequest {
    /// Whether to create the cluster with `kinds`. If it exists, nothing is changed.
    pub(crate) creates: bool,
    /// Kinds, each with the wire value of its new state.
    pub(crate) kinds: Vec<(String, u8)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecordResponse {
    /// Whether the request has taken effect.
    pub(crate) is_applied: bool,
    pub(crate) holding: Holding,
    /// Whether the member has no change of the record left to write.
    pub(crate) is_saved: bool,
    /// Why a member without data must not start empty.
    pub(crate) obstacle: Option<String>,
}

impl Event for RecordRequest {
    const NAME: &'static str = "devts.cluster";
    const CODEC: Codec = Codec::Cbor;
    type Reply = RecordResponse;
}
