//! Frees large values outside of turns.

use devts::Cluster;
use devts::toolkit::unblock_disk;

/// Drops a value on another thread, because freeing a large state can take seconds.
pub(crate) fn discard(node: &Cluster, value: impl Send + 'static) {
    node.spawn(unblock_disk(node, move || drop(value)));
}
