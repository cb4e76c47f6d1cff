//! Tests of recovery from the records that a process leaves behind.

use super::Recovered;
use crate::data::Found;
use crate::data::record::{Records, StoredState};
use crate::event_set::{EventSet, Gap};
use bytes::Bytes;
use devts_proto::claim::{TypeEntry, put_event_header};
use devts_proto::{Life, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// An event, identified by origin and sequence number.
type Event = (Life, u64);

fn life(node: u64, boot: u64) -> Life {
    Life { node: NodeId::new(node).unwrap(), boot }
}

fn entry() -> TypeEntry {
    TypeEntry { name: "a".into(), version: 1, shape: 3, codec: 0 }
}

fn event() -> Vec<u8> {
    let mut event = Vec::new();
    put_event_header(&mut event, 0, 0);
    event
}

/// A model of a process and its disk. The state is the set of events that have been applied.
struct Process {
    random: u64,
    me: Life,
    peers: [Life; 2],
    state: BTreeSet<Event>,
    event_set: EventSet,
    /// The number of events that the process has emitted. `waiting` holds those that it emitted to itself and
    /// has not handled yet.
    emitted: u64,
    waiting: Vec<u64>,
    /// For each handled event, the sequence number of the event that its handler emitted, if any.
    reactions: BTreeMap<Event, u64>,
    checkpoint: Option<Bytes>,
    log: Records,
}

impl Process {
    fn random(&mut self, below: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % below
    }

    fn emit(&mut self) -> u64 {
        self.emitted += 1;
        self.log.emitted(self.me, self.emitted, &event());
        self.emitted
    }

    /// Handles an event, and sometimes reacts by emitting an event to peers.
    fn turn(&mut self, cause: Event) -> Option<(u64, u64)> {
        self.state.insert(cause);
        (self.random(3) == 0).then(|| {
            let number = self.emit();
            self.state.insert((self.me, number));
            self.reactions.insert(cause, number);
            (number, number)
        })
    }

    fn stored(&self) -> StoredState {
        let EventSet { mut listed, mut gaps, .. } = self.event_set.clone();
        listed.insert(self.me, self.emitted);
        gaps.extend(self.waiting.iter().filter_map(|number| Gap::between(self.me, number - 1, *number)));
        StoredState {
            event_set: EventSet { listed, gaps, ..EventSet::default() },
            types: [(self.me, vec![entry()])].into(),
            schema: String::new(),
            bytes: self
                .state
                .iter()
                .flat_map(|(life, number)| [life.node.get() as u8, life.boot as u8, *number as u8])
                .collect(),
        }
    }

    fn step(&mut self) {
        let at = self.random(2) as usize;
        let peer = self.peers[at];
        let next = self.event_set.last(peer) + 1;
        match self.random(12) {
            0..=3 => {
                let reaction = self.turn((peer, next));
                self.event_set.advance(peer, next);
                reaction.into_iter().for_each(|range| self.log.reactions(self.me, range, Some((peer, next))));
                self.log.events(peer, next, 1, &event());
            }
            4 => {
                let number = self.emit();
                self.state.insert((self.me, number));
            }
            5 => {
                let number = self.emit();
                self.waiting.push(number);
            }
            6 | 7 if !self.waiting.is_empty() => {
                let number = self.waiting.remove(0);
                let reaction = self.turn((self.me, number));
                reaction.into_iter().for_each(|range| self.log.reactions(self.me, range, None));
            }
            8 => {
                self.event_set.advance(peer, next + 1);
                self.event_set.gaps.extend(Gap::between(peer, next - 1, next + 1));
                self.log.gap(peer, next, next + 1);
            }
            9 => {
                self.event_set.forget(peer, next - 1);
                self.log.forgotten(peer, next - 1);
                self.peers[at].boot += 1;
            }
            10 => self.log.state(&self.stored().encode()),
            11 => {
                // Half of the time, model a crash before the checkpoint is durable.
                if self.random(2) == 0 {
                    self.checkpoint = Some(self.stored().encode().into());
                    self.log = Records::default();
                }
                let forgotten = self.event_set.forgotten.in_order();
                forgotten.for_each(|(origin, last)| self.log.forgotten(origin, last));
                self.waiting.iter().for_each(|number| self.log.events(self.me, *number, 1, &event()));
            }
            _ => {}
        }
    }
}

#[test]
fn recovery_replays_each_unapplied_event_exactly_once() {
    for seed in 0..3000 {
        let mut process = Process {
            random: seed,
            me: life(1, 1),
            peers: [life(2, 1), life(3, 1)],
            state: BTreeSet::new(),
            event_set: EventSet::default(),
            emitted: 0,
            waiting: Vec::new(),
            reactions: BTreeMap::new(),
            checkpoint: None,
            log: Records::default(),
        };
        (0..seed % 50).for_each(|_| process.step());
        let commits = vec![process.log.bytes.clone().into()];
        let found = Recovered::read(Found { state: process.checkpoint.clone(), commits }).unwrap();
        let state = found.state.as_ref().map(|state| state.bytes.to_vec()).unwrap_or_default();
        let mut state: BTreeSet<Event> =
            state.chunks(3).map(|id| (life(id[0].into(), id[1].into()), id[2].into())).collect();
        for run in &found.turns {
            for number in run.first..run.first + u64::from(run.count) {
                assert!(state.insert((run.origin, number)), "replayed twice: {run:?}, seed {seed}");
                let reaction = process.reactions.get(&(run.origin, number));
                reaction.into_iter().for_each(|seq| assert!(state.insert((process.me, *seq)), "seed {seed}"));
            }
        }
        process.waiting.iter().for_each(|number| _ = process.state.insert((process.me, *number)));
        assert_eq!(state, process.state, "seed {seed}");
        process.event_set.advance(process.me, process.emitted);
        let expected = &process.event_set;
        let recovered = &found.event_set;
        assert!(
            !expected.is_missing_any_of(recovered) && !recovered.is_missing_any_of(expected),
            "{expected:?}, {recovered:?}, seed {seed}"
        );
    }
}

/// Event 3 was dropped on a full disk. Peers resend it and all later events, so the node will react to event
/// 4 again.
#[test]
fn recovery_skips_events_after_a_hole() {
    let me = life(1, 1);
    let peer = life(2, 1);
    let mut log = Records::default();
    log.events(peer, 1, 2, &event().repeat(2));
    log.emitted(me, 1, &event());
    log.reactions(me, (1, 1), Some((peer, 4)));
    log.events(peer, 4, 1, &event());
    log.gap(peer, 6, 7);
    let found = Recovered::read(Found { state: None, commits: vec![log.bytes.into()] }).unwrap();
    let turns: Vec<_> = found.turns.iter().map(|run| (run.origin, run.first, run.count)).collect();
    assert_eq!(turns, [(peer, 1, 2), (me, 1, 1)]);
    assert_eq!(found.event_set.listed, [(me, 1), (peer, 2)].into());
}

#[test]
fn forgotten_origin_keeps_its_types_if_it_returns_or_has_stored_events() {
    let one = life(1, 1);
    let other = life(2, 1);
    let idle = life(3, 1);
    let mut log = Records::default();
    log.types(idle, 0, &[entry()]);
    log.forgotten(idle, 0);
    for origin in [one, other] {
        log.types(origin, 0, &[entry()]);
        log.events(origin, 1, 1, &event());
        log.forgotten(origin, 1);
    }
    log.types(other, 0, &[entry()]);
    log.events(other, 2, 1, &event());
    let found = Recovered::read(Found { state: None, commits: vec![log.bytes.into()] }).unwrap();
    assert_eq!(found.tracked_types(), [(one, vec![entry()]), (other, vec![entry()])].into());
}

/// A time record is stored as an empty range of reactions, which must not hide any event from the replay.
#[test]
fn time_record_changes_no_replayed_event() {
    let me = life(1, 1);
    let mut records = Records::default();
    records.types(me, 0, &[entry()]);
    records.emitted(me, 1, &event());
    for millis in [0, 1_800_000_000_000] {
        records.bytes.extend([7, 40, 0, 0, 0]);
        records.bytes.extend([1, 1, 1, 0, millis].map(u64::to_le_bytes).concat());
    }
    records.events(me, 2, 1, &event());
    let found = Recovered::read(Found { state: None, commits: vec![records.bytes.into()] }).unwrap();
    assert_eq!(found.turns.iter().map(|run| (run.first, run.count)).collect::<Vec<_>>(), [(1, 1), (2, 1)]);
}

#[test]
fn time_record_applies_to_the_rest_of_its_commit() {
    let me = life(1, 1);
    let mut first = Records::default();
    first.types(me, 0, &[entry()]);
    first.emitted(me, 1, &event());
    for (number, millis) in [(2, 0), (3, 9)] {
        first.time(me, millis);
        first.emitted(me, number, &event());
    }
    let stored = [&[7, 40, 0, 0, 0][..], &[1, 1, 1, 0, 9].map(u64::to_le_bytes).concat()].concat();
    assert!(first.bytes.windows(stored.len()).any(|bytes| bytes == stored));
    let mut second = Records::default();
    second.emitted(me, 4, &event());
    let commits = vec![first.bytes.into(), second.bytes.into()];
    let found = Recovered::read(Found { state: None, commits }).unwrap();
    let times: Vec<_> = found.turns.iter().map(|run| run.time.map(|time| time.as_millis())).collect();
    assert_eq!(times, [None, None, Some(9), None]);
}
