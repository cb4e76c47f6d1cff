//! The state machine: the latest change of each key, ordered by its index in the Raft log.

use crate::backend;
use devts::Result;
use devts::rt::Disk;
use devts_store::{At, DiskMachine, Snapshot};
use redb::{Database, Durability, ReadableDatabase, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

const CHANGES: TableDefinition<u64, (&str, Option<&str>)> = TableDefinition::new("changes");
/// The index of each key's entry in `CHANGES`.
const KEYS: TableDefinition<&str, u64> = TableDefinition::new("keys");
const POSITION: TableDefinition<(), Option<&[u8]>> = TableDefinition::new("position");

/// An enum, so that a later release can add commands.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// A key and its new value. `None` deletes the key.
    Set(String, Option<String>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) index: u64,
    pub(crate) key: String,
    /// `None` is a tombstone, from which subscribers learn of a deletion.
    pub(crate) value: Option<String>,
}

/// The store applies commands to one clone, while requests read from the others.
#[derive(Clone)]
pub(crate) struct Tables(Arc<Database>);

impl Tables {
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Tables> {
        let create_tables = |database: &Database| commit(begin_write(database)?, [], None);
        Ok(Tables(Arc::new(backend::open(&*disk, create_tables)?)))
    }

    pub(crate) fn get(&self, key: &str) -> Result<Option<String>> {
        let transaction = self.0.begin_read()?;
        let Some(index) = transaction.open_table(KEYS)?.get_owned(key)? else { return Ok(None) };
        let change = transaction.open_table(CHANGES)?.get_owned(index.value())?;
        Ok(change.and_then(|change| change.value().1.map(String::from)))
    }

    /// The iterator owns a read transaction, so later writes do not affect it.
    pub(crate) fn changes_after(&self, index: u64) -> Result<impl Iterator<Item = Result<Change>> + use<>> {
        let entries = self.0.begin_read()?.open_table(CHANGES)?.range_owned((Excluded(index), Unbounded))?;
        Ok(entries.map(|entry| {
            let (index, change) = entry?;
            let (key, value) = change.value();
            Ok(Change { index: index.value(), key: key.into(), value: value.map(String::from) })
        }))
    }
}

impl DiskMachine for Tables {
    const NAME: &'static str = "redb";
    type Command = Command;
    /// The index of the change.
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        let position = self.0.begin_read()?.open_table(POSITION)?.get_owned(())?;
        Ok(position.and_then(|position| position.value().map(Vec::from)))
    }

    fn apply(&mut self, batch: Vec<(Self::Command, At)>, position: &[u8]) -> Result<Vec<u64>> {
        let indexes = batch.iter().map(|(_, at)| at.index()).collect();
        let changes = batch
            .into_iter()
            .map(|(Command::Set(key, value), at)| Ok(Change { index: at.index(), key, value }));
        let mut transaction = begin_write(&self.0)?;
        // The Raft log keeps these commands until the next `sync`.
        transaction.set_durability(Durability::None)?;
        commit(transaction, changes, Some(position))?;
        Ok(indexes)
    }

    fn sync(&mut self) -> Result {
        // A durable commit also persists all commits before it.
        Ok(begin_write(&self.0)?.commit()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.changes_after(0)?.map(|change| Ok(postcard::to_allocvec(&change?)?))))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let transaction = begin_write(&self.0)?;
        transaction.delete_table(CHANGES)?;
        transaction.delete_table(KEYS)?;
        commit(transaction, snapshot.map(|record| Ok(postcard::from_bytes(&record?)?)), Some(position))
    }
}

fn begin_write(database: &Database) -> Result<WriteTransaction> {
    let mut transaction = database.begin_write()?;
    transaction.set_quick_repair(true); // otherwise a restart after a crash scans the whole file
    Ok(transaction)
}

/// Commits the changes together with the position. An error aborts the transaction.
fn commit(
    transaction: WriteTransaction,
    changes: impl IntoIterator<Item = Result<Change>>,
    position: Option<&[u8]>,
) -> Result {
    let mut by_index = transaction.open_table(CHANGES)?;
    let mut by_key = transaction.open_table(KEYS)?;
    for change in changes {
        let Change { index, key, value } = change?;
        if let Some(previous) = by_key.insert(&*key, index)? {
            by_index.remove(previous.value())?;
        }
        by_index.insert(index, (&*key, value.as_deref()))?;
    }
    drop((by_index, by_key));
    transaction.open_table(POSITION)?.insert((), position)?;
    Ok(transaction.commit()?)
}
