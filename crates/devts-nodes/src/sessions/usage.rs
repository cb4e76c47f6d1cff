//! Reports how much of their capacity the sessions use.

use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::session_policy::{ENDING_PREFIX, PREFIX};
use devts::toolkit::report_usage;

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
