//! The configuration of a `Kv`.

use crate::limits::Limits;

/// The configuration of a [`Kv`](crate::Kv). Use the same on every node of a cluster.
#[derive(Clone, Debug)]
pub struct KvConfig {
    /// The capacity of the map. Default: a million keys and 256 MiB. Both can be raised.
    pub limits: Limits,
    /// How many bytes are queued for each watcher. Default: 4 MiB.
    ///
    /// When the queue is full, its oldest changes are dropped and the watcher gets
    /// [`FeedItem::Lagged`](crate::FeedItem::Lagged).
    pub watch_bound: usize,
}

impl Default for KvConfig {
    fn default() -> KvConfig {
        KvConfig { limits: Limits::default(), watch_bound: 4 << 20 }
    }
}
