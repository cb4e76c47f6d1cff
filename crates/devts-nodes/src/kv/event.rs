//! The event that replicates writes.

use super::map::Write;
use devts::Event;
use serde::{Deserialize, Serialize};

/// The event that replicates one write or a batch of writes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Event)]
#[event("kv.write")]
pub struct Written {
    pub(crate) writes: Vec<Write>,
}
