//! The capacity of the sessions, which is a quota of the `Kv`.

use super::data::{Head, has_no_data};
use super::keys::PREFIX;
use super::users::ENDING_PREFIX;
use crate::kv::entry::Entry;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::kv::map::quota::{EvictionClass, Quota};
use crate::limits::Limits;
use devts::toolkit::report_usage;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};

/// The prefix of the keys that the store needs besides the sessions.
const RECORD_PREFIX: &str = "sessions/";

/// The capacity of the sessions on one node.
#[derive(Default)]
pub(super) struct Capacity {
    /// `None` is the limits of the map, so that all sessions fit which 0.1.0 could store.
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
                let limits = limits.unwrap_or_else(|| kv.store().limits().clone());
                // A full map must not refuse these keys, and endings must not evict the few others.
                for prefix in [RECORD_PREFIX, ENDING_PREFIX] {
                    if kv.store().quota_usage(prefix).is_none() {
                        kv.set_quota(Quota::new(prefix, Limits::default()));
                    }
                }
                kv.set_quota(Quota::new(PREFIX, limits).classify(classify));
            }
        });
        Ok(applied.await?)
    }
}

/// A session is in use once a later request has loaded it, which renews it. A session of 0.1.0
/// does not record that, so it counts as in use unless it is empty.
fn classify(entry: &Entry) -> EvictionClass {
    let head = entry.value.as_deref().and_then(Head::decode);
    let is_empty = entry.value.as_deref().is_some_and(has_no_data);
    EvictionClass {
        is_in_use: !is_empty && (head.is_none_or(|head| !head.is_new) || entry.is_renewed()),
        group: head.map_or(0, |head| head.group),
    }
}

pub(super) async fn report(kv: &KvHandle) -> Result<(), KvError> {
    let usages = kv.inspect(|map, _| map.quota_usage(PREFIX).zip(map.quota_usage(ENDING_PREFIX))).await?;
    let Some((usage, endings)) = usages else { return Ok(()) };
    let node = kv.node();
    let explain = || {
        "At the limit, new sessions evict others from the map, first those that were never used again. Shorten \
         their expiry, or raise `SessionStore::capacity` on every instance"
            .into()
    };
    node.set_gauge("devts_sessions", "sessions in this node's replica", usage.used.entries as u64);
    report_usage(node, "sessions", usage.used.entries as u64, usage.limits.entries as u64, explain);
    report_usage(node, "session_bytes", usage.used.bytes as u64, usage.limits.bytes as u64, explain);
    let explain = || {
        "At the limit, the oldest records of `end_all` are evicted, and no longer end the sessions of an instance \
         that was cut off. Limit how often a user can trigger that call"
            .into()
    };
    report_usage(
        node,
        "session_endings",
        endings.used.entries as u64,
        endings.limits.entries as u64,
        explain,
    );
    Ok(())
}
