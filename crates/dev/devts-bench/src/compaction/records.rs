//! The state machine: a map of structs, like that of a configuration or metadata service.

use bytes::Bytes;
use devts_nodes::store::{At, Machine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The approximate encoded size of a record with its key.
pub(super) const RECORD_BYTES: u64 = 250;
const DATA_BYTES: usize = 100;
/// A Unix time in milliseconds, so that timestamps have their usual encoded size.
const CREATED: u64 = 1_700_000_000_000;

/// The number of copies of the state that have applied their first command. Apart from the running state,
/// only the copy that a compaction decodes and replays does that, so this counts compactions without help
/// from devts.
pub(super) static REPLAYS: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    owner: String,
    content_type: String,
    data: Bytes,
    tags: BTreeSet<String>,
    version: u64,
    created: u64,
    modified: u64,
    /// Stays `None`. Each compaction has to confirm that an older binary could drop such a field.
    expires: Option<u64>,
}

impl Record {
    fn new(number: u64) -> Record {
        Record {
            owner: format!("user-{:03}", number % 1000),
            content_type: "text/plain".into(),
            data: data(number),
            tags: [format!("zone-{}", number % 3), format!("tier-{}", number % 5)].into(),
            version: 0,
            created: CREATED,
            modified: CREATED,
            expires: None,
        }
    }
}

fn key(number: u64) -> String {
    format!("/tenants/{:02}/records/{number:08}", number % 100)
}

fn data(number: u64) -> Bytes {
    vec![number as u8; DATA_BYTES].into()
}

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Insert(Vec<(String, Record)>),
    Update { key: String, data: Bytes },
}

impl Command {
    pub(super) fn insert(numbers: Range<u64>) -> Command {
        Command::Insert(numbers.map(|number| (key(number), Record::new(number))).collect())
    }

    pub(super) fn update(number: u64) -> Command {
        Command::Update { key: key(number), data: data(number + 1) }
    }
}

/// What the state machine needs from a `BTreeMap` or a `HashMap`.
pub(super) trait Map:
    Default + Extend<(String, Record)> + Serialize + DeserializeOwned + Send + 'static
{
    fn record_mut(&mut self, key: &str) -> Option<&mut Record>;
    fn count(&self) -> usize;
}

impl Map for BTreeMap<String, Record> {
    fn record_mut(&mut self, key: &str) -> Option<&mut Record> {
        self.get_mut(key)
    }

    fn count(&self) -> usize {
        self.len()
    }
}

impl Map for HashMap<String, Record> {
    fn record_mut(&mut self, key: &str) -> Option<&mut Record> {
        self.get_mut(key)
    }

    fn count(&self) -> usize {
        self.len()
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Records<M> {
    pub(super) records: M,
    /// Whether this copy is counted in [`REPLAYS`].
    #[serde(skip)]
    is_counted: bool,
}

impl<M: Map> Machine for Records<M> {
    const NAME: &'static str = "records";
    const MAX_BYTES: usize = 2 << 30;
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, command: Command, _at: &mut At) {
        if !std::mem::replace(&mut self.is_counted, true) {
            REPLAYS.fetch_add(1, Relaxed);
        }
        match command {
            Command::Insert(records) => self.records.extend(records),
            Command::Update { key, data } => {
                let record = self.records.record_mut(&key).expect("the state is filled before any update");
                record.data = data;
                record.version += 1;
                record.modified += 1;
            }
        }
    }
}
