//! The state that all session stores of one node share, and its background task.

use super::cut_off::track_expired;
use super::pauses;
use super::upgrade::migrate;
use super::usage;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::session_policy::running::flush_policy;
use devts::Cluster;
use devts::toolkit::{extension, log_line};
use devts::traces::untraced;
use log::Level;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
const MIGRATION_INTERVAL: Duration = Duration::from_secs(60);
/// How long after a migration a logout writes a tombstone even for an unknown id. The ids of 0.1.0 have no
/// checksum, so a made-up id cannot be told from a session that has not been replicated here yet.
const OLD_IDS_PERIOD: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct Shared {
    numbers: AtomicU64,
    is_started: AtomicBool,
    /// The end of the [`OLD_IDS_PERIOD`], in seconds of the node's monotonic clock.
    old_ids_until: AtomicU64,
}

impl Shared {
    /// Returns the state of a node. The first call starts the tasks, which run until the node stops.
    pub(super) fn of(kv: &KvHandle) -> Arc<Shared> {
        let shared: Arc<Shared> = extension(kv.node());
        if !shared.is_started.swap(true, Relaxed) {
            untraced(|| kv.node().spawn(keep_up(kv.clone())));
            untraced(|| kv.node().spawn(pauses::watch(Cluster::clone(kv.node()))));
        }
        shared
    }

    /// Returns whether an unknown id without a checksum may belong to a session of 0.1.0.
    pub(super) fn expects_old_ids(&self, node: &Cluster) -> bool {
        node.now().as_secs() < self.old_ids_until.load(Relaxed)
    }

    /// Returns a number that differs from every other one on any node. It uses no randomness, so that
    /// simulations are deterministic.
    pub(super) fn unique_number(&self, node: &Cluster) -> u64 {
        // The time distinguishes the processes of a node, each of which counts from zero.
        let mut hasher = DefaultHasher::new();
        (node.id().get(), node.wall(), self.numbers.fetch_add(1, Relaxed)).hash(&mut hasher);
        hasher.finish()
    }
}

async fn keep_up(kv: KvHandle) {
    // The turn fails only if the node is stopping.
    _ = flush_policy(&kv).await;
    let node = kv.node();
    let mut migrated = None;
    loop {
        // The node logs the causes itself, such as a full disk, and the next round retries.
        if let Err(error) = run_once(&kv, &mut migrated).await {
            log_line(
                node,
                Level::Debug,
                "devts::sessions",
                format_args!("cannot maintain sessions: {error}"),
            );
        }
        node.sleep(INTERVAL).await;
    }
}

/// `migrated` is the time of the last complete migration. Plain keys can arrive after it, from a replica
/// that was cut off or from a backup.
async fn run_once(kv: &KvHandle, migrated: &mut Option<Duration>) -> Result<(), KvError> {
    usage::report(kv).await?;
    track_expired(kv).await?;
    let now = kv.node().now();
    let is_due = migrated.is_none_or(|migrated| now - migrated >= MIGRATION_INTERVAL);
    if is_due && !kv.node().is_catching_up() {
        let shared = extension::<Shared>(kv.node());
        migrate(kv, || shared.old_ids_until.store((now + OLD_IDS_PERIOD).as_secs(), Relaxed)).await?;
        *migrated = Some(now);
    }
    Ok(())
}
