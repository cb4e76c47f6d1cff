//! The configuration of a `Kv`.

use crate::limits::Limits;
use std::time::Duration;

/// The configuration of a [`Kv`](crate::Kv). Use the same on every node of a cluster.
#[derive(Clone, Debug)]
pub struct KvConfig {
    /// The capacity of the map. Default: a million keys and 256 MiB. Both can be raised.
    pub limits: Limits,
    /// Has no effect.
    #[deprecated = "no write is refused for its timestamp"]
    pub max_drift: Duration,
    /// How many bytes are queued for each watcher. Default: 4 MiB.
    ///
    /// When the queue is full, its oldest changes are dropped and the watcher gets
    /// [`FeedItem::Lagged`](crate::FeedItem::Lagged).
    pub watch_bound: usize,
}

#[allow(deprecated, reason = "the deprecated field needs a value")]
impl Default for KvConfig {
    fn default() -> KvConfig {
        KvConfig { limits: Limits::default(), max_drift: Duration::from_secs(60), watch_bound: 4 << 20 }
    }
}
