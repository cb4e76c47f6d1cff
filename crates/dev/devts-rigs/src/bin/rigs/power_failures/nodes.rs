//! The states of an instance. Each is a set of numbers, and each write carries padding to fill the logs.

use devts::codecs::Codec;
use devts::rt::Disk;
use devts::toolkit::to_cbor;
use devts::{Bytes, Context, Event, Node, Result};
use devts_examples::say;
use devts_nodes::store::{At, DiskMachine, Machine, Snapshot};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};

pub(super) const PADDING: usize = 64 << 10;
/// A state keeps so many paddings, so that its checkpoint lasts long enough to be interrupted.
pub(super) const KEPT_PADDINGS: usize = 32;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("power.add")]
pub(super) struct Add(pub(super) u64, pub(super) Bytes);

/// The state of the `Machine`, and of the node.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct InMemory {
    pub(super) numbers: BTreeSet<u64>,
    paddings: VecDeque<Bytes>,
}

impl InMemory {
    pub(super) fn insert(&mut self, Add(number, padding): Add) {
        self.numbers.insert(number);
        self.paddings.push_front(padding);
        self.paddings.truncate(KEPT_PADDINGS);
    }
}

impl Machine for InMemory {
    const NAME: &'static str = "in-memory";
    type Command = Add;
    type Reply = ();

    fn apply(&mut self, add: Add, _: &mut At) {
        self.insert(add);
    }
}

#[devts::node("numbers")]
impl Node for InMemory {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        cx.set_event_sourced();
        Ok(())
    }
    #[on]
    fn add(&mut self, add: Add) {
        self.insert(add);
    }
    #[snapshot]
    fn snapshot(&self) -> InMemory {
        self.clone()
    }
    #[restore]
    fn restore(&mut self, state: InMemory) {
        *self = state;
    }
    #[merge]
    fn merge(&mut self, state: InMemory) {
        self.numbers.extend(state.numbers);
    }
}

const FILE: &str = "numbers";
const NEW_FILE: &str = "numbers.new";

#[derive(Default, Serialize, Deserialize)]
struct Contents {
    position: Option<Vec<u8>>,
    numbers: BTreeSet<u64>,
}

/// The disk machine, which each `sync` writes to one file.
#[derive(Clone)]
pub(super) struct InFile {
    disk: Arc<dyn Disk>,
    contents: Arc<Mutex<Contents>>,
}

impl InFile {
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<InFile> {
        let contents = match disk.read(FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Contents::default(),
            file => Codec::Cbor.decode(&file?)?,
        };
        Ok(InFile { disk, contents: Arc::new(Mutex::new(contents)) })
    }

    pub(super) fn numbers(&self) -> BTreeSet<u64> {
        self.contents().numbers.clone()
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("no method has panicked")
    }
}

impl DiskMachine for InFile {
    const NAME: &'static str = "in-file";
    const LOG_BYTES: u64 = 4 << 20;
    type Command = Add;
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.contents().position.clone())
    }

    fn apply(&mut self, batch: Vec<(Add, At)>, position: &[u8]) -> Result<Vec<()>> {
        let mut contents = self.contents();
        contents.position = Some(position.into());
        Ok(batch.into_iter().map(|(Add(number, _), _)| _ = contents.numbers.insert(number)).collect())
    }

    fn sync(&mut self) -> Result {
        let bytes = to_cbor(&*self.contents())?;
        let file = self.disk.open(NEW_FILE)?;
        file.set_len(0)?;
        file.write_at(0, &bytes)?;
        file.sync()?;
        self.disk.rename(NEW_FILE, FILE)?;
        Ok(self.disk.sync()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.numbers().into_iter().map(|number| Ok(number.to_string().into()))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        say("installing.");
        let numbers =
            snapshot.map(|record| Ok(String::from_utf8(record?)?.parse()?)).collect::<Result<_>>()?;
        *self.contents() = Contents { position: Some(position.into()), numbers };
        self.sync()
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}
