//! Abstracts over the two event topologies: a full mesh and the [broadcast tree](super::tree).
//!
//! No other file of `events` tests the size of the cluster. Those files use the methods of `Topology`
//! instead, so this file lists every way in which the two topologies differ. The topology changes with the
//! view, so it is derived from the neighbours on each use and never stored.

use crate::engine::env::Env;
use crate::engine::env::neighbours::Neighbours;
use crate::id::{Life, LinkId};

/// How events get from their origin to the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// Up to `full_mesh` members: every node has a link to every other node.
    FullMesh,
    /// Larger clusters: a node has links only to its neighbours, which forward events for it.
    Tree,
}

impl Topology {
    pub(super) fn of(neighbours: &Neighbours) -> Topology {
        if neighbours.is_mesh() { Topology::FullMesh } else { Topology::Tree }
    }

    /// Returns whether receivers forward events. Events of an origin can then arrive unrequested from any
    /// neighbour, even after the origin has departed. Otherwise a peer sends another origin's events only for
    /// a repair.
    pub(super) fn has_forwarders(self) -> bool {
        self == Topology::Tree
    }

    /// Returns whether every member acknowledges events directly. A node then knows each member's position,
    /// so it can compare their speeds and drop the events that all of them have. Otherwise an acknowledgement
    /// stands for a whole subtree, and can advance although the peer's own position does not.
    pub(super) fn has_direct_acks(self) -> bool {
        self == Topology::FullMesh
    }

    /// Returns whether a query to the neighbours reaches every member, including the origin of the missing
    /// events. Otherwise a repair must allow for nodes that are two hops away, and connect to the origin
    /// itself.
    pub(super) fn reaches_all_members(self) -> bool {
        self == Topology::FullMesh
    }

    /// Returns whether a node that ignores an origin can do without its events. Otherwise it may have to
    /// forward them.
    pub(super) fn may_skip_events(self) -> bool {
        self == Topology::FullMesh
    }

    /// Returns whether positions are exchanged for origins without events. In a large cluster most members
    /// never emit, and listing them all would be expensive.
    pub(super) fn tracks_idle_origins(self) -> bool {
        self == Topology::FullMesh
    }
}

/// Returns the current topology.
pub(super) fn topology(env: &Env) -> Topology {
    Topology::of(&env.neighbours)
}

/// Returns the link on which a live origin sends its own events, or `None` in a tree, where a parent sends
/// them.
pub(super) fn direct_link(env: &Env, origin: Life) -> Option<LinkId> {
    env.link_to(origin.node).filter(|_| !topology(env).has_forwarders() && env.members.is_alive(origin))
}
