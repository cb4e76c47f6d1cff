//! Tests the state machine and a mirror of it against an unbounded list, and the stored samples.

use super::{Command, History, Operation};
use crate::streams::cursor::Cursor;
use crate::streams::mirror::{Mirror, Reader, Step};
use crate::streams::retention::Retention;
use devts::codecs::Codec;
use devts::toolkit::to_cbor;
use devts_store::{At, Machine};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

const STORE: u64 = 7;
const STREAMS: [&str; 3] = ["a", "b", "c"];
/// About four messages per stream, and nine in total.
const SMALL: Retention = Retention { age: Duration::from_secs(20), stream_bytes: 600, total_bytes: 1300 };

/// A history in which each command takes a second, and the payload of a message is its index.
#[derive(Default)]
struct Model {
    history: History,
    index: u64,
    /// Every message that was ever appended.
    appended: Vec<(&'static str, u64)>,
    mirror: Arc<Mirror>,
}

impl Model {
    fn apply(&mut self, operation: Operation) -> u64 {
        self.index += 1;
        self.history.apply(Command(operation), &mut At::new(self.index, Duration::from_secs(self.index)))
    }

    fn append(&mut self, stream: &'static str, key: Option<&str>) -> u64 {
        let payload = (self.index + 1).to_le_bytes().to_vec().into();
        let key = key.map(str::to_owned);
        let index = self.apply(Operation::Append { stream: stream.into(), key, payload, retention: SMALL });
        self.appended.extend((index == self.index).then_some((stream, index)));
        index
    }

    fn update_mirror(&self) {
        let copied = self.mirror.position().map_or(0, |position| position.index);
        self.history.removals().stop_awaiting_backfill();
        let changes = self.history.log.changes_since(copied);
        self.mirror.update(STORE, self.index, changes, self.history.removals().clone());
    }

    /// Reads once, and checks that the step skips no message unless it says so.
    fn checked_step(&self, reader: &mut Reader, cursor: &mut Cursor) -> Step {
        let before = cursor.index;
        let step = reader.step(cursor, Waker::noop());
        let passed = self.appended.iter().filter(|(stream, _)| *stream == reader.sources[0].stream);
        let passed: Vec<u64> = passed
            .map(|(_, index)| *index)
            .filter(|index| (before + 1..=cursor.index).contains(index))
            .collect();
        match &step {
            Step::Message(payload, _) => {
                assert_eq!(passed, [u64::from_le_bytes(payload[..].try_into().unwrap())])
            }
            Step::Waiting => assert_eq!(passed, [0; 0], "messages were skipped in silence"),
            Step::FoundStart | Step::Lagged | Step::Closed => {}
        }
        step
    }
}

#[test]
fn subscriber_receives_the_exact_suffix_or_learns_of_the_loss() {
    let (mut messages, mut losses) = (0, 0);
    for seed in 0..200 {
        let mut random = At::new(seed, Duration::ZERO);
        let mut below = |bound: u64| (random.random() % bound) as usize;
        let mut model = Model::default();
        let start = Cursor::new(STORE, 0);
        let mut subscribers = STREAMS.map(|stream| (model.mirror.reader([stream.into()].into()), start));
        for _ in 0..400 {
            let stream = below(3).min(below(3));
            let (reader, cursor) = &mut subscribers[below(3)];
            match below(20) {
                0..7 => _ = model.append(STREAMS[stream], None),
                7 => _ = model.apply(Operation::Expire),
                8 if seed % 2 == 0 => _ = model.apply(Operation::Clear { stream: STREAMS[stream].into() }),
                9 => model.history = Codec::Cbor.decode(&to_cbor(&model.history).unwrap()).unwrap(),
                10 => *reader = model.mirror.reader([reader.sources[0].stream.clone()].into()),
                11 | 12 => model.update_mirror(),
                _ => match model.checked_step(reader, cursor) {
                    Step::Message(..) => messages += 1,
                    Step::Lagged => losses += 1,
                    _ => {}
                },
            }
            assert!(model.history.log.bytes() <= SMALL.total_bytes);
        }
    }
    assert!(messages > 1000 && losses > 1000, "too little coverage: {messages} messages, {losses} losses");
}

#[test]
fn subscriber_of_a_quiet_stream_does_not_lag_when_other_streams_lose_messages() {
    let mut model = Model::default();
    let mut reader = model.mirror.reader(["quiet".into()].into());
    let mut cursor = Cursor::new(STORE, 0);
    for stream in STREAMS.into_iter().cycle().take(100).chain(["quiet"]) {
        model.append(stream, None);
        model.update_mirror();
    }
    assert!(model.history.log.complete_after("quiet") > 80);
    assert!(matches!(model.checked_step(&mut reader, &mut cursor), Step::Message(..)));
}

#[test]
fn busy_stream_displaces_only_its_own_messages() {
    let mut model = Model::default();
    model.append("quiet", None);
    (0..100).for_each(|_| _ = model.append("busy", None));
    let list = model.history.log.list(None, Duration::ZERO);
    assert_eq!(list.iter().map(|stream| stream.messages).collect::<Vec<_>>(), [4, 1]);
    assert_eq!(model.history.evicted_early, 0);
}

#[test]
fn key_is_remembered_per_stream_for_as_long_as_its_message() {
    let mut model = Model::default();
    assert_eq!([("a", "k"), ("a", "k"), ("b", "k")].map(|(to, key)| model.append(to, Some(key))), [1, 1, 3]);
    model.apply(Operation::Clear { stream: "a".into() });
    assert_eq!(model.append("a", Some("k")), 5);
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// Two appends to `a`, the first with a key, then an append to `b`, a clearing of `b` and an expiry.
const COMMANDS: [&str; 5] = [
    "a166417070656e64a46673747265616d6161636b6579616b677061796c6f6164410a69726574656e74696f6ea363616765a2\
     647365637314656e616e6f73006c73747265616d5f62797465731902586b746f74616c5f6279746573190514",
    "a166417070656e64a46673747265616d6161636b6579f6677061796c6f6164410b69726574656e74696f6ea363616765a264\
     7365637314656e616e6f73006c73747265616d5f62797465731902586b746f74616c5f6279746573190514",
    "a166417070656e64a46673747265616d6162636b6579f6677061796c6f6164410c69726574656e74696f6ea363616765a264\
     7365637314656e616e6f73006c73747265616d5f62797465731902586b746f74616c5f6279746573190514",
    "a165436c656172a16673747265616d6162",
    "66457870697265",
];
/// The state after those commands.
const STATE: &str = "\
     a3636c6f67a3686d6573736167657383a665696e64657801666d696c6c69731903e86673747265616d6161677061796c6f61\
     64410a636b6579616b677472696d6d656400a565696e64657802666d696c6c69731907d06673747265616d6161677061796c\
     6f6164410b677472696d6d656400a565696e64657804666d696c6c6973190fa06673747265616d6162677061796c6f6164f6\
     677472696d6d65640365666c6f6f7200646c6173740469726574656e74696f6ea363616765a2647365637314656e616e6f73\
     006c73747265616d5f62797465731902586b746f74616c5f62797465731905146d657669637465645f6561726c7900";

/// All future releases must read these bytes, and reach the same state from the commands.
#[test]
fn stored_commands_and_state_stay_readable() {
    let mut model = Model::default();
    for command in COMMANDS {
        model.apply(Codec::Cbor.decode::<Command>(&from_hex(command)).unwrap().0);
    }
    assert_eq!(to_hex(&to_cbor(&model.history).unwrap()), STATE);
    let log = Codec::Cbor.decode::<History>(&from_hex(STATE)).unwrap().log;
    let messages: Vec<_> = log.read("a", 0).map(|(index, payload)| (index, payload[0])).collect();
    assert_eq!(messages, [(1, 10), (2, 11)]);
    assert_eq!((log.index_of_key("a", "k"), log.complete_after("b"), log.last()), (Some(1), 3, 4));
}
