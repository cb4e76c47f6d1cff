//! Tracks the replicas that may return with a stale map, for longer than the membership remembers them.
//!
//! An absence is recorded in the map, so that the record outlasts the processes that saw the replica go. The
//! record is a tombstone like that of a rename: reads and backups skip it, concurrent records are no
//! conflict, and it is released with the tombstones that it has held. Its key ends in the replica's node id.

use super::context::CausalContext;
use super::entry::{Entry, UNTIL_RECEIVED};
use super::map::Write;
use super::map::reserved::ABSENCE_PREFIX;
use super::name::replica_kind;
use super::node::Kv;
use super::order::{Rank, Revision};
use devts::remote::{KnownNode, NodeState};
use devts::toolkit::warn_throttled;
use devts::{Cluster, Context};
use devts_store::Stamp;
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_ABSENCE_DAYS: u64 = 14;
/// The retention of an open record. Without a limit, a host that is gone for good would cost memory forever.
const MAX_ABSENCE: Duration = Duration::from_secs(MAX_ABSENCE_DAYS * 24 * 3600);
/// A replica must be missing at two checks in a row, so that an ordinary restart writes no record.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// What the membership knows about the replicas of a map, by the keys of their records.
#[derive(Default)]
pub(super) struct Roster {
    /// The replicas that could return with their data.
    missing: BTreeSet<String>,
    /// The ready members, and the replicas that have left and are not needed.
    accounted_for: BTreeSet<String>,
    /// Whether fewer replicas are present than expected. After a restart of the whole cluster, this can be
    /// the only sign of a missing one.
    is_short: bool,
}

impl Roster {
    pub(super) fn new(nodes: &[KnownNode], cluster: &Cluster) -> Roster {
        let replicas = || nodes.iter().filter(|node| node.kind == replica_kind(cluster));
        let is_present = |node: &&KnownNode| node.state == NodeState::Member && node.ready;
        let is_short = replicas().filter(is_present).count() < cluster.expected();
        // A deployment that replaces instances leaves former members behind that never return. If one does,
        // it has handed over its writes, so a snapshot replaces its map.
        let are_leavers_replaced = cluster.expected() > 0 && !is_short;
        let mut roster = Roster { is_short, ..Roster::default() };
        for node in replicas() {
            let key = format!("{ABSENCE_PREFIX}{}", node.id);
            match is_present(&node) || (node.state == NodeState::Left && are_leavers_replaced) {
                true => roster.accounted_for.insert(key),
                false => roster.missing.insert(key),
            };
        }
        roster
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.is_short && self.missing.is_empty()
    }
}

impl Kv {
    /// Returns the open records.
    pub(super) fn absences(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.map.entries_after(ABSENCE_PREFIX, None).filter(|(_, record)| is_open(record))
    }

    pub(super) fn track_absences(cx: &mut Context<Self>) {
        if cx.kind() != replica_kind(cx) {
            return; // a guest leaves the records to the replicas
        }
        // Two checks must see a replica missing before the membership forgets it.
        let interval = CHECK_INTERVAL.min(cx.config().engine.forget_after / 4);
        cx.every(interval, |_: &mut Kv, cx: &mut Context<Kv>| {
            let cluster = Cluster::clone(cx);
            cx.then(async move { cluster.nodes_of(cluster.id()).await }, |kv, cx, nodes| {
                if let Ok(nodes) = nodes {
                    let roster = Roster::new(&nodes, cx);
                    kv.close_records(&roster, cx);
                    kv.open_records(roster.missing, cx);
                }
            });
        });
    }

    fn open_records(&mut self, missing: BTreeSet<String>, cx: &mut Context<Self>) {
        let missing_before = std::mem::take(&mut self.retention.missing);
        for key in missing.intersection(&missing_before) {
            if !self.map.entry(key).is_some_and(is_open) {
                self.write_record(key, MAX_ABSENCE, cx);
            }
        }
        self.retention.missing = missing;
    }

    fn close_records(&mut self, roster: &Roster, cx: &mut Context<Self>) {
        let open: Vec<_> =
            self.absences().map(|(key, record)| (key.to_owned(), record.ttl_start())).collect();
        for (key, since) in open {
            let is_awaited = roster.is_short
                || roster.missing.contains(&key)
                || cx.wall().saturating_sub(since) < MAX_ABSENCE;
            if roster.accounted_for.contains(&key) {
                self.write_record(&key, UNTIL_RECEIVED, cx);
            } else if !is_awaited && self.write_record(&key, UNTIL_RECEIVED, cx) {
                report_abandoned(&key[ABSENCE_PREFIX.len()..], cx);
            }
        }
    }

    /// Returns whether the record was written. If the outgoing buffer or the disk is full, the next check
    /// retries.
    fn write_record(&mut self, key: &str, retention: Duration, cx: &mut Context<Self>) -> bool {
        // The time is in the revision. A current timestamp would raise `newest_evicted` when the record is
        // released, and thereby shrink the margin for clock skew that `create` leaves.
        let lowest = Rank { stamp: Stamp::default(), revision: Revision::Renewed { at_millis: 0 } };
        let previous = self.map.entry(key).map_or(lowest, |record| record.version.into());
        let version = previous.renewed(cx.wall(), Duration::ZERO).into();
        let entry = Entry::new(version, None, &CausalContext::default(), Some(retention));
        self.commit(vec![Write { key: key.to_owned(), entry }], cx).is_ok()
    }
}

fn is_open(record: &Entry) -> bool {
    record.retention() > Some(UNTIL_RECEIVED)
}

fn report_abandoned(node: &str, cluster: &Cluster) {
    let counted = "absent replicas for which this node stopped keeping tombstones";
    cluster.increment_counter("devts_kv_replicas_abandoned_total", counted, 1);
    let text = format_args!(
        "no longer keeping tombstones for node {node}, which has been away for {MAX_ABSENCE_DAYS} days. If \
         it returns, it may have to start with an empty directory"
    );
    warn_throttled(cluster, "devts::kv", &format!("abandoned {node}"), text);
}
