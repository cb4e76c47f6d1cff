//! The events that replicate writes.

use super::map::Write;
use devts::Event;
use serde::{Deserialize, Serialize};

/// The event that replicates one write or a batch of writes of the unnamed map.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Event)]
#[event("kv.write")]
pub struct Written {
    pub(crate) writes: Vec<Write>,
}

/// The event that replicates the writes of a named map.
///
/// An unnamed `Kv` applies every [`Written`], whichever node emitted it, so this event needs a wire name of
/// its own. The name is outside of the namespace `kv`, so that a `Kv` without a handler for it logs no
/// warning.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("named-kv.write")]
pub(crate) struct NamedWritten {
    /// The name of the map. The emitter's kind cannot replace it, because the kind of a node that has left is
    /// unknown, and so is every kind during replay.
    pub(crate) map: String,
    pub(crate) writes: Vec<Write>,
}
