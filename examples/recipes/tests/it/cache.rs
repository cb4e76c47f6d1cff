//! The disk machine that the recipes extend. Its files are in memory, because no test restarts it.

use crate::cluster;
use crate::expiry::{CLOCK, Command, DEADLINES, ENTRIES, execute, insert};
use devts::{Result, sim};
use devts_store::{At, DiskMachine, OnDisk, Snapshot, StoreHandle};
use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase, TableDefinition};
use std::sync::Arc;

const POSITION: TableDefinition<(), &[u8]> = TableDefinition::new("position");

#[derive(serde::Serialize, serde::Deserialize)]
enum Record<'a> {
    Clock(&'a [u8]),
    Entry { key: &'a str, value: &'a str, deadline: u64 },
}

#[derive(Clone)]
pub(crate) struct Cache {
    pub(crate) database: Arc<Database>,
}

impl Cache {
    pub(crate) fn open() -> Result<Cache> {
        let database = Database::builder().create_with_backend(InMemoryBackend::new())?;
        let transaction = database.begin_write()?;
        transaction.open_table(ENTRIES)?;
        transaction.open_table(DEADLINES)?;
        transaction.open_table(CLOCK)?;
        transaction.open_table(POSITION)?;
        transaction.commit()?;
        Ok(Cache { database: database.into() })
    }

    /// Reads the local replica.
    pub(crate) fn stored(&self, key: &str) -> Result<Option<String>> {
        let entry = self.database.begin_read()?.open_table(ENTRIES)?.get_owned(key)?;
        Ok(entry.map(|entry| entry.value().1.into()))
    }
}

impl DiskMachine for Cache {
    const NAME: &'static str = "cache";
    type Command = Command;
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        let position = self.database.begin_read()?.open_table(POSITION)?.get_owned(())?;
        Ok(position.map(|position| position.value().into()))
    }

    fn apply(&mut self, batch: Vec<(Command, At)>, position: &[u8]) -> Result<Vec<()>> {
        let transaction = self.database.begin_write()?;
        let replies = batch.iter().map(|(command, at)| execute(&transaction, command, at));
        let replies = replies.collect::<Result<_>>()?;
        transaction.open_table(POSITION)?.insert((), position)?;
        transaction.commit()?;
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        Ok(()) // every commit is durable
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let transaction = self.database.begin_read()?;
        let clock = transaction.open_table(CLOCK)?.get_owned(())?;
        let clock = clock.map(|clock| Ok(postcard::to_vec(&Record::Clock(clock.value()))?));
        let entries = transaction.open_table(ENTRIES)?.range_owned(..)?.map(|row| {
            let (key, entry) = row?;
            let (deadline, value) = entry.value();
            Ok(postcard::to_vec(&Record::Entry { key: key.value(), value, deadline })?)
        });
        Ok(Snapshot::new(clock.into_iter().chain(entries)))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let transaction = self.database.begin_write()?;
        transaction.open_table(ENTRIES)?.retain(|_, _| false)?;
        transaction.open_table(DEADLINES)?.retain(|_, ()| false)?;
        transaction.open_table(CLOCK)?.remove(())?;
        for record in snapshot {
            match postcard::from_bytes(&record?)? {
                Record::Clock(clock) => _ = transaction.open_table(CLOCK)?.insert((), clock)?,
                Record::Entry { key, value, deadline } => insert(&transaction, key, value, deadline)?,
            }
        }
        transaction.open_table(POSITION)?.insert((), position)?;
        Ok(transaction.commit()?)
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

pub(crate) type CacheStore = StoreHandle<OnDisk<Cache>>;

pub(crate) fn open_three() -> Result<[Cache; 3]> {
    Ok([Cache::open()?, Cache::open()?, Cache::open()?])
}

pub(crate) async fn start(hosts: &[sim::Machine], caches: &[Cache]) -> Result<Vec<CacheStore>> {
    cluster::start(hosts, |store, index| store.disk_machine(caches[index].clone())).await
}

pub(crate) fn set(key: &str, value: &str, ttl_seconds: u32) -> Command {
    Command::Set { key: key.into(), value: value.into(), ttl_seconds }
}
