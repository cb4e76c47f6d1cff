//! A disk machine with a list of notes, which each `sync` writes to one file.

use devts::Result;
use devts::rt::Disk;
use devts::sim::Shared;
use devts_nodes::store::{At, DiskMachine, Snapshot};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::sync::Arc;

const FILE: &str = "notes.json";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Contents {
    position: Option<Vec<u8>>,
    pub(super) notes: Vec<String>,
    /// Whether this process has installed a snapshot.
    #[serde(skip)]
    #[allow(dead_code, reason = "only the tests read it")]
    pub(super) has_installed: bool,
}

#[derive(Clone)]
pub(super) struct Notes {
    disk: Arc<dyn Disk>,
    pub(super) contents: Shared<Contents>,
}

impl Notes {
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<Notes> {
        let contents = match disk.read(FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Contents::default(),
            file => serde_json::from_slice(&file?)?,
        };
        Ok(Notes { disk, contents: Shared::new(contents) })
    }
}

impl DiskMachine for Notes {
    const NAME: &'static str = "notes";
    /// Small, so that a sample has a checkpoint and a retained log.
    const LOG_BYTES: u64 = 8 << 10;
    type Command = String;
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.contents.get().position)
    }

    fn apply(&mut self, batch: Vec<(String, At)>, position: &[u8]) -> Result<Vec<()>> {
        self.contents.with(|contents| {
            contents.position = Some(position.into());
            Ok(batch.into_iter().map(|(note, _)| contents.notes.push(note)).collect())
        })
    }

    fn sync(&mut self) -> Result {
        let file = self.disk.open("new")?;
        file.set_len(0)?;
        file.write_at(0, &serde_json::to_vec(&self.contents.get())?)?;
        file.sync()?;
        self.disk.rename("new", FILE)?;
        Ok(self.disk.sync()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.contents.get().notes.into_iter().map(|note| Ok(note.into()))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let notes = snapshot.map(|record| Ok(String::from_utf8(record?)?)).collect::<Result<_>>()?;
        self.contents.set(Contents { position: Some(position.into()), notes, has_installed: true });
        self.sync()
    }

    #[cfg(not(feature = "before_0_1_3"))]
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}
