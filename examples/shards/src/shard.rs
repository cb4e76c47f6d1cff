//! `Shard`: this instance's replica of one shard. Only this file knows the state machine.

use devts::Process;
use devts::toolkit::unblock_disk;
use devts_redb::machine::{Command, Tables};
use devts_store::{OnDisk, Store, StoreError, StoreHandle};
use std::time::Duration;

/// An election rarely takes longer than this.
const ELECTION_TIME: Duration = Duration::from_secs(3);

/// A replica of a shard.
#[derive(Clone)]
pub struct Shard {
    pub(crate) store: StoreHandle<OnDisk<Tables>>,
    tables: Tables,
}

impl Shard {
    /// All files of the shard are in the directory `name`.
    pub(crate) async fn join(process: &Process, name: &str) -> devts::Result<Shard> {
        let tables = Tables::open(process.disk(format!("{name}/redb"))?)?;
        let store = Store::on(process.disk(format!("{name}/raft"))?).disk_machine(tables.clone());
        // Otherwise a shard that the cluster has never had, as after a change of `SHARD_COUNT`, would start
        // empty.
        let store = process.join(store).name(name).bootstrap(false).await?;
        Ok(Shard { store: store.into(), tables })
    }

    /// Unlike `Member::ready`, this is false while the replica receives the data, has no quorum or is about
    /// to stop.
    pub(crate) async fn serves(&self) -> bool {
        let status = self.store.local_status().await.ok();
        let works = match status.and_then(|status| status.replica) {
            Some(replica) if replica.can_serve => {
                // Some problems, such as a volume that is nearly full, leave the quorum intact.
                replica.problem.is_none() || self.store.within(ELECTION_TIME).barrier().await.is_ok()
            }
            _ => false,
        };
        works && !self.store.node().is_draining()
    }

    /// Sets the value of a key, or deletes it.
    pub async fn set(&self, key: String, value: Option<String>) -> Result<(), StoreError> {
        self.store.apply(Command::Set(key, value)).await.map(drop)
    }

    /// Reads linearizably.
    pub async fn get(&self, key: String) -> devts::Result<Option<String>> {
        self.store.barrier().await?;
        let tables = self.tables.clone();
        unblock_disk(self.store.node(), move || tables.get(&key)).await
    }
}
