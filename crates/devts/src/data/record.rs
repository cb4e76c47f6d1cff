//! The records in a node's journal: the events that it emits and handles, and its state.
//!
//! A record consists of its kind (1), the length of its body (4) and the body. Sizes are in bytes, and
//! integers are little endian.
//!
//! | kind | body |
//! |---|---|
//! | 1: events | origin (16), first sequence number (8), count (4), events in wire format |
//! | 2: event types | origin (16), index of the first entry (2), type entries |
//! | 3: gap | origin (16), first and last sequence number (8 each) |
//! | 4: state | a state that cannot be rebuilt from the preceding records |
//! | 5: ended incarnation | origin (16), seconds since it ended (8) |
//! | 6: forgotten incarnation | origin (16), its position in the state (8) |
//! | 7: reactions | origin (16), first and last sequence number (8 each), optional cause (24) |
//! | 7: time | origin (16), the empty range from 1 to 0 (8 each), wall-clock time in milliseconds (8) |
//! | 7: emitters | any origin (16), the empty range from 2 to 1 (8 each), a list of [`Emitter`] |
//!
//! An incarnation is one process of a node, and its *position* is the sequence number of its last event that
//! the state covers. A *forgotten* incarnation has departed and is no longer tracked by any member, so later
//! states omit it.
//!
//! *Reactions* are events that this node emitted while it handled another event, their *cause*. Replaying the
//! cause repeats their effect, so reactions are not replayed themselves. If the cause came from a peer, the
//! record ends with that peer's origin (16) and the cause's first sequence number (8), because recovery may
//! have to skip the cause.
//!
//! A *time* says when this node handled the events that follow in the same commit, or is 0 if that has no
//! meaning for them. The format has no kind of its own for a time or for the *emitters*. Both are stored
//! with the kind of reactions, as an empty range.
//!
//! A type entry consists of the version (2), the schema fingerprint (8), the codec (1) and the name (1 + n).
//!
//! A state consists of:
//!
//! - the number of origins (4);
//! - for each origin, the origin (16), its position (8), the number of type entries (2) and the entries;
//! - the schema of the state (4 + n);
//! - the snapshot as a donor would send it: the encoded state, followed by its gaps.

use crate::event_set::EventSet;
use bytes::{Buf, BufMut, Bytes};
use devts_proto::claim::{EVENT_HEADER, TypeEntry, Vector, event_at};
use devts_proto::codec::Reader;
use devts_proto::emitter::Emitter;
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use std::time::Duration;

const EVENTS: u8 = 1;
const TYPES: u8 = 2;
const GAP: u8 = 3;
const STATE: u8 = 4;
const ENDED: u8 = 5;
const FORGOTTEN: u8 = 6;
const REACTIONS: u8 = 7;
/// The size of a record header: kind and length.
const HEAD: usize = 5;
/// The size of the fixed fields in the body of an events record.
const EVENTS_HEAD: usize = 28;

/// The event types of each origin.
pub(crate) type TypeTables = SortedMap<Life, Vec<TypeEntry>>;

/// A record of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    Events(Run),
    Types { origin: Life, first: u16, entries: Vec<TypeEntry> },
    Gap { origin: Life, first: u64, last: u64 },
    Ended { origin: Life, age: Duration },
    Forgotten { origin: Life, last: u64 },
    Reactions { origin: Life, first: u64, last: u64, to: Option<(Life, u64)> },
    Time(Option<Duration>),
    Emitters(Vec<Emitter>),
    State(StoredState),
}

/// A batch of consecutive events from one origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) origin: Life,
    pub(crate) first: u64,
    pub(crate) count: u32,
    pub(crate) events: Bytes,
    /// The wall-clock time of the preceding time record, which recovery fills in.
    pub(crate) time: Option<Duration>,
}

impl Run {
    pub(crate) fn last(&self) -> u64 {
        self.first + u64::from(self.count) - 1
    }

    /// Returns the events `first..=last` of this batch.
    pub(crate) fn part(&self, first: u64, last: u64) -> Run {
        let mut events = self.events.slice(skip(&self.events, first - self.first)..);
        let count = last + 1 - first;
        if last < self.last() {
            events.truncate(skip(&events, count));
        }
        Run { origin: self.origin, first, count: count as u32, events, time: self.time }
    }
}

/// Returns the offset just past the first `count` events.
pub(crate) fn skip(bytes: &[u8], count: u64) -> usize {
    let mut at = 0;
    for _ in 0..count {
        match bytes.get(at..).and_then(event_at) {
            Some((len, _)) => at += EVENT_HEADER + len,
            None => break,
        }
    }
    at
}

/// A buffer of encoded records.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) bytes: Vec<u8>,
    /// The offset of the last record if it holds this node's own events. Further events extend that record.
    own: Option<usize>,
}

impl Records {
    /// Appends an event that this node emits.
    pub(crate) fn emitted(&mut self, me: Life, number: u64, event: &[u8]) {
        let at = match self.own {
            Some(at) => at,
            None => {
                let at = self.bytes.len();
                self.begin(EVENTS, EVENTS_HEAD, me);
                self.bytes.put_u64_le(number);
                self.bytes.put_u32_le(0);
                *self.own.insert(at)
            }
        };
        self.bytes.extend_from_slice(event);
        let len = at + 1;
        let count = at + HEAD + 24;
        add(&mut self.bytes[len..], event.len());
        add(&mut self.bytes[count..], 1);
    }

    /// Appends consecutive events of one origin.
    pub(crate) fn events(&mut self, origin: Life, first: u64, count: u32, events: &[u8]) {
        self.begin(EVENTS, EVENTS_HEAD + events.len(), origin);
        self.bytes.put_u64_le(first);
        self.bytes.put_u32_le(count);
        self.bytes.extend_from_slice(events);
    }

    /// Appends event types, starting at index `first`.
    pub(crate) fn types(&mut self, origin: Life, first: u16, entries: &[TypeEntry]) {
        let mut body = Vec::new();
        put_entries(&mut body, entries);
        self.begin(TYPES, 18 + body.len(), origin);
        self.bytes.put_u16_le(first);
        self.bytes.extend_from_slice(&body);
    }

    /// Appends a range of events that this node will never receive.
    pub(crate) fn gap(&mut self, origin: Life, first: u64, last: u64) {
        self.begin(GAP, 32, origin);
        self.bytes.put_u64_le(first);
        self.bytes.put_u64_le(last);
    }

    /// Marks a range of this node's events as emitted by the handler of another event. `to` identifies that
    /// event if it came from a peer, and is `None` if it was one of this node's own.
    pub(crate) fn reactions(&mut self, me: Life, (first, last): (u64, u64), to: Option<(Life, u64)>) {
        self.begin(REACTIONS, if to.is_some() { 56 } else { 32 }, me);
        self.bytes.put_u64_le(first);
        self.bytes.put_u64_le(last);
        if let Some((origin, number)) = to {
            put_life(&mut self.bytes, origin);
            self.bytes.put_u64_le(number);
        }
    }

    /// Appends the wall-clock time of the events that follow.
    pub(crate) fn time(&mut self, me: Life, millis: u64) {
        self.begin(REACTIONS, 40, me);
        self.bytes.put_u64_le(1);
        self.bytes.put_u64_le(0);
        self.bytes.put_u64_le(millis);
    }

    /// Appends other records. They end the current run of own events, which only the last record can extend.
    pub(crate) fn append(&mut self, other: &Records) {
        self.bytes.extend_from_slice(&other.bytes);
        self.own = None;
    }

    /// Appends the summaries of origins, unless there are none.
    pub(crate) fn emitters(&mut self, emitters: &[&Emitter]) {
        let Some(first) = emitters.first() else { return };
        let mut list = Vec::new();
        Emitter::put_list(&mut list, emitters);
        self.begin(REACTIONS, 32 + list.len(), first.origin);
        self.bytes.put_u64_le(2);
        self.bytes.put_u64_le(1);
        self.bytes.extend_from_slice(&list);
    }

    /// Appends a record of how long ago the process `origin` left the cluster.
    pub(crate) fn ended(&mut self, origin: Life, age: Duration) {
        self.begin(ENDED, 24, origin);
        self.bytes.put_u64_le(age.as_secs());
    }

    /// Appends a record that the cluster no longer tracks the departed `origin`, whose last applied event was
    /// `last`.
    pub(crate) fn forgotten(&mut self, origin: Life, last: u64) {
        self.begin(FORGOTTEN, 24, origin);
        self.bytes.put_u64_le(last);
    }

    /// Appends an encoded state.
    pub(crate) fn state(&mut self, state: &[u8]) {
        self.head(STATE, state.len());
        self.bytes.extend_from_slice(state);
    }

    fn begin(&mut self, kind: u8, len: usize, origin: Life) {
        self.head(kind, len);
        put_life(&mut self.bytes, origin);
    }

    fn head(&mut self, kind: u8, len: usize) {
        self.own = None;
        self.bytes.put_u8(kind);
        self.bytes.put_u32_le(u32::try_from(len).expect("a record is smaller than 4 GiB"));
    }
}

/// Increments the little-endian `u32` at the start of `number`.
fn add(number: &mut [u8], more: usize) {
    let (number, _) = number.split_first_chunk_mut::<4>().expect("the record header has been written");
    *number = (u32::from_le_bytes(*number) + more as u32).to_le_bytes();
}

/// Parses the next record. Returns `None` and consumes nothing at the end of the input, or if this version
/// does not know the record.
pub(crate) fn next(bytes: &mut Bytes) -> Option<Record> {
    let mut rest = bytes.clone();
    let record = read(&mut rest)?;
    *bytes = rest;
    Some(record)
}

fn read(bytes: &mut Bytes) -> Option<Record> {
    let kind = bytes.try_get_u8().ok()?;
    let len = bytes.try_get_u32_le().ok()? as usize;
    let mut body = (len <= bytes.len()).then(|| bytes.split_to(len))?;
    if kind == STATE {
        return StoredState::decode(body).map(Record::State);
    }
    let origin = get_life(&mut body)?;
    Some(match kind {
        EVENTS => {
            let first = body.try_get_u64_le().ok()?;
            let count = body.try_get_u32_le().ok()?;
            Record::Events(Run { origin, first, count, events: body, time: None })
        }
        TYPES => Record::Types {
            origin,
            first: body.try_get_u16_le().ok()?,
            entries: get_entries(&mut body, None)?,
        },
        GAP => Record::Gap { origin, first: body.try_get_u64_le().ok()?, last: body.try_get_u64_le().ok()? },
        ENDED => Record::Ended { origin, age: Duration::from_secs(body.try_get_u64_le().ok()?) },
        FORGOTTEN => Record::Forgotten { origin, last: body.try_get_u64_le().ok()? },
        REACTIONS => {
            let first = body.try_get_u64_le().ok()?;
            let last = body.try_get_u64_le().ok()?;
            if (first, last) == (1, 0) {
                let millis = body.try_get_u64_le().ok().filter(|millis| *millis > 0);
                return Some(Record::Time(millis.map(Duration::from_millis)));
            }
            if (first, last) == (2, 1) {
                return Emitter::read_list(&mut Reader::new(body)).ok().map(Record::Emitters);
            }
            let to = (!body.is_empty()).then(|| Some((get_life(&mut body)?, body.try_get_u64_le().ok()?)));
            Record::Reactions { origin, first, last, to: to.flatten() }
        }
        _ => return None,
    })
}

/// A state with its event set and the event types of the process that stored it. States written by older
/// versions also hold the types of all other origins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredState {
    pub(crate) event_set: EventSet,
    pub(crate) types: TypeTables,
    /// The schema of the state's type.
    pub(crate) schema: String,
    pub(crate) bytes: Bytes,
}

impl StoredState {
    /// Reuses the buffer of the state, which may be too large to hold twice.
    pub(crate) fn encode(self) -> Vec<u8> {
        let vector = &self.event_set.listed;
        let mut out = Vec::new();
        out.put_u32_le(vector.len() as u32);
        for (origin, last) in vector {
            let types = self.types.get(origin).map_or(&[][..], Vec::as_slice);
            put_life(&mut out, *origin);
            out.put_u64_le(*last);
            out.put_u16_le(types.len() as u16);
            put_entries(&mut out, types);
        }
        out.put_u32_le(self.schema.len() as u32);
        out.extend_from_slice(self.schema.as_bytes());
        let mut state = Vec::from(self.bytes);
        let len = state.len();
        state.resize(out.len() + len, 0);
        state.copy_within(..len, out.len());
        state[..out.len()].copy_from_slice(&out);
        self.event_set.gaps.append_to(&mut state);
        state
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<StoredState> {
        let mut vector = Vector::new();
        let mut types = TypeTables::new();
        for _ in 0..bytes.try_get_u32_le().ok()? {
            let origin = get_life(&mut bytes)?;
            vector.insert(origin, bytes.try_get_u64_le().ok()?);
            let count = bytes.try_get_u16_le().ok()?;
            types.insert(origin, get_entries(&mut bytes, Some(count))?);
        }
        let len = bytes.try_get_u32_le().ok()? as usize;
        let schema = (len <= bytes.len()).then(|| bytes.split_to(len))?;
        let (event_set, bytes) = EventSet::split(vector, bytes)?;
        Some(StoredState { event_set, types, schema: std::str::from_utf8(&schema).ok()?.into(), bytes })
    }
}

fn put_life(out: &mut Vec<u8>, life: Life) {
    out.put_u64_le(life.node.get());
    out.put_u64_le(life.boot);
}

fn get_life(bytes: &mut Bytes) -> Option<Life> {
    let node = NodeId::new(bytes.try_get_u64_le().ok()?)?;
    Some(Life { node, boot: bytes.try_get_u64_le().ok()? })
}

fn put_entries(out: &mut Vec<u8>, entries: &[TypeEntry]) {
    for entry in entries {
        out.put_u16_le(entry.version);
        out.put_u64_le(entry.shape);
        out.put_u8(entry.codec);
        out.put_u8(u8::try_from(entry.name.len()).expect("event names are at most 255 bytes"));
        out.put_slice(entry.name.as_bytes());
    }
}

/// Reads `count` type entries, or all remaining entries if `count` is `None`.
fn get_entries(bytes: &mut Bytes, count: Option<u16>) -> Option<Vec<TypeEntry>> {
    let mut entries = Vec::new();
    while count.map_or(!bytes.is_empty(), |count| entries.len() < usize::from(count)) {
        let version = bytes.try_get_u16_le().ok()?;
        let schema = bytes.try_get_u64_le().ok()?;
        let codec = bytes.try_get_u8().ok()?;
        let len = usize::from(bytes.try_get_u8().ok()?);
        let name = (len <= bytes.len()).then(|| bytes.split_to(len))?;
        entries.push(TypeEntry {
            name: std::str::from_utf8(&name).ok()?.into(),
            version,
            shape: schema,
            codec,
        });
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::{Emitter, Record, Records, Run, StoredState, next};
    use crate::event_set::{EventSet, Gap};
    use bytes::Bytes;
    use devts_proto::claim::TypeEntry;
    use devts_proto::{Life, NodeId};
    use std::time::Duration;

    fn life(node: u64) -> Life {
        Life { node: NodeId::new(node).unwrap(), boot: 7 }
    }

    fn entry(name: &str) -> TypeEntry {
        TypeEntry { name: name.into(), version: 1, shape: 3, codec: 0 }
    }

    #[test]
    fn records_round_trip() {
        let mut records = Records::default();
        records.types(life(1), 2, &[entry("a"), entry("b")]);
        records.emitted(life(1), 8, b"one");
        records.emitted(life(1), 9, b"two");
        records.events(life(2), 1, 1, b"other");
        records.emitted(life(1), 10, b"three");
        records.gap(life(2), 2, 4);
        records.ended(life(3), Duration::from_secs(9));
        records.forgotten(life(3), 5);
        records.reactions(life(1), (8, 9), None);
        records.reactions(life(1), (10, 10), Some((life(2), 1)));
        records.state(&StoredState::default().encode());
        let mut bytes = Bytes::from(records.bytes);
        let events = |node, first, count, events: &'static [u8]| {
            let events = Bytes::from_static(events);
            Record::Events(Run { origin: life(node), first, count, events, time: None })
        };
        let found: Vec<Record> = std::iter::from_fn(|| next(&mut bytes)).collect();
        let types = Record::Types { origin: life(1), first: 2, entries: vec![entry("a"), entry("b")] };
        assert_eq!(
            found,
            [
                types,
                events(1, 8, 2, b"onetwo"),
                events(2, 1, 1, b"other"),
                events(1, 10, 1, b"three"),
                Record::Gap { origin: life(2), first: 2, last: 4 },
                Record::Ended { origin: life(3), age: Duration::from_secs(9) },
                Record::Forgotten { origin: life(3), last: 5 },
                Record::Reactions { origin: life(1), first: 8, last: 9, to: None },
                Record::Reactions { origin: life(1), first: 10, last: 10, to: Some((life(2), 1)) },
                Record::State(StoredState::default()),
            ]
        );
        assert!(bytes.is_empty());
    }

    /// Directories of 0.1.6 contain these bytes.
    #[test]
    fn emitters_match_their_sample() {
        let numbers = |numbers: &[u64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
        let parts: [Vec<u8>; 5] = [
            vec![7, 78, 0, 0, 0],
            numbers(&[1, 7, 2, 1]),
            vec![1],
            numbers(&[1, 7, 5, 10, 3]),
            vec![1, 9, 0, 0, 0],
        ];
        let emitters = vec![Emitter { origin: life(1), last: 5, time: 10, kind: 3, names: vec![9] }];
        let mut records = Records::default();
        records.emitters(&[&emitters[0]]);
        assert_eq!(records.bytes, parts.concat());
        assert_eq!(next(&mut parts.concat().into()), Some(Record::Emitters(emitters)));
    }

    #[test]
    fn unknown_record_is_not_consumed() {
        let mut records = Records::default();
        records.gap(life(2), 2, 4);
        records.head(200, 3);
        records.bytes.extend_from_slice(b"new");
        let mut bytes = Bytes::from(records.bytes);
        assert_eq!(next(&mut bytes), Some(Record::Gap { origin: life(2), first: 2, last: 4 }));
        assert_eq!((next(&mut bytes), bytes.len()), (None, 8));
    }

    #[test]
    fn stored_state_round_trips_and_truncation_is_detected() {
        let mut event_set = EventSet { listed: [(life(1), 4), (life(2), 0)].into(), ..EventSet::default() };
        event_set.gaps.extend(Gap::between(life(1), 1, 3));
        let state = StoredState {
            event_set,
            types: [(life(1), vec![entry("a")]), (life(2), vec![])].into(),
            schema: "text".into(),
            bytes: Bytes::from_static(b"state"),
        };
        let bytes = Bytes::from(state.clone().encode());
        assert_eq!(StoredState::decode(bytes.clone()), Some(state));
        assert!((0..bytes.len() - 36).all(|len| StoredState::decode(bytes.slice(..len)).is_none()));
    }
}
