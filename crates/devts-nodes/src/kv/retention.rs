//! Releases the surplus of [tombstones](super::map::tombstones) once no replica can need it, and reports the
//! bounds of the map.
//!
//! A replica that is down or cut off may still hold and renew a deleted key, so nothing is released while one
//! is missing. A node releases only what was already surplus at its previous check, and only if no replica
//! was missing at either check. That leaves time to detect a failure, and for the events of a replica that
//! has returned to arrive. [`super::absence`] defines which replicas are missing.

use super::absence::Roster;
use super::map::tombstones::{Cause, Discarded, KEPT};
use super::node::Kv;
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
        // A record that has arrived since the check would be the first tombstone to go.
        if self.retention.releasable != [0; 3] && self.absences().next().is_some() {
            self.retention.releasable = [0; 3];
        }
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
            let is_complete = nodes.is_ok_and(|nodes| Roster::new(&nodes, cx).is_complete());
            if is_complete && !cx.is_catching_up() && kv.absences().next().is_none() {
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
        if self.map.has_discarded_tombstones() {
            report_discarded(self.map.take_discarded_tombstones(), max, cx);
        }
    }
}

fn report_discarded(discarded: Discarded, max: u64, cluster: &Cluster) {
    if let count @ 1.. = discarded.held {
        let counted = "tombstones that were discarded at their limit";
        cluster.increment_counter("devts_kv_tombstones_discarded_total", counted, count);
        let text = format_args!("discarded {count} tombstones at their limit of {max}. {TOMBSTONE_ADVICE}");
        warn_throttled(cluster, "devts::kv", "tombstones", text);
    }
    if let count @ 1.. = discarded.revocations(cluster.wall()) {
        let counted = "logouts and other revocations that were discarded early";
        cluster.increment_counter("devts_kv_revocations_discarded_total", counted, count);
        let text = format_args!(
            "discarded {count} revocations or logouts early, because the map keeps only {KEPT} of unknown keys \
             and {max} others. An instance that is down or cut off can bring those keys and sessions back, so \
             let it rejoin only with an empty disk. If clients log out of made-up sessions, limit their rate"
        );
        warn_throttled(cluster, "devts::kv", "revocations", text);
    }
}
