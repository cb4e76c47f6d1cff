//! The rules for a node that is ready in a cluster at rest, and their exclusions.
//!
//! The plans never draw these accepted faults: a copy of a volume, a state that changes without an event, and
//! a clock that jumps. A state without `merge` may diverge, if its node reports the gap. No node has to
//! account for an event of which no member has a trace.

use super::nodes::{EventId, Kind};
use super::plan::{DAY, SLACK};
use super::records::{Emission, NodeRecord, Records, Report, Run};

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
        ("has reported an avoidable false gap with", avoidable_false_gaps(records, node)),
    ];
    let broken = rules.into_iter().filter(|(_, events)| !events.is_empty());
    let name = format!("{}, which first joined at {:.0?},", node.name, node.first_join().at);
    broken.map(|(rule, events)| format!("{name} {rule}{}", records.describe(events))).collect()
}

/// Returns whether a node must account for an event of which it can know.
fn is_owed(records: &Records, node: &NodeRecord, id: EventId) -> bool {
    let event = &records.events[id];
    if !node.kind.handles_events_of(records.node_of(event.origin).kind) {
        false
    } else if event.at > node.first_join().at {
        !(node.kind.has_state() && precedes_a_fresh_start(records, node, event))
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

/// A *false gap* is one in the events of an emitter whose events the node does not handle.
pub(super) fn is_false(records: &Records, node: &NodeRecord, report: &Report) -> bool {
    !node.kind.handles_events_of(records.node_of(report.gap.origin).kind)
}

/// Returns the first event of each false gap that is not accepted.
///
/// A node repeats the gaps of a stored or restored state, so the earliest reports of its kind decide.
fn avoidable_false_gaps(records: &Records, node: &NodeRecord) -> Vec<EventId> {
    let is_avoidable = |report: &&Report| {
        let is_excused_by = |replica: &NodeRecord, other: &Report| {
            other.gap.origin == report.gap.origin
                && (other.at < report.at || (other.at == report.at && is_accepted(records, replica, other)))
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

/// Without a snapshot, a joiner reports all events that an earlier state of its kind may contain. Later, a
/// node reports all missing events of the emitters that have not expired, and those in the state of a running
/// replica that it cannot take.
fn is_accepted(records: &Records, node: &NodeRecord, report: &Report) -> bool {
    if report.at == node.first_join().at {
        may_replace_a_state(records, node)
    } else {
        let replicas = records.nodes_of(node.kind).filter(|replica| replica.name != node.name);
        let mut runs = replicas.flat_map(|replica| records.processes_of(replica));
        records.processes_of(node).any(|run| run.started == report.at)
            || (node.kind == Kind::Mailer && runs.any(|run| run.includes(report.at)))
            || !has_expired_unseen(records, node, &records.processes[&report.gap.origin])
    }
}

/// Returns whether the members know, or must assume, that a new node is not the first of its kind. They
/// assume it for a node with data, if they no longer remember the node of an emitter.
fn may_replace_a_state(records: &Records, node: &NodeRecord) -> bool {
    let joined = node.first_join().at;
    let is_member = |id| records.processes.iter().any(|(life, run)| life.node == id && run.includes(joined));
    let has_departed_emitter =
        records.events.iter().any(|event| event.at < joined && !is_member(event.origin.node));
    records.nodes_of(node.kind).any(|other| other.first_join().at < joined)
        || (node.has_data && has_departed_emitter)
}

/// Returns whether an emitter has run and expired while no node of this kind was running.
///
/// The clock of its expiry stands still on a volume that stops, so no volume may have stopped meanwhile.
fn has_expired_unseen(records: &Records, node: &NodeRecord, emitter: &Run) -> bool {
    let Some(expired) = emitter.ended.map(|ended| ended + DAY + SLACK) else { return false };
    let is_in_the_way = |run: &Run| {
        let other = &records.nodes[run.node];
        let overlaps = run.started < expired && run.ended.is_none_or(|ended| ended >= emitter.started);
        let has_stopped = other.has_data && run.ended.is_some_and(|ended| ended < expired);
        overlaps && (other.kind == node.kind || has_stopped)
    };
    !records.processes.values().any(is_in_the_way)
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
