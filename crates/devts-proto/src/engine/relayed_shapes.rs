//! Relays announcements on behalf of other members, which have no link to most nodes of a large cluster.
//!
//! A change is sent to the [successors](super::env::neighbours) at once. Any other peer receives the changes
//! that it has missed when anti-entropy picks it, which bridges broken links and nodes that do not relay.

use super::Engine;
use crate::config::MAX_SHAPE;
use crate::id::LinkId;
use crate::wire::Hint;
use alloc::collections::BTreeMap;
use alloc::string::String;

/// The names of the relayed announcements, in the order of their last change. `Rpc::shapes` has the values.
#[derive(Debug, Default)]
pub(super) struct RelayedShapes {
    names: BTreeMap<u64, String>,
    /// The key of each name in `names`.
    changed_at: BTreeMap<String, u64>,
    /// The number of changes so far.
    pub(super) changes: u64,
}

impl RelayedShapes {
    fn record_change(&mut self, name: &str) {
        self.remove(name);
        self.changes += 1;
        self.names.insert(self.changes, name.into());
        self.changed_at.insert(name.into(), self.changes);
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Some(change) = self.changed_at.remove(name) {
            self.names.remove(&change);
        }
    }
}

impl Engine {
    /// Like [`Engine::set_shape`], for a value that every node passes on to its own peers.
    ///
    /// Only a few peers receive it at once, so the value reaches each member about twice instead of once per
    /// link.
    pub fn relay_shape(&mut self, of: &str, shape: &str) {
        let shape = if shape.len() <= MAX_SHAPE { shape } else { "" };
        self.rpc.shapes.insert(of.into(), shape.into());
        self.relayed_shapes.record_change(of);
        self.relay_shapes_to_successors();
    }

    pub(super) fn relay_shapes_to_successors(&mut self) {
        for link in self.env.news_links() {
            self.relay_shapes_on(link);
        }
    }

    /// Sends the relayed announcements that have changed since they were last sent on this link.
    pub(super) fn relay_shapes_on(&mut self, id: LinkId) {
        let Some(link) = self.env.links.get_mut(&id).filter(|link| link.flow.synced) else { return };
        let sent = core::mem::replace(&mut link.relayed_changes, self.relayed_shapes.changes);
        for (_, name) in self.relayed_shapes.names.range(sent + 1..) {
            link.push_hint(&Hint::Shape { of: name.clone(), shape: self.rpc.shapes[name].clone() });
            link.request_write(&mut self.env.out);
        }
    }
}
