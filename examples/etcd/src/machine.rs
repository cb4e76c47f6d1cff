//! The commands, and the adapter between the store and redb.

use crate::model::{ROWS, Rows, Writer, leases::Lease, read::Read};
use devts::{Bytes, Result};
use devts_store::{At, DiskMachine, Snapshot};
use etcd_client::proto::PbTxnResponse;
use redb::{Database, Durability, ReadableDatabase, TableDefinition, WriteTransaction};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tonic::Status;

const POSITION: TableDefinition<(), &[u8]> = TableDefinition::new("position");
/// redb fsyncs only when it commits. One fsync of a whole snapshot would stall every other fsync on the disk,
/// including those of the Raft log.
const FSYNC_BYTES: usize = 8 << 20;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub enum Command {
    /// An encoded `TxnRequest`. A put or a deletion is a transaction of one operation.
    Txn(Bytes),
    Compact(i64),
    Grant {
        id: i64,
        ttl: i64,
    },
    KeepAlive(i64),
    Revoke(i64),
    Expire,
}

/// A command fills in the fields that concern it.
#[derive(Debug, Default)]
pub struct Reply {
    pub revision: i64,
    pub txn: PbTxnResponse,
    pub lease: Lease,
}

/// The store writes through one clone, and the services read through others.
#[derive(Clone)]
pub struct Engine {
    database: Arc<Database>,
    pub file: PathBuf,
}

impl Engine {
    pub fn open(directory: &Path) -> Result<Engine> {
        std::fs::create_dir_all(directory)?;
        let file = directory.join("etcd.redb");
        let database = Database::builder()
            .set_cache_size(128 << 20)
            .set_check_integrity_on_open(true) // reads verify no checksum
            .create(&file)?;
        let engine = Engine { database: database.into(), file };
        let transaction = engine.write()?;
        transaction.open_table(ROWS)?;
        transaction.open_table(POSITION)?;
        transaction.commit()?;
        Ok(engine)
    }

    /// Pins the present state.
    pub fn read(&self) -> Result<Rows> {
        Ok(self.database.begin_read()?.open_table(ROWS)?)
    }

    fn write(&self) -> Result<WriteTransaction> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_two_phase_commit(true); // otherwise redb takes damage for an unfinished commit
        Ok(transaction)
    }
}

fn execute(mut writer: Writer, command: Command) -> Result<Reply> {
    let mut reply = Reply::default();
    match command {
        Command::Txn(request) => reply.txn = writer.transact(&request)?,
        Command::Compact(revision) => writer.compact(revision)?,
        Command::Grant { id, ttl } => reply.lease = writer.grant(id, ttl)?,
        Command::KeepAlive(id) => reply.lease = writer.keep_alive(id)?,
        Command::Revoke(id) => writer.revoke(id)?,
        Command::Expire => writer.expire()?,
    }
    Ok(Reply { revision: writer.rows.revision()?, ..reply })
}

impl DiskMachine for Engine {
    const NAME: &'static str = "etcd";
    const MAX_COMMAND_BYTES: usize = 3 << 19; // etcd's 1.5 MiB
    type Command = Command;
    type Reply = std::result::Result<Reply, Status>;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        let position = self.database.begin_read()?.open_table(POSITION)?.get_owned(())?;
        Ok(position.map(|position| position.value().into()))
    }

    fn apply(&mut self, batch: Vec<(Command, At)>, position: &[u8]) -> Result<Vec<Self::Reply>> {
        let mut transaction = self.write()?;
        transaction.set_durability(Durability::None)?;
        let mut rows = transaction.open_table(ROWS)?;
        let mut replies = Vec::new();
        for (command, at) in batch {
            let is_tick = matches!(command, Command::Expire);
            match execute(Writer::new(&mut rows, is_tick, &at)?, command) {
                Ok(reply) => replies.push(Ok(reply)),
                Err(error) => match error.downcast_ref::<Status>() {
                    Some(refusal) => replies.push(Err(refusal.clone())),
                    None => return Err(error), // this stops the node
                },
            }
        }
        drop(rows);
        transaction.open_table(POSITION)?.insert((), position)?;
        transaction.commit()?;
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        Ok(self.write()?.commit()?) // a durable commit persists the earlier ones too
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.read()?.range_owned(..)?.map(|row| {
            let (name, value) = row?;
            Ok([&postcard::to_vec(&name.value())?, value.value()].concat())
        })))
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(Some((1, self.snapshot()?)))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let transaction = self.write()?;
        transaction.delete_table(ROWS)?;
        let mut rows = transaction.open_table(ROWS)?;
        let file = File::options().write(true).open(&self.file)?;
        let mut unsynced = 0;
        for record in snapshot {
            let record = record?;
            let (name, value): ((u8, &[u8]), _) = postcard::take_from_bytes(&record)?;
            rows.insert(name, value)?;
            unsynced += record.len();
            if unsynced >= FSYNC_BYTES {
                file.sync_data()?;
                unsynced = 0;
            }
        }
        drop(rows);
        transaction.open_table(POSITION)?.insert((), position)?;
        Ok(transaction.commit()?)
    }

    fn makes_room(command: &Command) -> bool {
        !matches!(command, Command::Txn(_) | Command::Grant { .. })
    }
}
