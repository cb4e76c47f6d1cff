//! The program's disk machine: a list of notes, which each `sync` writes to one file.

use devts::Result;
use devts::codecs::Codec;
use devts::rt::Disk;
use devts::toolkit::to_cbor;
use devts_nodes::store::{At, DiskMachine, Snapshot};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};

const FILE: &str = "notes";

#[derive(Default, Serialize, Deserialize)]
struct Contents {
    position: Option<Vec<u8>>,
    notes: Vec<String>,
    #[serde(skip)]
    has_installed: bool,
}

#[derive(Clone)]
pub(crate) struct Notes {
    disk: Arc<dyn Disk>,
    contents: Arc<Mutex<Contents>>,
}

impl Notes {
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Notes> {
        let contents = match disk.read(FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Contents::default(),
            file => Codec::Cbor.decode(&file?)?,
        };
        Ok(Notes { disk, contents: Arc::new(Mutex::new(contents)) })
    }

    pub(crate) fn list(&self) -> Vec<String> {
        self.contents().notes.clone()
    }

    /// Returns whether this process has installed a snapshot.
    pub(crate) fn has_installed(&self) -> bool {
        self.contents().has_installed
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("no method has panicked")
    }
}

impl DiskMachine for Notes {
    const NAME: &'static str = "notes";
    /// Small enough that the padding causes checkpoints, and a retained log.
    const LOG_BYTES: u64 = 1 << 20;
    type Command = String;
    /// The note as it is stored.
    type Reply = String;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.contents().position.clone())
    }

    /// A note includes all that `At` supplies, so the replicas differ if the versions disagree about that.
    fn apply(&mut self, batch: Vec<(String, At)>, position: &[u8]) -> Result<Vec<String>> {
        let stamp = |(text, mut at): (String, At)| {
            format!("{text}@{}/{}/{:x}", at.index(), at.time().as_nanos(), at.random())
        };
        let notes: Vec<String> = batch.into_iter().map(stamp).collect();
        let mut contents = self.contents();
        contents.notes.extend_from_slice(&notes);
        contents.position = Some(position.into());
        Ok(notes)
    }

    fn sync(&mut self) -> Result {
        let bytes = to_cbor(&*self.contents())?;
        let file = self.disk.open("new")?;
        file.set_len(0)?;
        file.write_at(0, &bytes)?;
        file.sync()?;
        self.disk.rename("new", FILE)?;
        Ok(self.disk.sync()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.list().into_iter().map(|note| Ok(note.into()))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let notes = snapshot.map(|record| Ok(String::from_utf8(record?)?)).collect::<Result<_>>()?;
        *self.contents() = Contents { position: Some(position.into()), notes, has_installed: true };
        self.sync()
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}
