//! `Version`: the identity of a write, and the packed form of its rank (see [`super::order`]).
//!
//! `Rank::from` unpacks a version, and `Version::from` packs a rank. Both are in `format::version`.

use devts_store::Stamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The node id in the versions of derived writes. Real node ids are never 0.
pub(crate) const NO_NODE: u64 = 0;

/// Identifies a write: its timestamp, node and boot number. Versions are ordered by these fields, in this
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The timestamp: see [`KvMap::stamp`](crate::KvMap::stamp).
    pub stamp: Stamp,
    /// The writer's node id, which is never 0. A version with 0 marks an
    /// [update](crate::KvHandle::update), or the renewal or expiry of a TTL.
    pub node: u64,
    /// The writer's boot number. It is needed because a restarted node may not remember its earlier writes.
    /// If `node` is 0, this number only serves to order the versions.
    pub boot: u64,
}

impl Version {
    /// Returns whether both versions were written by the same process.
    pub(super) fn has_same_writer(self, other: Version) -> bool {
        (self.node, self.boot) == (other.node, other.boot)
    }

    /// Returns whether this is the version of an update, a TTL renewal or an expiry tombstone.
    pub(crate) fn is_derived(self) -> bool {
        self.node == NO_NODE
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:016x} at {}", self.node, self.stamp)
    }
}
