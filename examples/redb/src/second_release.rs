//! Tests the deployment of the second version over a release that knows only the first.
//!
//! Every write deletes a key that does not exist, which is what the two versions do differently.

use devts::sim::{Release, seeds};
use devts::{Error, Process, Result};
use devts_redb::machine::{Command, Tables, Version};
use devts_store::{At, DiskMachine, OnDisk, Snapshot, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

const TOMBSTONE: &str = "a tombstone";
const NO_TOMBSTONE: &str = "no tombstone";

static HAS_SWITCHED: AtomicBool = AtomicBool::new(false);

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Set(String, Option<String>),
}

/// The state machine of the first release. The run fails if it ever gets data of the second version.
struct OldTables(Tables);

impl DiskMachine for OldTables {
    const NAME: &'static str = Tables::NAME;
    type Command = OldCommand;
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        match self.0.version()? {
            Version::First => self.0.applied(),
            version => Err(Error::msg(format!("the first release cannot use the version {version:?}"))),
        }
    }

    fn apply(&mut self, batch: Vec<(OldCommand, At)>, position: &[u8]) -> Result<Vec<u64>> {
        let commands =
            batch.into_iter().map(|(OldCommand::Set(key, value), at)| (Command::Set(key, value), at));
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

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

struct Old(StoreHandle<OnDisk<OldTables>>);

impl Release for Old {
    async fn start(process: &Process) -> Result<Old> {
        let tables = OldTables(Tables::open(process.disk("redb")?)?);
        Ok(Old(process.join(Store::on(process.disk("raft")?).disk_machine(tables)).await?.into()))
    }

    async fn write(&self, key: u64) -> Result<String> {
        self.0.apply(OldCommand::Set(key.to_string(), None)).await?;
        Ok(TOMBSTONE.into())
    }
}

struct New {
    store: StoreHandle<OnDisk<Tables>>,
    tables: Tables,
}

impl Release for New {
    // The store accepts `UseVersion` once the last instance is upgraded, and the old release cannot apply it.
    const CAN_ROLL_BACK: bool = false;

    async fn start(process: &Process) -> Result<New> {
        let tables = Tables::open(process.disk("redb")?)?;
        let store = Store::on(process.disk("raft")?).disk_machine(tables.clone());
        Ok(New { store: process.join(store).await?.into(), tables })
    }

    /// Returns what the deletion has done on this replica, which all replicas must then show.
    async fn write(&self, key: u64) -> Result<String> {
        // An impatient operator tries to switch throughout the deployment.
        let switches = key.is_multiple_of(4);
        if switches {
            self.store.apply(Command::UseVersion(Version::Second)).await?;
            HAS_SWITCHED.store(true, Ordering::Relaxed);
        }
        let index = self.store.apply(Command::Set(key.to_string(), None)).await?;
        if self.tables.changes_after(index - 1)?.next().transpose()?.is_some_and(|next| next.index == index) {
            assert!(!switches, "the second version has left a tombstone");
            return Ok(TOMBSTONE.into());
        }
        self.store.apply(Command::Set(key.to_string(), Some(NO_TOMBSTONE.into()))).await?;
        Ok(NO_TOMBSTONE.into())
    }

    async fn read(&self) -> Result<BTreeMap<u64, String>> {
        self.store.barrier().await?;
        let changes = self.tables.changes_after(0)?.collect::<Result<Vec<_>>>()?;
        changes
            .into_iter()
            .map(|change| Ok((change.key.parse()?, change.value.unwrap_or_else(|| TOMBSTONE.into()))))
            .collect()
    }
}

#[test]
#[ignore = "slow"]
fn new_command_survives_deployments() {
    seeds(2).twice(0).check(|sim| sim.releases::<Old, New>(3));
    assert!(HAS_SWITCHED.load(Ordering::Relaxed), "no run has reached the second version");
}
