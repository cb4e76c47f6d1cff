//! Tests of stores with a disk machine, and the instances that they run.

mod backups;
mod basics;
pub(crate) mod ledger;

use bytes::Bytes;
use devts::Result;
use devts::rt::{Disk, Runtime};
use devts::sim::{self, Shared};
use devts_store::{OnDisk, Store, StoreError, StoreHandle};
use futures_util::future::try_join_all;
use ledger::{Hook, Ledger};
use std::sync::Arc;

pub(crate) struct Instance {
    pub(crate) store: StoreHandle<OnDisk<Ledger>>,
    entries: Shared<Vec<Bytes>>,
    hook: Shared<Option<Hook>>,
}

impl Instance {
    /// Starts a node of a store with three voters, in the directories `store` and `engine`.
    pub(crate) async fn start(host: &sim::Machine) -> Result<Instance> {
        Instance::start_expecting(host, 3).await
    }

    pub(crate) async fn start_expecting(host: &sim::Machine, voters: usize) -> Result<Instance> {
        let ledger = Ledger::open(directory(host, "engine"))?;
        let entries = ledger.entries.clone();
        let hook = ledger.hook.clone();
        let store = Store::on(directory(host, "store")).disk_machine(ledger);
        let node = devts::join("n1:4000,n2:4000,n3:4000,n4:4000,n5:4000", store).expect(voters).bind(4000);
        Ok(Instance { store: node.runtime(host.clone()).await?.into(), entries, hook })
    }

    pub(crate) async fn start_all(hosts: &[sim::Machine]) -> Result<Vec<Instance>> {
        try_join_all(hosts.iter().map(Instance::start)).await
    }

    /// Reads all entries linearizably.
    pub(crate) async fn read(&self) -> std::result::Result<Vec<Bytes>, StoreError> {
        self.store.barrier().await?;
        Ok(self.entries.with(|entries| entries.clone()))
    }

    /// Runs `hook` whenever the machine enters this method, instead of any earlier hook.
    pub(crate) fn before(&self, method: &'static str, hook: impl Fn() -> Result + Send + Sync + 'static) {
        let hook: Hook = Arc::new(move |entered| if entered == method { hook() } else { Ok(()) });
        self.hook.with(|slot| *slot = Some(hook));
    }
}

pub(crate) fn directory(host: &sim::Machine, name: &str) -> Arc<dyn Disk> {
    Runtime::disk(host, name.as_ref()).unwrap()
}
