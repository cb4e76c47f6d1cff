//! The state machine: the latest change of each key, ordered by its index in the Raft log.

use crate::backend;
use devts::rt::Disk;
use devts::{Error, Result};
use devts_store::{At, DiskMachine, Snapshot};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition, TableError,
    WriteTransaction,
};
use serde::{Deserialize, Serialize};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

const CHANGES: TableDefinition<u64, (&str, Option<&str>)> = TableDefinition::new("changes");
/// The index of each key's entry in `CHANGES`.
const KEYS: TableDefinition<&str, u64> = TableDefinition::new("keys");
const POSITION: TableDefinition<(), Option<&[u8]>> = TableDefinition::new("position");
/// The number of the [`Version`] in use. Without a row, it is the first.
const VERSION: TableDefinition<(), u8> = TableDefinition::new("version");

/// The first byte of the version's record in a snapshot. A change starts with its index, which is never 0.
const VERSION_RECORD: u8 = 0;
/// Must change whenever `snapshot_to_compare` yields other records for the same state.
const COMPARED_ENCODING: u32 = 1;

/// An enum, so that a later release can add commands.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// A key and its new value. `None` deletes the key.
    Set(String, Option<String>),
    /// Raises the version under which all later commands run.
    UseVersion(Version),
}

/// What the commands do. Replicas replay stored commands, and two releases share a cluster during an upgrade,
/// so a fix must take effect at the same index on all of them.
///
/// The store holds a command back until all replicas know its variants. It would not notice a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Version {
    /// The version with which a store starts.
    First = 1,
    /// Deleting a key that has no value changes nothing, instead of adding a tombstone to the feed.
    Second = 2,
}

impl Version {
    /// Fails for a version that this binary does not know.
    pub fn from_number(number: u8) -> Result<Version> {
        let known = [Version::First, Version::Second].into_iter().find(|version| *version as u8 == number);
        known.ok_or_else(|| {
            Error::msg(format!(
                "cannot use version {number}, which this binary does not know: start a newer release"
            ))
        })
    }

    fn read(table: &impl ReadableTable<(), u8>) -> Result<Version> {
        table.get(())?.map_or(Ok(Version::First), |number| Version::from_number(number.value()))
    }
}

/// The latest change of a key.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The index of its command.
    pub index: u64,
    /// The key that has changed.
    pub key: String,
    /// `None` is a tombstone, from which subscribers learn of a deletion.
    pub value: Option<String>,
}

/// The store applies commands to one clone, while requests read from the others.
#[derive(Clone)]
pub struct Tables(Arc<Database>);

impl Tables {
    /// Opens the database on `disk`, and creates it if there is none.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Tables> {
        let create_tables = |database: &Database| {
            let transaction = begin_write(database)?;
            Writer::open(&transaction)?;
            commit(transaction, None)
        };
        Ok(Tables(Arc::new(backend::open(&*disk, create_tables)?)))
    }

    /// Returns the version under which the next command runs.
    pub fn version(&self) -> Result<Version> {
        match self.0.begin_read()?.open_table(VERSION) {
            Err(TableError::TableDoesNotExist(_)) => Ok(Version::First), // a file of the first release
            table => Version::read(&table?),
        }
    }

    /// Reads the local tables, which may be stale.
    pub fn get(&self, key: &str) -> Result<Option<String>> {
        let transaction = self.0.begin_read()?;
        let Some(index) = transaction.open_table(KEYS)?.get_owned(key)? else { return Ok(None) };
        let change = transaction.open_table(CHANGES)?.get_owned(index.value())?;
        Ok(change.and_then(|change| change.value().1.map(String::from)))
    }

    /// The iterator owns a read transaction, so later writes do not affect it.
    pub fn changes_after(&self, index: u64) -> Result<impl Iterator<Item = Result<Change>> + use<>> {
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
    /// The index of the command.
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        self.version()?; // keeps an old binary away from newer data
        let position = self.0.begin_read()?.open_table(POSITION)?.get_owned(())?;
        Ok(position.and_then(|position| position.value().map(Vec::from)))
    }

    fn apply(&mut self, batch: Vec<(Self::Command, At)>, position: &[u8]) -> Result<Vec<u64>> {
        let mut transaction = begin_write(&self.0)?;
        // The Raft log keeps these commands until the next `sync`.
        transaction.set_durability(Durability::None)?;
        let mut writer = Writer::open(&transaction)?;
        let mut indexes = Vec::new();
        for (command, at) in batch {
            writer.apply(command, at.index())?;
            indexes.push(at.index());
        }
        drop(writer);
        commit(transaction, Some(position))?;
        Ok(indexes)
    }

    fn sync(&mut self) -> Result {
        // A durable commit also persists all commits before it.
        Ok(begin_write(&self.0)?.commit()?)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        // The first version has no record, so that the first release can install these snapshots.
        let version = self.version()?;
        let header = (version > Version::First).then(|| Ok(vec![VERSION_RECORD, version as u8]));
        let changes = self.changes_after(0)?.map(|change| Ok(postcard::to_vec(&change?)?));
        Ok(Snapshot::new(header.into_iter().chain(changes)))
    }

    /// Adds `KEYS` to the snapshot, because lookups depend on it. The first byte distinguishes the two parts.
    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        let snapshot = self.snapshot()?.map(|record| Ok([&[0], &record?[..]].concat()));
        let keys = self.0.begin_read()?.open_table(KEYS)?.range_owned(..)?.map(|entry| {
            let (key, index) = entry?;
            Ok(postcard::to_vec(&(1u8, key.value(), index.value()))?)
        });
        Ok(Some((COMPARED_ENCODING, Snapshot::new(snapshot.chain(keys)))))
    }

    fn is_import(&mut self) -> Result<bool> {
        Ok(self.changes_after(0)?.next().is_some())
    }

    fn makes_room(command: &Command) -> bool {
        matches!(command, Command::Set(_, None))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let transaction = begin_write(&self.0)?;
        transaction.delete_table(CHANGES)?;
        transaction.delete_table(KEYS)?;
        transaction.delete_table(VERSION)?;
        let mut writer = Writer::open(&transaction)?;
        for record in snapshot {
            match &record?[..] {
                [VERSION_RECORD, number] => writer.set_version(Version::from_number(*number)?)?,
                change => writer.insert(postcard::from_bytes(change)?)?,
            }
        }
        drop(writer);
        commit(transaction, Some(position))
    }
}

fn begin_write(database: &Database) -> Result<WriteTransaction> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true); // otherwise redb takes damage for an unfinished commit
    Ok(transaction)
}

fn commit(transaction: WriteTransaction, position: Option<&[u8]>) -> Result {
    transaction.open_table(POSITION)?.insert((), position)?;
    Ok(transaction.commit()?)
}

/// The tables of a write transaction.
struct Writer<'a> {
    changes: Table<'a, u64, (&'static str, Option<&'static str>)>,
    keys: Table<'a, &'static str, u64>,
    version: Table<'a, (), u8>,
}

impl Writer<'_> {
    /// Creates the tables that are missing.
    fn open(transaction: &WriteTransaction) -> Result<Writer<'_>> {
        Ok(Writer {
            changes: transaction.open_table(CHANGES)?,
            keys: transaction.open_table(KEYS)?,
            version: transaction.open_table(VERSION)?,
        })
    }

    fn apply(&mut self, command: Command, index: u64) -> Result {
        let version = Version::read(&self.version)?;
        match command {
            Command::Set(key, None) if version >= Version::Second && !self.has_value(&key)? => Ok(()),
            Command::Set(key, value) => self.insert(Change { index, key, value }),
            Command::UseVersion(requested) => self.set_version(version.max(requested)),
        }
    }

    fn has_value(&self, key: &str) -> Result<bool> {
        let Some(index) = self.keys.get(key)? else { return Ok(false) };
        Ok(self.changes.get(index.value())?.is_some_and(|change| change.value().1.is_some()))
    }

    fn insert(&mut self, Change { index, key, value }: Change) -> Result {
        if let Some(previous) = self.keys.insert(&*key, index)? {
            self.changes.remove(previous.value())?;
        }
        self.changes.insert(index, (&*key, value.as_deref()))?;
        Ok(())
    }

    fn set_version(&mut self, version: Version) -> Result {
        self.version.insert((), version as u8)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
