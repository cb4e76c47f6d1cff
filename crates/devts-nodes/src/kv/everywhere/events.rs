//! The requests that check whether writes have been replicated.

use crate::kv::version::Version;
use devts::Event;
use serde::{Deserialize, Serialize};

/// Identifies a write of one key.
pub(crate) type WriteId = (String, Version);

/// Queries whether a node has applied these writes, or later writes of the same keys. The node delays a
/// negative response for up to half a second, in case the writes are about to arrive.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.has_all", reply = bool)]
pub(crate) struct ConfirmWrites {
    pub(crate) writes: Vec<WriteId>,
}

/// Queries whether a node has applied this version of a key, or a later one. The node responds immediately.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.has", codec = "cbor", reply = bool)]
pub(crate) struct ConfirmWrite {
    pub(crate) key: String,
    pub(crate) version: Version,
}
