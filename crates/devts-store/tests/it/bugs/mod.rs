//! Tests that a store survives the bugs of its state machine, and the instances that they run. An instance
//! keeps a list of entries, either in memory or on disk.

mod aborts;
mod differences;
mod edited_apply;
mod failing_commands;
mod false_alarms;
mod no_majority;
mod odd_values;
mod orders;
mod other_stores;
mod random;
mod stuck;

use bytes::Bytes;
use devts::errors::StopError;
use devts::sim::{self, Shared};
use devts::{Cluster, Error, Process, Result};
use devts_fixtures::disks::directory;
use devts_fixtures::gauge;
use devts_fixtures::store::ledger::{Hook, Ledger, POISON};
use devts_fixtures::store::recovery::write_and_read;
use devts_store::{At, Machine, OnDisk, Store, StoreError, StoreHandle, status};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Memory,
    Disk,
}

const KINDS: [Kind; 2] = [Kind::Memory, Kind::Disk];

/// The entry that sets a timer for [`POISON`].
const DELAYED_POISON: &str = "delayed poison";
/// The entry that a binary with [`Bug::Differs`] stores differently.
const UNLUCKY: &str = "unlucky";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// `apply` fails on [`POISON`].
    Fails,
    /// The state in memory differs after [`UNLUCKY`].
    Differs,
}

/// The state in memory. `BUG` is a [`Bug`].
#[derive(Default, Serialize, Deserialize)]
struct List<const BUG: u8>(Vec<Bytes>);

impl<const BUG: u8> Machine for List<BUG> {
    const NAME: &'static str = "list";
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, entry: Bytes, at: &mut At) {
        assert!(BUG != Bug::Fails as u8 || entry != POISON, "planted bug");
        if entry == DELAYED_POISON {
            at.timers::<Self>().set_after("timer", Duration::from_secs(1), &POISON.into()).unwrap();
        }
        self.0.push(if BUG == Bug::Differs as u8 && entry == UNLUCKY { "other".into() } else { entry });
    }
}

/// What an instance is started with.
#[derive(Clone, Debug)]
struct Setup {
    kind: Kind,
    bug: Bug,
    /// The value of `DEVTS_SKIP`.
    skip: String,
    /// See [`Ledger::tag`].
    tag: Option<u32>,
}

impl Setup {
    fn new(kind: Kind, bug: Bug) -> Setup {
        Setup { kind, bug, skip: String::new(), tag: Some(1) }
    }

    async fn start(&self, host: &sim::Machine) -> Result<Instance> {
        let seeds = "n1:4000,n2:4000,n3:4000,n4:4000,n5:4000";
        let bind = format!("{}:4000", host.ip());
        let variables = [
            ("DEVTS_SEEDS", seeds),
            ("DEVTS_EXPECT", "3"),
            ("DEVTS_BIND", &bind),
            ("DEVTS_SKIP", &self.skip),
        ];
        let process = Process::from_vars(variables)?.with_runtime(host.clone());
        let store = Store::on(directory(host, "store"));
        let handle = match (self.kind, self.bug) {
            (Kind::Memory, Bug::None) => Handle::Correct(process.join(store.machine()).await?.into()),
            (Kind::Memory, Bug::Fails) => Handle::Failing(process.join(store.machine()).await?.into()),
            (Kind::Memory, Bug::Differs) => Handle::Differing(process.join(store.machine()).await?.into()),
            (Kind::Disk, _) => {
                let mut ledger = Ledger::open(directory(host, "engine"))?;
                ledger.tag = self.tag;
                let entries = ledger.entries.clone();
                let hook = ledger.hook.clone();
                if self.bug == Bug::Fails {
                    fail_in(&hook, POISON, || Err(Error::msg("planted bug")));
                }
                Handle::Disk { store: process.join(store.disk_machine(ledger)).await?.into(), entries, hook }
            }
        };
        Ok(Instance { process, handle })
    }

    async fn start_all(&self, hosts: &[sim::Machine]) -> Result<Vec<Instance>> {
        try_join_all(hosts.iter().map(|host| self.start(host))).await
    }
}

fn fail_in(
    slot: &Shared<Option<Hook>>,
    method: &'static str,
    fail: impl Fn() -> Result + Send + Sync + 'static,
) {
    let hook: Hook = Arc::new(move |entered| if entered == method { fail() } else { Ok(()) });
    slot.with(|slot| *slot = Some(hook));
}

enum Handle {
    Correct(StoreHandle<List<{ Bug::None as u8 }>>),
    Failing(StoreHandle<List<{ Bug::Fails as u8 }>>),
    Differing(StoreHandle<List<{ Bug::Differs as u8 }>>),
    Disk { store: StoreHandle<OnDisk<Ledger>>, entries: Shared<Vec<Bytes>>, hook: Shared<Option<Hook>> },
}

/// Evaluates an expression for the handle of an instance, whatever its type.
macro_rules! with_store {
    ($instance:expr, $store:ident => $body:expr) => {
        match &$instance.handle {
            Handle::Correct($store) => $body,
            Handle::Failing($store) => $body,
            Handle::Differing($store) => $body,
            Handle::Disk { store: $store, .. } => $body,
        }
    };
}

struct Instance {
    process: Process,
    handle: Handle,
}

impl Instance {
    fn node(&self) -> &Cluster {
        with_store!(self, store => store.node())
    }

    async fn add(&self, entry: impl Into<Bytes>) -> std::result::Result<(), StoreError> {
        with_store!(self, store => store.apply(entry.into()).await.map(drop))
    }

    /// See [`write_and_read`].
    async fn write_and_read(&self, index: usize) -> Result {
        with_store!(self, store => write_and_read(store.clone(), index).await)
    }

    /// Reads all entries linearizably.
    async fn read(&self) -> std::result::Result<Vec<Bytes>, StoreError> {
        match &self.handle {
            Handle::Correct(store) => store.read(|list| list.0.clone()).await,
            Handle::Failing(store) => store.read(|list| list.0.clone()).await,
            Handle::Differing(store) => store.read(|list| list.0.clone()).await,
            Handle::Disk { store, entries, .. } => store.barrier().await.map(|()| entries.get()),
        }
    }

    /// Runs a closure whenever the disk machine enters this method.
    fn before(&self, method: &'static str, run: impl Fn() -> Result + Send + Sync + 'static) {
        let Handle::Disk { hook, .. } = &self.handle else { panic!("only a disk machine has a hook") };
        fail_in(hook, method, run);
    }

    /// Changes the first entry of the disk machine without a command.
    fn edit_by_hand(&self) {
        let Handle::Disk { entries, .. } = &self.handle else { panic!("only a disk machine has files") };
        entries.with(|entries| entries[0] = format!("edited on {}", self.node().id()).into());
    }

    async fn stopped(&self) -> std::result::Result<(), StopError> {
        with_store!(self, store => store.node().stopped().await.map(drop))
    }

    async fn gauge(&self, name: &str) -> u64 {
        gauge(self.node(), name).await.unwrap()
    }

    /// Returns the problem in the status of this instance.
    async fn problem(&self) -> Option<String> {
        let (_, status) = status(self.node()).await.into_iter().find(|(id, _)| *id == self.node().id())?;
        status.unwrap().availability?.problem
    }
}

/// Returns the value of `DEVTS_SKIP` that an error recommends.
fn id_in(error: &str) -> Option<String> {
    Some(error.split_once("DEVTS_SKIP=")?.1.split_once('.')?.0.into())
}
