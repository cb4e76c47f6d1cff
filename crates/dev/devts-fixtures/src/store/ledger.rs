//! A small disk machine for tests: a list of entries, which each `sync` writes to one file.

use bytes::Bytes;
use devts::rt::Disk;
use devts::sim::Shared;
use devts::{Event, Result};
use devts_store::{At, DiskMachine, Snapshot};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::marker::PhantomData;
use std::sync::Arc;

pub const FILE: &str = "ledger";

/// The entry for which `apply` also calls the hook with this name.
pub const POISON: &str = "poison";

/// The prefix of the entries for each of which `apply` calls the hook with this name.
pub const COSTLY: &str = "costly";

/// Runs at the start of each method with the method's name, and can make it fail.
pub type Hook = Arc<dyn Fn(&str) -> Result + Send + Sync>;

/// Is announced for each entry, which is also its key.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("ledger.appended")]
pub struct Appended(pub Bytes);

pub struct Ledger {
    disk: Arc<dyn Disk>,
    position: Option<Vec<u8>>,
    pub entries: Shared<Vec<Bytes>>,
    pub hook: Shared<Option<Hook>>,
    /// The tag of its records for comparisons, or `None` if it has none.
    pub tag: Option<u32>,
    /// Whether entries from before the first command are declared as an import.
    pub declares_imports: bool,
}

impl Ledger {
    pub fn open(disk: Arc<dyn Disk>) -> Result<Ledger> {
        let (position, stored) = match disk.read(FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => Default::default(),
            content => postcard::from_bytes(&content?)?,
        };
        let entries = Shared::<Vec<Bytes>>::default();
        entries.with(|entries| *entries = stored);
        Ok(Ledger { disk, position, entries, hook: Shared::default(), tag: Some(1), declares_imports: false })
    }

    fn enter(&self, method: &str) -> Result {
        self.hook.with(|hook| hook.clone()).map_or(Ok(()), |hook| hook(method))
    }
}

/// Replaces the file atomically and durably.
pub fn write(disk: &dyn Disk, position: Option<&[u8]>, entries: &[Bytes]) -> Result {
    let file = disk.open("new")?;
    file.set_len(0)?;
    file.write_at(0, &postcard::to_vec(&(position, entries))?)?;
    file.sync()?;
    disk.rename("new", FILE)?;
    Ok(disk.sync()?)
}

impl DiskMachine for Ledger {
    const NAME: &'static str = "ledger";
    const LOG_BYTES: u64 = 64 << 10;
    type Command = Bytes;
    /// The number of entries.
    type Reply = usize;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn apply(&mut self, batch: Vec<(Bytes, At)>, position: &[u8]) -> Result<Vec<usize>> {
        self.enter("apply")?;
        if batch.iter().any(|(entry, _)| entry == POISON) {
            self.enter(POISON)?;
        }
        batch
            .iter()
            .filter(|(entry, _)| entry.starts_with(COSTLY.as_bytes()))
            .try_for_each(|_| self.enter(COSTLY))?;
        batch.iter().for_each(|(entry, at)| at.announce(entry, || Appended(entry.clone())));
        self.position = Some(position.into());
        Ok(self.entries.with(|entries| {
            let before = entries.len();
            entries.extend(batch.into_iter().map(|(entry, _)| entry));
            (before + 1..=entries.len()).collect()
        }))
    }

    fn sync(&mut self) -> Result {
        self.enter("sync")?;
        self.entries.with(|entries| write(&*self.disk, self.position.as_deref(), entries))
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        self.enter("snapshot")?;
        let entries = self.entries.with(|entries| entries.clone());
        let size = entries.iter().map(|entry| entry.len() as u64).sum();
        let hook = self.hook.with(|hook| hook.clone());
        let read =
            move |entry: Bytes| hook.as_ref().map_or(Ok(()), |hook| hook("record")).map(|()| entry.into());
        Ok(Snapshot::new(entries.into_iter().map(read)).estimated_size(size))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        self.enter("install")?;
        let received: Vec<Bytes> = snapshot.map(|record| record.map(Bytes::from)).collect::<Result<_>>()?;
        self.enter("received")?;
        write(&*self.disk, Some(position), &received)?;
        self.position = Some(position.into());
        self.entries.with(|entries| *entries = received);
        self.enter("installed")
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        self.enter("compare")?;
        let entries = self.entries.with(|entries| entries.clone());
        let records =
            (0_u32..).zip(entries).map(|(number, entry)| Ok([&number.to_le_bytes(), &*entry].concat()));
        Ok(self.tag.map(|tag| (tag, Snapshot::new(records))))
    }

    fn is_import(&mut self) -> Result<bool> {
        Ok(self.declares_imports && self.entries.with(|entries| !entries.is_empty()))
    }

    fn encode_reply(count: usize) -> Vec<u8> {
        count.to_string().into()
    }
}

/// A command of a [`Release`].
pub trait Command: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Returns the entry that the command appends.
    fn entry(self) -> Bytes {
        Bytes::new()
    }
}

/// A release of the ledger whose commands have the type `C`.
pub struct Release<C>(Ledger, PhantomData<C>);

impl<C> Release<C> {
    pub fn of(ledger: Ledger) -> Release<C> {
        Release(ledger, PhantomData)
    }
}

impl<C: Command> DiskMachine for Release<C> {
    const NAME: &'static str = Ledger::NAME;
    type Command = C;
    type Reply = usize;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        self.0.applied()
    }

    fn apply(&mut self, batch: Vec<(C, At)>, position: &[u8]) -> Result<Vec<usize>> {
        self.0.apply(batch.into_iter().map(|(command, at)| (command.entry(), at)).collect(), position)
    }

    fn sync(&mut self) -> Result {
        self.0.sync()
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        self.0.snapshot()
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        self.0.install(snapshot, position)
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}
