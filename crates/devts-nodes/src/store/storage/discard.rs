//! Frees large values outside of turns.

use devts::__private::on_disk;
use devts::Cluster;

/// Drops a value on another thread, because freeing a large state can take seconds.
pub(crate) fn discard(node: &Cluster, value: impl Send + 'static) {
    node.spawn(on_disk(node, move || drop(value)));
}
