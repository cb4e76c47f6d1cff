//! Tests the deployment of a second release, which has a new command.

use crate::machine::{Command, Tables};
use devts::sim::{Release, seeds};
use devts::{Process, Result};
use devts_store::{At, DiskMachine, OnDisk, Snapshot, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
enum NewCommand {
    Set(String, Option<String>),
    Fill { key: String, pattern: String, times: usize },
}

struct NewTables(Tables);

impl DiskMachine for NewTables {
    const NAME: &'static str = Tables::NAME;
    type Command = NewCommand;
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        self.0.applied()
    }

    fn apply(&mut self, batch: Vec<(NewCommand, At)>, position: &[u8]) -> Result<Vec<u64>> {
        let commands = batch.into_iter().map(|(command, at)| match command {
            NewCommand::Set(key, value) => (Command::Set(key, value), at),
            NewCommand::Fill { key, pattern, times } => (Command::Set(key, Some(pattern.repeat(times))), at),
        });
        self.0.apply(commands.collect(), position)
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
}

struct Old(StoreHandle<OnDisk<Tables>>);

impl Release for Old {
    async fn start(process: &Process) -> Result<Old> {
        let tables = Tables::open(process.disk("redb")?)?;
        Ok(Old(process.join(Store::on(process.disk("raft")?).disk_machine(tables)).await?.into()))
    }

    async fn write(&self, key: u64) -> Result<String> {
        self.0.apply(Command::Set(key.to_string(), Some("tea".into()))).await?;
        Ok("tea".into())
    }
}

struct New {
    store: StoreHandle<OnDisk<NewTables>>,
    tables: Tables,
}

impl Release for New {
    // The store accepts `Fill` once the last instance is upgraded, and the old release cannot apply it.
    const CAN_ROLL_BACK: bool = false;

    async fn start(process: &Process) -> Result<New> {
        let tables = Tables::open(process.disk("redb")?)?;
        let store = Store::on(process.disk("raft")?).disk_machine(NewTables(tables.clone()));
        Ok(New { store: process.join(store).await?.into(), tables })
    }

    async fn write(&self, key: u64) -> Result<String> {
        let command = match key % 2 {
            0 => NewCommand::Set(key.to_string(), Some("bonbon".into())),
            _ => NewCommand::Fill { key: key.to_string(), pattern: "bon".into(), times: 2 },
        };
        self.store.apply(command).await?;
        Ok("bonbon".into())
    }

    async fn read(&self) -> Result<BTreeMap<u64, String>> {
        self.store.barrier().await?;
        let changes = self.tables.changes_after(0)?.collect::<Result<Vec<_>>>()?;
        changes
            .into_iter()
            .map(|change| Ok((change.key.parse()?, change.value.unwrap_or_default())))
            .collect()
    }
}

#[test]
#[ignore = "slow"]
fn new_command_survives_deployments() {
    seeds(2).twice(0).check(|sim| sim.releases::<Old, New>(3));
}
