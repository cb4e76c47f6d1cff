//! Recovery: reads the journal in a single pass to find the last state, the events to replay on top of it,
//! and the events that peers may still need.

use super::record::{Record, Run, StoredState, TypeTables, next};
use super::roster::Roster;
use super::{DataError, Found};
use crate::event_set::{EventSet, Gap, Gaps};
use devts_proto::claim::Vector;
use devts_proto::emitter::Emitter;
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use std::time::Duration;

/// The result of reading the journal.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// The last state.
    pub(crate) state: Option<StoredState>,
    /// The events to replay on top of `state`. *Reactions*, which are events that a handler emitted to peers
    /// while it handled another event, are excluded: replaying that handler already repeats their effect.
    pub(crate) turns: Vec<Run>,
    /// The events that the state contains after the replay.
    pub(crate) event_set: EventSet,
    /// All recorded events, including those that `state` already contains.
    pub(crate) events: Vec<Run>,
    /// For each departed process, how long ago it left the cluster.
    pub(crate) ages: SortedMap<Life, Duration>,
    /// The event types of all origins, including departed ones that the cluster no longer tracks.
    pub(crate) types: TypeTables,
    /// The summaries of the origins as of the last checkpoint, and of those that have departed since.
    pub(crate) emitters: Vec<Emitter>,
    /// The total size of the records, in bytes.
    pub(crate) len: usize,
    /// Whether this process has created the directory.
    pub(crate) is_new: bool,
    /// Read from its own file.
    pub(crate) roster: Roster,
}

impl Recovered {
    pub(crate) fn read(Found { state, commits }: Found) -> Result<Recovered, DataError> {
        let mut reader = Reader::default();
        if let Some(state) = state {
            let damaged = || DataError::Damaged { file: "state".into(), at: 0 };
            reader.add(Record::State(StoredState::decode(state).ok_or_else(damaged)?));
        }
        for mut commit in commits {
            reader.found.len += commit.len();
            reader.time = None;
            while let Some(record) = next(&mut commit) {
                reader.add(record);
            }
            if !commit.is_empty() {
                return Err(DataError::Newer { format: "1, with records of a later version".into() });
            }
        }
        Ok(reader.end())
    }

    /// Returns whether a previous process has stored a state or an event. One that has only waited for its
    /// data has stored neither.
    pub(crate) fn has_data(&self) -> bool {
        self.state.is_some() || !self.event_set.is_empty()
    }

    /// Returns the highest boot number of this node's previous processes.
    pub(crate) fn last_boot(&self, node: NodeId) -> u64 {
        self.types.keys().filter(|life| life.node == node).map(|life| life.boot).max().unwrap_or(0)
    }

    /// Returns the lowest boot number of this node's previous processes.
    pub(crate) fn first_boot(&self, node: NodeId) -> Option<u64> {
        let lives = self.event_set.origins().chain(self.types.keys().copied());
        lives.filter(|life| life.node == node).map(|life| life.boot).min()
    }

    /// Summarizes the events that `emitters` may not cover: those in the journal, and those of the process of
    /// `node` that has stored the state. They were emitted by `time`, which is in microseconds.
    pub(crate) fn later_emitters(&self, node: NodeId, time: u64) -> Vec<Emitter> {
        let storing = self.state.iter().flat_map(|state| &state.types);
        let storing = storing.filter(|(origin, types)| origin.node == node && !types.is_empty());
        let mut positions: Vector = self.events.iter().map(|run| (run.origin, run.last())).collect();
        positions.extend(storing.map(|(origin, _)| (*origin, self.event_set.last(*origin))));
        let summarize = |(origin, last)| Emitter::from_table(origin, last, time, self.types.get(&origin)?);
        positions.into_iter().filter_map(summarize).collect()
    }

    /// Returns the event types of the origins that the cluster still tracks, and of the forgotten ones that
    /// have events in the journal. A peer may request those events before the engine drops them.
    pub(crate) fn tracked_types(&self) -> TypeTables {
        let is_tracked = |origin: &Life| {
            self.event_set.listed.contains_key(origin) || self.ages.get(origin) == Some(&Duration::MAX)
        };
        let tracked = self.types.iter().filter(|(origin, _)| is_tracked(origin));
        tracked.map(|(origin, types)| (*origin, types.clone())).collect()
    }

    /// Schedules for replay the events of `run` that the state does not contain.
    fn schedule_replay(&mut self, run: &Run) {
        // Events that the process had emitted to itself, but not yet handled when it stored the state, appear
        // as gaps in that state and must be replayed. A state includes the type table of the process that
        // stored it, which is how that origin is recognized.
        let types = self.state.as_ref().and_then(|state| state.types.get(&run.origin));
        while types.is_some_and(|types| !types.is_empty())
            && let Some((first, last)) = self.event_set.gaps.take(run.origin, run.first, run.last())
        {
            self.turns.push(run.part(first, last));
        }
        let known = self.event_set.advance(run.origin, run.last());
        if known < run.last() {
            self.turns.push(run.part(run.first.max(known + 1), run.last()));
        }
    }
}

/// Accumulates the recovery result while the records are read in order.
#[derive(Default)]
struct Reader {
    found: Recovered,
    /// Events that were emitted by the handler of another event that is in the journal, and so must not be
    /// replayed. Those in `next_reactions` are moved here if the next record holds the event that caused
    /// them.
    reactions: Gaps,
    next_reactions: Vec<Gap>,
    /// For each origin with a hole in its records, the first sequence number after the hole.
    after_missing: SortedMap<Life, u64>,
    /// The last time record of the current commit. It must not outlast the commit, because the next one may
    /// have none, if 0.1.2 has written it.
    time: Option<Duration>,
}

impl Reader {
    fn add(&mut self, record: Record) {
        let found = &mut self.found;
        match record {
            // Earlier events of this origin were not recorded because the disk was full. Skip this record
            // too, because peers resend everything from the first missing event on, and the handlers then run
            // again. Events that this node emitted in reaction to the skipped record are replayed as ordinary
            // events.
            Record::Events(Run { origin, first, .. }) | Record::Gap { origin, first, .. }
                if first > found.event_set.last(origin) + 1 =>
            {
                self.after_missing.entry(origin).or_insert(first);
                self.next_reactions.clear();
            }
            Record::Events(run) => {
                let run = Run { time: self.time, ..run };
                self.reactions.extend(self.next_reactions.drain(..));
                found.ages.remove(&run.origin);
                found.schedule_replay(&run);
                found.events.push(run);
            }
            Record::Gap { origin, first, last } => {
                let known = found.event_set.advance(origin, last);
                let gap = Gap::between(origin, known.max(first - 1), last);
                gap.into_iter().for_each(|gap| found.event_set.gaps.add(gap));
            }
            Record::Reactions { origin, first, last, to } => {
                let emitted = Gap::between(origin, first - 1, last);
                match to {
                    Some(_) => self.next_reactions.extend(emitted),
                    None => self.reactions.extend(emitted),
                }
            }
            Record::Types { origin, first, entries } => {
                let known = found.types.entry(origin).or_default();
                known.truncate(usize::from(first)); // the state and a later record may repeat entries
                known.extend(entries);
            }
            Record::Ended { origin, age } => _ = found.ages.insert(origin, age),
            Record::Forgotten { origin, last } => found.event_set.forget(origin, last),
            Record::Emitters(emitters) => found.emitters.extend(emitters),
            Record::Time(time) => self.time = time,
            Record::State(state) => self.state(state),
        }
    }

    /// Applies a state record. It supersedes the events scheduled for replay, except those that it does not
    /// contain because they were still queued when the snapshot was taken.
    fn state(&mut self, mut state: StoredState) {
        let found = &mut self.found;
        for (origin, types) in &state.types {
            let known = found.types.entry(*origin).or_default();
            if !types.is_empty() {
                known.clone_from(types); // the types of peers come from earlier records
            }
        }
        found.event_set.advance_to_stored(std::mem::take(&mut state.event_set));
        found.state = Some(state);
        for run in std::mem::take(&mut found.turns) {
            if found.event_set.listed.contains_key(&run.origin) {
                found.schedule_replay(&run);
            }
        }
        self.after_missing.clear();
    }

    fn end(mut self) -> Recovered {
        for (Life { node, .. }, first) in self.after_missing {
            log::warn!(
                target: "devts",
                "the journal is missing events of node {node} before number {first}, probably because the \
                 disk was full: other members have to resend them"
            );
        }
        let mut found = self.found;
        // Remove the reactions from the events to replay.
        for mut run in std::mem::take(&mut found.turns) {
            while run.count > 0
                && let Some((first, last)) = self.reactions.take(run.origin, run.first, run.last())
            {
                found.turns.extend((run.first < first).then(|| run.part(run.first, first - 1)));
                run = run.part(last + 1, run.last());
            }
            found.turns.extend(Some(run).filter(|run| run.count > 0));
        }
        let origins = found.events.iter().map(|run| run.origin);
        let forgotten = origins.filter(|origin| !found.event_set.listed.contains_key(origin));
        found.ages.extend(forgotten.map(|origin| (origin, Duration::MAX)));
        found
    }
}

#[cfg(test)]
mod tests;
