//! The state that all session stores of one node share, and its background task.

use super::capacity::{self, Capacity};
use super::durability::Durability;
use super::upgrade::{is_in_rollback_window, migrate};
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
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

#[derive(Default)]
pub(super) struct Shared {
    pub(super) capacity: Arc<Capacity>,
    pub(super) durability: Arc<Durability>,
    numbers: AtomicU64,
    is_started: AtomicBool,
}

impl Shared {
    /// Returns the state of a node. The first call starts the task, which runs until the node stops.
    pub(super) fn of(kv: &KvHandle) -> Arc<Shared> {
        let shared: Arc<Shared> = extension(kv.node());
        if !shared.is_started.swap(true, Relaxed) {
            untraced(|| kv.node().spawn(shared.clone().keep_up(kv.clone())));
        }
        shared
    }

    /// Gives the node the settings that it does not have yet. Call this before a write.
    pub(super) async fn apply_settings(&self, kv: &KvHandle) -> Result<(), KvError> {
        self.capacity.apply(kv).await?;
        self.durability.apply(kv).await
    }

    /// Returns a number that differs from every other one on any node. It uses no randomness, so that
    /// simulations are deterministic.
    pub(super) fn unique_number(&self, node: &Cluster) -> u64 {
        // The time distinguishes the processes of a node, each of which counts from zero.
        let mut hasher = DefaultHasher::new();
        (node.id().get(), node.wall(), self.numbers.fetch_add(1, Relaxed)).hash(&mut hasher);
        hasher.finish()
    }

    async fn keep_up(self: Arc<Self>, kv: KvHandle) {
        let node = kv.node();
        let mut migrated = None;
        loop {
            // The node logs the causes itself, such as a full disk, and the next round retries.
            if let Err(error) = self.run_once(&kv, &mut migrated).await {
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
    async fn run_once(&self, kv: &KvHandle, migrated: &mut Option<Duration>) -> Result<(), KvError> {
        self.apply_settings(kv).await?;
        capacity::report(kv).await?;
        let now = kv.node().now();
        let is_due = migrated.is_none_or(|migrated| now - migrated >= MIGRATION_INTERVAL);
        if is_due && !kv.node().is_catching_up() && !is_in_rollback_window(kv).await? {
            migrate(kv).await?;
            *migrated = Some(now);
        }
        Ok(())
    }
}
