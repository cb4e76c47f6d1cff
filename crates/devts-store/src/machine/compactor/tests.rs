//! Tests that a compaction verifies a state in one pass, and still finds what a full verification finds.

use super::{Compactor, Source, Task};
use crate::machine::digest::Digest;
use crate::machine::envelope::Envelope;
use crate::machine::erased::{MachineType, Representation, downcast_state};
use crate::machine::filter::Field;
use crate::machine::format::encode;
use crate::machine::head;
use crate::machine::replay::DecodedMachine;
use crate::storage::blob::Blob;
use crate::storage::encoded::{BaseState, EncodedMachine};
use crate::storage::scratch::Scratch;
use crate::triage::Triage;
use crate::{At, Machine};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const CHANGES: &str = "it changes when it is serialized and deserialized";

thread_local! {
    /// How often this thread has started to decode a `Shelf`.
    static DECODINGS: Cell<u32> = const { Cell::new(0) };
}

/// A stored state, and what its node knows about it.
struct Stored {
    encoded: EncodedMachine,
    compactor: Compactor,
}

impl Stored {
    fn new<M: Machine>(base: BaseState) -> Stored {
        let machine_type = MachineType::of::<M>();
        let mut encoded = EncodedMachine::default();
        encoded.replace_base(base);
        DecodedMachine::of(machine_type, &mut encoded).unwrap();
        let compactor =
            Compactor { machine_type, scratch: Scratch::default(), triage: Triage::default(), profile: None };
        Stored { encoded, compactor }
    }

    fn push(&mut self, command: &(impl Serialize + DeserializeOwned)) {
        let index = self.encoded.last() + 1;
        let command = Some(encode(command).unwrap().to_vec().into());
        self.encoded.push(index, &Envelope { id: index, time: Duration::ZERO, command }.encode());
    }

    fn compact_until(&mut self, index: u64, source: Source) -> Result<(), String> {
        let compacted = self.compactor.compact(&self.encoded, Task { index, source, takes_sample: false })?;
        self.encoded.replace_base(compacted.base);
        self.compactor.profile = Some(compacted.profile);
        Ok(())
    }

    /// Folds a change into the state. Returns how often that has decoded the state.
    fn compact(&mut self, change: Change) -> Result<u32, String> {
        self.push(&change);
        DECODINGS.set(0);
        self.compact_until(self.encoded.last(), Source::Replay)?;
        Ok(DECODINGS.get())
    }

    fn load(&mut self) -> DecodedMachine {
        DecodedMachine::of(self.compactor.machine_type, &mut self.encoded).unwrap()
    }

    /// Returns whether an older binary may drop this field.
    fn is_droppable(&self, parent: &str, name: &str) -> bool {
        let (contents, _) = head::read(self.encoded.base()).unwrap();
        contents.fields.unwrap().defaults.contains(Field::named(parent, name))
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Stock {
    tea: u64,
}

impl Machine for Stock {
    const NAME: &'static str = "stock";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, boxes: u64, _at: &mut At) {
        self.tea += boxes;
    }
}

#[test]
fn compaction_preserves_the_state() {
    // `tea: 2` at 300 s, embedded in the head.
    let head = b"\xa2\x65state\x46\xa1\x63tea\x02\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x00";
    let mut stored = Stored::new::<Stock>(BaseState { head: head[..].into(), ..BaseState::default() });
    [10_u64, 100, 1000].iter().for_each(|boxes| stored.push(boxes));
    for index in 1..=3 {
        stored.compact_until(index, Source::Replay).unwrap();
        let loaded = stored.load();
        assert_eq!((downcast_state::<Stock>(&*loaded.state).tea, loaded.time.as_secs()), (1112, 300));
    }
    assert_eq!(stored.encoded.commands_len(), 0);
}

/// A state that is large enough for a scratch file. `R` is a map of records.
#[derive(Default, Serialize, Deserialize)]
#[serde(bound(deserialize = "R: Deserialize<'de>"))]
struct Shelf<R> {
    #[serde(deserialize_with = "count_decoding")]
    ballast: Bytes,
    records: R,
}

fn count_decoding<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    DECODINGS.set(DECODINGS.get() + 1);
    Bytes::deserialize(deserializer)
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    amount: Amount,
    note: Option<String>,
    origin: Origin,
}

/// Does not round-trip: `Twice` is deserialized as `Once`.
#[derive(Default, Serialize, Deserialize)]
#[serde(untagged)]
enum Amount {
    #[default]
    Unknown,
    Once(f64),
    Twice(u64),
}

#[derive(Default, Serialize, Deserialize)]
enum Origin {
    #[default]
    Unknown,
    /// Makes the state format sensitive.
    Address(IpAddr),
    /// Needs the human-readable representation.
    Buffered(Buffered),
    Shop {
        branch: Option<u8>,
    },
    Depot {
        site: Site,
    },
    Online {
        site: Vec<Website>,
    },
}

#[derive(Serialize, Deserialize)]
struct Site {
    gate: Option<u8>,
}

/// Its default needs the human-readable representation.
#[derive(Serialize, Deserialize)]
#[serde(default)]
struct Website {
    gate: Buffered,
}

impl Default for Website {
    fn default() -> Website {
        Website { gate: Buffered::Address([10, 0, 0, 1].into()) }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Buffered {
    Address(IpAddr),
}

#[derive(Serialize, Deserialize)]
enum Change {
    Fill,
    Put(u32, Record),
    /// A command cannot carry this amount.
    PutTwice(u32),
}

trait Records: Default + Extend<(u32, Record)> + Serialize + DeserializeOwned + Send + 'static {}

impl<R: Default + Extend<(u32, Record)> + Serialize + DeserializeOwned + Send + 'static> Records for R {}

impl<R: Records> Machine for Shelf<R> {
    const NAME: &'static str = "shelf";
    type Command = Change;
    type Reply = ();

    fn apply(&mut self, change: Change, _at: &mut At) {
        match change {
            Change::Fill => {
                self.ballast = vec![7; 4 << 20].into();
                self.records.extend((0..100).map(|key| (key, record(Origin::Unknown))));
            }
            Change::Put(key, record) => self.records.extend([(key, record)]),
            Change::PutTwice(key) => {
                self.records.extend([(key, Record { amount: Amount::Twice(1), ..record(Origin::Unknown) })]);
            }
        }
    }
}

fn record(origin: Origin) -> Record {
    Record { amount: Amount::Once(0.5), note: None, origin }
}

/// Runs a test on a filled and compacted state, with an ordered map and with an unordered one.
#[allow(clippy::disallowed_types, reason = "users' states contain it")]
fn with_both_maps(test: impl Fn(Stored)) {
    let ordered = Stored::new::<Shelf<BTreeMap<u32, Record>>>(BaseState::default());
    let unordered = Stored::new::<Shelf<std::collections::HashMap<u32, Record>>>(BaseState::default());
    for mut stored in [ordered, unordered] {
        stored.compact(Change::Fill).unwrap();
        test(stored);
    }
}

#[test]
fn state_is_decoded_once_for_the_replay_and_once_to_verify_it() {
    with_both_maps(|mut stored| {
        assert_eq!(stored.compact(Change::Put(100, record(Origin::Unknown))), Ok(2));
        assert_eq!(stored.compact(Change::Put(50, record(Origin::Address([10, 0, 0, 1].into())))), Ok(2));
        assert!(stored.is_droppable("records", "note"));
    });
}

#[test]
fn copy_is_decoded_only_to_verify_it() {
    with_both_maps(|mut stored| {
        stored.push(&Change::Put(50, record(Origin::Address([10, 0, 0, 1].into()))));
        let copy = Source::Copy(stored.load());
        DECODINGS.set(0);
        assert_eq!((stored.compact_until(stored.encoded.last(), copy), DECODINGS.get()), (Ok(()), 1));
    });
}

#[test]
fn human_readable_representation_is_used_only_while_the_state_needs_it() {
    with_both_maps(|mut stored| {
        let buffered = || record(Origin::Buffered(Buffered::Address([10, 0, 0, 1].into())));
        for (change, expected) in [
            (Change::Put(1, buffered()), Representation::HumanReadable),
            (Change::Put(2, buffered()), Representation::HumanReadable),
            (Change::Fill, Representation::Compact),
        ] {
            stored.compact(change).unwrap();
            assert_eq!(stored.compactor.profile.as_ref().unwrap().representation, expected);
            let served = stored.load().encode().unwrap();
            assert_eq!(Digest::of(&stored.encoded.base().state), Digest::of(&served.state));
        }
    });
}

/// The verification does not decode a default field, so it must notice that this one is of another type.
#[test]
fn default_of_a_second_type_with_the_same_field_names_is_decoded() {
    with_both_maps(|mut stored| {
        stored.compact(Change::Put(1, record(Origin::Depot { site: Site { gate: None } }))).unwrap();
        stored.compact(Change::Put(2, record(Origin::Online { site: Vec::new() }))).unwrap();
        assert!(stored.is_droppable("site", "gate"));
        stored.compact(Change::Put(2, record(Origin::Online { site: vec![Website::default()] }))).unwrap();
        assert_eq!(stored.compactor.profile.as_ref().unwrap().representation, Representation::HumanReadable);
    });
}

#[test]
fn served_state_gives_the_same_sample_as_a_replay() {
    with_both_maps(|mut stored| {
        stored.push(&Change::Put(100, record(Origin::Unknown)));
        let served = Source::ServedAndReplay(stored.load().encode().unwrap());
        let [served, replayed] = [served, Source::Replay].map(|source| {
            let task = Task { index: stored.encoded.last(), source, takes_sample: true };
            stored.compactor.compact(&stored.encoded, task).unwrap()
        });
        assert!(served.is_reproduced && matches!(served.base.state, Blob::File(..)));
        let [served, replayed] = [served, replayed].map(|compacted| compacted.sample.unwrap());
        assert_eq!((served.digest, served.is_served, replayed.is_served), (replayed.digest, true, false));
    });
}

#[test]
fn one_record_that_changes_when_it_is_decoded_fails_the_compaction() {
    for key in [0, 100] {
        with_both_maps(|mut stored| {
            assert_eq!(stored.compact(Change::PutTwice(key)), Err(CHANGES.into()));
            let served = Source::Served(stored.load().encode().unwrap());
            for source in [served, Source::Copy(stored.load()), Source::CopyAndReplay(stored.load())] {
                assert_eq!(stored.compact_until(stored.encoded.last(), source), Err(CHANGES.into()));
            }
        });
    }
}

#[test]
fn field_is_no_longer_droppable_once_one_record_uses_it() {
    with_both_maps(|mut stored| {
        stored
            .compact(Change::Put(50, Record { note: Some("x".into()), ..record(Origin::Unknown) }))
            .unwrap();
        assert!(!stored.is_droppable("records", "note"));
        assert_eq!(stored.compact(Change::Fill), Ok(2));
        assert!(!stored.is_droppable("records", "note"));

        stored.compactor.profile = None; // as after a restart
        let served = Source::Served(stored.load().encode().unwrap());
        stored.compact_until(stored.encoded.last(), served).unwrap();
        assert!(!stored.is_droppable("records", "note"));
    });
}

#[test]
fn field_of_a_new_variant_is_classified_when_it_first_occurs() {
    with_both_maps(|mut stored| {
        stored.compact(Change::Put(50, record(Origin::Shop { branch: None }))).unwrap();
        assert!(stored.is_droppable("Shop", "branch"));
        stored.compact(Change::Put(51, record(Origin::Shop { branch: Some(1) }))).unwrap();
        assert!(!stored.is_droppable("Shop", "branch"));
    });
}
