//! Releases the surplus of [tombstones](super::map::tombstones) once no replica can need it, and reports the
//! bounds of the map.
//!
//! A replica that is down or cut off may still hold and renew a deleted key, so nothing is released while one
//! is missing. A node releases only what was already surplus at its previous check, and only if no replica
//! was missing at either check. That leaves time to detect a failure, and for the events of a replica that
//! has returned to arrive.

use super::map::tombstones::Cause;
use super::name::replica_kind;
use super::node::Kv;
use devts::remote::{KnownNode, NodeState};
use devts::toolkit::{report_usage, warn_throttled};
use devts::{Cluster, Context};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of tombstones of one cause that one turn releases.
const RELEASES_PER_TURN: usize = 1000;
const TOMBSTONE_ADVICE: &str = "An instance that is down or cut off can then bring deleted keys and logged-out \
    sessions back. Reconnect it, restart it with an empty disk, or raise `KvConfig::limits.entries` above a million";

impl Kv {
    fn release_next_tombstones(&mut self, cx: &mut Context<Self>) {
        for (cause, releasable) in Cause::HELD.into_iter().zip(&mut self.retention.releasable) {
            let limit = RELEASES_PER_TURN.min(*releasable);
            if limit > 0 {
                *releasable -= limit;
                self.map.release_tombstones(cause, limit, cx.wall());
            }
        }
        if self.retention.releasable != [0; 3] {
            cx.then(async {}, |kv, cx, ()| kv.release_next_tombstones(cx)); // yield to other turns
        }
    }

    pub(super) fn release_tombstones(&mut self, cx: &mut Context<Self>) {
        self.release_next_tombstones(cx);
        if cx.now() < self.retention.next_check {
            return;
        }
        self.retention.next_check = cx.now() + CHECK_INTERVAL;
        let surplus = Cause::HELD.map(|cause| self.map.surplus_tombstones(cause));
        let candidates = std::mem::take(&mut self.retention.candidates);
        if surplus == [0; 3] {
            return;
        }
        let cluster = Cluster::clone(cx);
        cx.then(async move { cluster.nodes_of(cluster.id()).await }, move |kv, cx, nodes| {
            if nodes.is_ok_and(|nodes| has_all_replicas(&nodes, cx)) {
                kv.retention.candidates = surplus;
                kv.retention.releasable = candidates;
            }
        });
    }

    pub(super) fn report_bounds(&mut self, cx: &Context<Self>) {
        let used = self.map.usage();
        let limits = self.map.limits();
        let full = || {
            "Writes that grow the map will fail. Delete keys, or raise `KvConfig::limits` on every node"
                .into()
        };
        report_usage(cx, "kv_keys", used.entries as u64, limits.entries as u64, full);
        report_usage(cx, "kv_bytes", used.bytes as u64, limits.bytes as u64, full);

        let max = self.map.max_tombstones() as u64;
        for (bound, cause) in [("kv_tombstones", Cause::Deleted), ("kv_revocations", Cause::Revoked)] {
            let explain = || format!("The first ones will be discarded. {TOMBSTONE_ADVICE}");
            report_usage(cx, bound, self.map.count_tombstones(cause) as u64, max, explain);
        }
        if self.map.has_tombstone_overflow() {
            let count = self.map.take_tombstone_overflow();
            let counted = "tombstones that were discarded at their limit";
            cx.increment_counter("devts_kv_tombstones_discarded_total", counted, count);
            let text =
                format_args!("discarded {count} tombstones at their limit of {max}. {TOMBSTONE_ADVICE}");
            warn_throttled(cx, "devts::kv", "tombstones", text);
        }
    }
}

/// Returns whether every replica that could return with its data is a ready member.
fn has_all_replicas(nodes: &[KnownNode], cluster: &Cluster) -> bool {
    let replicas = || nodes.iter().filter(|node| node.kind == replica_kind(cluster));
    let is_present = |node: &&KnownNode| node.state == NodeState::Member && node.ready;
    // A deployment that replaces instances leaves former members behind that never return.
    let is_complete = (1..=replicas().filter(is_present).count()).contains(&cluster.expected());
    !cluster.is_catching_up()
        && replicas().all(|node| is_present(&node) || (node.state == NodeState::Left && is_complete))
}
