//! The history of a run: its events, processes and nodes, as observed from outside the cluster.

use super::nodes::{EventId, Events, Imports, Kind};
use super::plan::{DAY, SLACK};
use devts::handlers::Gap;
use devts::membership::Life;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Records {
    pub(super) events: Vec<Emission>,
    pub(super) processes: BTreeMap<Life, Run>,
    pub(super) nodes: Vec<NodeRecord>,
}

pub(super) struct Emission {
    pub(super) origin: Life,
    pub(super) number: u64,
    pub(super) at: Duration,
}

/// One process.
pub(super) struct Run {
    /// The index of its node in the records.
    pub(super) node: usize,
    pub(super) started: Duration,
    pub(super) ended: Option<Duration>,
    /// The last time at which the process was running and not cut off.
    pub(super) reachable: Duration,
    pub(super) emitted: u64,
}

impl Run {
    pub(super) fn includes(&self, time: Duration) -> bool {
        self.started <= time && self.ended.is_none_or(|ended| ended > time)
    }
}

/// A node as its user thinks of it: a volume with all its processes, or a single process without data.
pub(super) struct NodeRecord {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) has_data: bool,
    pub(super) first_join: Option<FirstJoin>,
    /// The events whose effect the node has now.
    pub(super) effects: Events,
    /// The events whose effect the node has had for long enough to store it.
    pub(super) settled: Events,
    pub(super) imports: Imports,
    pub(super) settled_imports: Imports,
    pub(super) repeated: Events,
    pub(super) merged_snapshots: usize,
    pub(super) gaps: Vec<Report>,
    /// The events of which the node can know, because a chain of members links it to their emitter.
    pub(super) traces: Events,
}

pub(super) struct FirstJoin {
    pub(super) at: Duration,
    /// The events of which the node could know at that time.
    pub(super) traces: Events,
    /// Those of them whose emitter had not expired.
    pub(super) recent: Events,
}

/// A call of the `gap` hook.
pub(super) struct Report {
    pub(super) gap: Gap,
    pub(super) at: Duration,
}

impl NodeRecord {
    pub(super) fn new(name: String, kind: Kind, has_data: bool) -> NodeRecord {
        NodeRecord {
            name,
            kind,
            has_data,
            first_join: None,
            effects: Events::new(),
            settled: Events::new(),
            imports: Imports::new(),
            settled_imports: Imports::new(),
            repeated: Events::new(),
            merged_snapshots: 0,
            gaps: Vec::new(),
            traces: Events::new(),
        }
    }

    pub(super) fn first_join(&self) -> &FirstJoin {
        self.first_join.as_ref().expect("the node has joined")
    }

    pub(super) fn has_reported(&self, event: &Emission) -> bool {
        let covers = |gap: Gap| gap.origin == event.origin && (gap.first..=gap.last).contains(&event.number);
        self.gaps.iter().any(|report| covers(report.gap))
    }
}

impl Records {
    /// Records the next event of a process.
    pub(super) fn emit(&mut self, origin: Life, at: Duration) -> EventId {
        let run = self.processes.get_mut(&origin).expect("the process has joined");
        run.emitted += 1;
        self.events.push(Emission { origin, number: run.emitted, at });
        self.events.len() - 1
    }

    /// Records that a node has joined, unless it has before.
    pub(super) fn join(&mut self, node: usize, at: Duration) {
        let traces = self.nodes[node].traces.clone();
        let is_recent = |id: &EventId| self.processes[&self.events[*id].origin].reachable + DAY > at + SLACK;
        let recent = traces.iter().copied().filter(is_recent).collect();
        self.nodes[node].first_join.get_or_insert(FirstJoin { at, traces, recent });
    }

    pub(super) fn node_of(&self, origin: Life) -> &NodeRecord {
        &self.nodes[self.processes[&origin].node]
    }

    /// Returns the nodes of a kind that have joined.
    pub(super) fn nodes_of(&self, kind: Kind) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.iter().filter(move |node| node.kind == kind && node.first_join.is_some())
    }

    pub(super) fn processes_of(&self, node: &NodeRecord) -> impl Iterator<Item = &Run> {
        self.processes.values().filter(move |run| self.nodes[run.node].name == node.name)
    }

    pub(super) fn describe(&self, events: impl IntoIterator<Item = EventId>) -> String {
        let describe = |id: EventId| {
            let Emission { origin, number, at } = self.events[id];
            let Run { started, ended, .. } = self.processes[&origin];
            let emitter = &self.node_of(origin).name;
            format!(
                "\n  event {number} at {at:.0?} of {emitter}, which ran from {started:.0?} to {ended:.0?}"
            )
        };
        events.into_iter().map(describe).collect()
    }
}
