//! The rules for a node that is ready in a cluster at rest, and their exclusions.
//!
//! The plans never draw these accepted faults: a copy of a volume, a state that changes without an event
//! after its first start, and a clock that jumps. No node has to account for an event of which no member has
//! a trace.

use super::nodes::{EventId, Kind};
use super::plan::{DAY, SLACK};
use super::records::{Emission, NodeRecord, Records, Report, Run};
use std::ops::Range;
use std::time::Duration;

pub(super) fn violations(records: &Records, node: &NodeRecord) -> Vec<String> {
    let is_missed = |event: &EventId| {
        is_owed(records, node, *event)
            && !node.effects.contains(event)
            && !node.has_reported(&records.events[*event])
    };
    let rules = [
        ("has neither handled nor reported", Vec::from_iter(node.traces.iter().copied().filter(is_missed))),
        ("has lost the effect of", Vec::from_iter(node.settled.difference(&node.effects).copied())),
        ("has applied twice", Vec::from_iter(node.repeated.iter().copied())),
        ("has reported, from before its first join,", reports_of_old_history(records, node)),
        ("has reported an avoidable false gap with", avoidable_false_gaps(records, node)),
    ];
    let broken = rules.into_iter().filter(|(_, events)| !events.is_empty());
    let name = format!("{}, which first joined at {:.0?},", node.name, node.first_join().at);
    broken.map(|(rule, events)| format!("{name} {rule}{}", records.describe(events))).collect()
}

/// A node with `merge` must have its own imports and those of its ready replicas. One without `merge` may
/// give up those on its disk only for an older one.
pub(super) fn lost_import(node: &NodeRecord, ready: &[&NodeRecord]) -> Option<String> {
    let replicas = ready.iter().filter(|replica| replica.kind == node.kind);
    let lost = match node.kind {
        Kind::Ledger => {
            let mut owed = replicas.flat_map(|replica| &replica.settled_imports);
            owed.find(|import| !node.imports.contains(import))
        }
        Kind::Mailer if node.has_data => {
            node.settled_imports.first().filter(|oldest| !node.imports.iter().any(|import| import <= oldest))
        }
        _ => None,
    };
    lost.map(|boot| format!("{} is missing the import of the process with boot number {boot}", node.name))
}

/// Returns whether a node must account for an event of which it can know.
fn is_owed(records: &Records, node: &NodeRecord, id: EventId) -> bool {
    let event = &records.events[id];
    if !node.kind.handles_events_of(records.node_of(event.origin).kind) {
        false
    } else if event.at > node.first_join().at {
        let takes_younger_states = node.kind == Kind::Ledger || (node.kind.has_state() && !node.has_data);
        !(takes_younger_states && precedes_a_fresh_start(records, node, event))
    } else {
        node.kind.has_state() && is_in_an_earlier_state(records, node, id)
    }
}

/// A new node must also account for the state that it replaces, except for the events of expired emitters.
fn is_in_an_earlier_state(records: &Records, node: &NodeRecord, id: EventId) -> bool {
    node.first_join().recent.contains(&id)
        && records.nodes_of(node.kind).any(|earlier| earlier.settled.contains(&id))
}

/// An exclusion: while `node` was away, a replica joined after the event, through members that had no trace
/// of the time before that absence. The replica was then the first of its kind as far as any member could
/// know, so its state counts as containing the event.
fn precedes_a_fresh_start(records: &Records, node: &NodeRecord, event: &Emission) -> bool {
    let stops = records.processes_of(node).filter_map(|run| run.ended);
    let left = stops.filter(|ended| *ended < event.at).max().unwrap_or(node.first_join().at);
    let is_older = |id: &EventId| records.processes[&records.events[*id].origin].started <= left;
    let mut joins = records.nodes_of(node.kind).map(NodeRecord::first_join);
    joins.any(|join| join.at > event.at && !join.traces.iter().any(is_older))
}

/// Returns the events that a node without a state has reported, although they had been forgotten when it
/// joined.
fn reports_of_old_history(records: &Records, node: &NodeRecord) -> Vec<EventId> {
    let is_old = |event: &Emission| was_forgotten_before(records, &records.processes[&event.origin], node);
    let is_reported = |id: &EventId| is_old(&records.events[*id]) && node.has_reported(&records.events[*id]);
    (0..records.events.len())
        .filter(|id| !node.kind.has_state() && !node.has_data && is_reported(id))
        .collect()
}

/// Returns whether an emitter was forgotten before the first join of a node.
fn was_forgotten_before(records: &Records, emitter: &Run, node: &NodeRecord) -> bool {
    let Some(forgotten) = emitter.ended.map(|ended| ended + 2 * DAY + SLACK) else { return false };
    forgotten < node.first_join().at && !has_a_volume_stopped(records, emitter.started..forgotten)
}

/// An emitter does not age on a volume that has stopped, and then counts as recent when that volume returns.
fn has_a_volume_stopped(records: &Records, period: Range<Duration>) -> bool {
    let mut runs = records.processes.values().filter(|run| records.nodes[run.node].has_data);
    runs.any(|run| run.ended.is_some_and(|ended| period.contains(&ended)))
}

/// A *false gap* is one in the events of an emitter whose events the node does not handle.
pub(super) fn is_false(records: &Records, node: &NodeRecord, report: &Report) -> bool {
    !node.kind.handles_events_of(records.node_of(report.gap.origin).kind)
}

/// Returns the first event of each false gap that is not accepted.
///
/// A node repeats the gaps of a stored or restored state, so it is enough that one report of its kind was.
fn avoidable_false_gaps(records: &Records, node: &NodeRecord) -> Vec<EventId> {
    let is_avoidable = |report: &&Report| {
        let is_excused_by = |replica: &NodeRecord, other: &Report| {
            other.gap.origin == report.gap.origin
                && other.at <= report.at
                && is_accepted(records, replica, other)
        };
        let mut replicas = records.nodes_of(node.kind);
        is_false(records, node, report)
            && !replicas.any(|replica| replica.gaps.iter().any(|other| is_excused_by(replica, other)))
    };
    let first_event = |Report { gap, .. }: &Report| {
        records.events.iter().position(|event| (event.origin, event.number) == (gap.origin, gap.first))
    };
    node.gaps.iter().filter(is_avoidable).filter_map(first_event).collect()
}

/// At its first join, a node that takes snapshots reports only events that it handles. Later, any node
/// reports all missing events of the emitters that have not expired. One without `merge` also reports those
/// in the state of a running replica that it cannot take.
fn is_accepted(records: &Records, node: &NodeRecord, report: &Report) -> bool {
    let takes_snapshots = node.kind.has_state() || node.has_data;
    if takes_snapshots && report.at == node.first_join().at {
        return false;
    }
    let is_restarting = records.processes_of(node).any(|run| run.started == report.at);
    let replicas = records.nodes_of(node.kind).filter(|replica| replica.name != node.name);
    let has_replica =
        replicas.flat_map(|replica| records.processes_of(replica)).any(|run| run.includes(report.at));
    (is_restarting && has_replica)
        || (has_replica && takes_snapshots && node.kind != Kind::Ledger)
        || !has_expired_unseen(records, node, &records.processes[&report.gap.origin])
}

/// Returns whether an emitter has run and expired while no node of this kind was running.
fn has_expired_unseen(records: &Records, node: &NodeRecord, emitter: &Run) -> bool {
    let Some(expired) = emitter.ended.map(|ended| ended + DAY + SLACK) else { return false };
    let overlaps =
        |run: &Run| run.started < expired && run.ended.is_none_or(|ended| ended >= emitter.started);
    !records.nodes_of(node.kind).flat_map(|replica| records.processes_of(replica)).any(overlaps)
        && !has_a_volume_stopped(records, emitter.started..expired)
}

/// The totals of several runs.
#[derive(Debug, Default)]
pub(super) struct Counts {
    events: usize,
    gaps: usize,
    false_gaps: usize,
}

impl Counts {
    pub(super) fn add(&mut self, records: &Records) {
        self.events += records.events.len();
        for node in &records.nodes {
            self.gaps += node.gaps.len();
            self.false_gaps += node.gaps.iter().filter(|report| is_false(records, node, report)).count();
        }
    }
}
