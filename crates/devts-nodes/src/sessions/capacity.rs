//! The capacity of the sessions, which is a quota of the `Kv`.

use super::data::Head;
use super::keys::PREFIX;
use crate::kv::entry::Entry;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::kv::map::quota::{EvictionClass, Quota};
use crate::limits::Limits;
use devts::toolkit::report_usage;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};

/// The capacity of the sessions on one node.
#[derive(Default)]
pub(super) struct Capacity {
    /// `None` derives it from the limits of the map.
    limits: Mutex<Option<Limits>>,
    is_applied: AtomicBool,
}

impl Capacity {
    pub(super) fn set(&self, limits: Limits) {
        let previous = self.limits.lock().unwrap_or_else(PoisonError::into_inner).replace(limits.clone());
        if previous != Some(limits) {
            self.is_applied.store(false, SeqCst);
        }
    }

    /// Gives the node its quota, unless it has the current one.
    pub(super) async fn apply(self: &Arc<Self>, kv: &KvHandle) -> Result<(), KvError> {
        if self.is_applied.load(SeqCst) {
            return Ok(());
        }
        let capacity = self.clone();
        let applied = kv.node().with(move |kv, _| {
            // The flag is set before the limits are read, so that a concurrent `set` is not lost.
            if !capacity.is_applied.swap(true, SeqCst) {
                let limits = capacity.limits.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let limits = limits.unwrap_or_else(|| default_limits(kv.store().limits()));
                kv.set_quota(Quota::new(PREFIX, limits).classify(classify));
            }
        });
        Ok(applied.await?)
    }
}

/// A node without a session store has no quota, and counts the sessions against the limits of its map. Three
/// quarters leave space for the application's keys there, and stay below the usage that is logged.
fn default_limits(map: &Limits) -> Limits {
    Limits { entries: map.entries - map.entries / 4, bytes: map.bytes - map.bytes / 4 }
}

/// A session is in use once a later request has loaded it, which renews it. A session of the last release
/// does not say whether that has happened, and gets the benefit of the doubt.
fn classify(entry: &Entry) -> EvictionClass {
    let head = entry.value.as_deref().and_then(Head::decode);
    EvictionClass {
        is_in_use: head.is_none_or(|head| !head.is_new) || entry.is_renewed(),
        group: head.map_or(0, |head| head.group),
    }
}

pub(super) async fn report(kv: &KvHandle) -> Result<(), KvError> {
    let Some(usage) = kv.inspect(|map, _| map.quota_usage(PREFIX)).await? else { return Ok(()) };
    let node = kv.node();
    let explain = || {
        "At the limit, new sessions evict others from the map, first those that were never used again. Shorten \
         their expiry, or raise `SessionStore::capacity` on every instance"
            .into()
    };
    node.set_gauge("devts_sessions", "sessions in this node's replica", usage.used.entries as u64);
    report_usage(node, "sessions", usage.used.entries as u64, usage.limits.entries as u64, explain);
    report_usage(node, "session_bytes", usage.used.bytes as u64, usage.limits.bytes as u64, explain);
    Ok(())
}
