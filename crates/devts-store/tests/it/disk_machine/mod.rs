//! Tests of stores with a disk machine, and the instances that they run.

pub(crate) mod backups;
mod basics;
mod catch_up;
mod declared_imports;
mod failed_restores;
mod failures;
mod files;
mod full_volumes;
mod imports;
mod limits;
mod old_binaries;
mod oversized_commands;
mod resuming;
mod rollbacks;
mod shortages;
mod slowness;
mod status;
mod transfers;

use bytes::Bytes;
use devts::sim::{self, Shared, World};
use devts::{Builder, Process, Result};
use devts_fixtures::disks::{SYNC_BYTES, directory};
use devts_fixtures::load::Outcome;
use devts_fixtures::store::ledger::{COSTLY, Hook, Ledger};
use devts_fixtures::store::workload::outcome;
use devts_fixtures::{SECOND, gauge};
use devts_nodes::__private::creation::Init;
use devts_store::{OnDisk, Store, StoreError, StoreHandle};
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::time::Duration;

/// After this time, every machine has synced the commands that it has applied.
pub(crate) const UNTIL_SYNCED: Duration = Duration::from_secs(11);

pub(crate) struct Instance {
    pub(crate) store: StoreHandle<OnDisk<Ledger>>,
    pub(crate) process: Process,
    entries: Shared<Vec<Bytes>>,
    hook: Shared<Option<Hook>>,
}

impl Instance {
    /// Starts a node of a store with three voters, in the directories `store` and `engine`.
    pub(crate) async fn start(host: &sim::Machine) -> Result<Instance> {
        Instance::start_expecting(host, 3).await
    }

    pub(crate) async fn start_expecting(host: &sim::Machine, voters: usize) -> Result<Instance> {
        Instance::start_with(host, voters, Ledger::open(directory(host, "engine"))?).await
    }

    async fn start_with(host: &sim::Machine, voters: usize, ledger: Ledger) -> Result<Instance> {
        Instance::start_configured(host, voters, ledger, |node| node).await
    }

    pub(crate) async fn start_configured(
        host: &sim::Machine,
        voters: usize,
        ledger: Ledger,
        configure: impl FnOnce(Builder<Store<OnDisk<Ledger>>>) -> Builder<Store<OnDisk<Ledger>>>,
    ) -> Result<Instance> {
        let entries = ledger.entries.clone();
        let hook = ledger.hook.clone();
        let store = Store::on(directory(host, "store")).disk_machine(ledger);
        let seeds =
            if voters == 1 { vec![] } else { vec!["n1:4000", "n2:4000", "n3:4000", "n4:4000", "n5:4000"] };
        let process = Process::new(seeds).with_runtime(host.clone());
        Ok(Instance {
            store: configure(process.join(store).bind(4000).expect(voters)).await?.into(),
            process,
            entries,
            hook,
        })
    }

    pub(crate) async fn start_all(hosts: &[sim::Machine]) -> Result<Vec<Instance>> {
        try_join_all(hosts.iter().map(Instance::start)).await
    }

    /// Does what `devts init ADDRESS --import` does, and returns the kinds that it has created.
    async fn import(&self) -> Result<Vec<String>> {
        let node = self.store.node();
        let init = Init { import_from: Some(node.address()), timeout: 30 * SECOND, ..Init::default() };
        Ok(init.run(node).await?.created)
    }

    /// Reads all entries linearizably.
    pub(crate) async fn read(&self) -> std::result::Result<Vec<Bytes>, StoreError> {
        self.store.barrier().await?;
        Ok(self.entries.with(|entries| entries.clone()))
    }

    /// Appends this many entries of 100 kB.
    pub(crate) async fn fill(&self, count: u8) -> Result {
        for number in 0..count {
            self.store.apply(vec![number; 100_000].into()).await?;
        }
        Ok(())
    }

    pub(crate) async fn gauge(&self, name: &str) -> u64 {
        gauge(self.store.node(), name).await.unwrap_or(0)
    }

    /// Returns the problem in the status of this instance.
    pub(crate) async fn problem(&self) -> Option<String> {
        let node = self.store.node();
        let (_, status) = devts_store::status(node).await.into_iter().find(|(id, _)| *id == node.id())?;
        status.unwrap().availability?.problem
    }

    /// Makes each [`COSTLY`] entry take this many fsyncs of the host's disk.
    pub(crate) fn set_cost(&self, host: &sim::Machine, syncs: u32) {
        let file = host.disk().open("busy").unwrap();
        self.before(COSTLY, move || Ok((0..syncs).try_for_each(|_| file.sync())?));
    }

    /// Makes each [`COSTLY`] entry take 20 ms, and forgets the earlier entries so that the file stays small.
    pub(crate) fn discard_entries_slowly(&self, host: &sim::Machine) {
        const SYNCS_PER_SECOND: u64 = 20_000;
        host.disk().set_speed(Some(SYNC_BYTES * SYNCS_PER_SECOND));
        let file = host.disk().open("busy").unwrap();
        let entries = self.entries.clone();
        self.before(COSTLY, move || {
            entries.with(Vec::clear);
            Ok((0..SYNCS_PER_SECOND / 50).try_for_each(|_| file.sync())?)
        });
    }

    /// Waits until the node stops with an error that contains `text`.
    pub(crate) async fn assert_fails_with(&self, text: &str) {
        let error = self.store.node().stopped().await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }

    pub(crate) fn assert_cannot_serve(&self, text: &str) {
        let reason = self.process.can_serve().unwrap_err().to_string();
        assert!(reason.contains(text), "{reason}");
    }

    /// Runs `hook` whenever the machine enters this method, instead of any earlier hook.
    pub(crate) fn before(&self, method: &'static str, hook: impl Fn() -> Result + Send + Sync + 'static) {
        let hook: Hook = Arc::new(move |entered| if entered == method { hook() } else { Ok(()) });
        self.hook.with(|slot| *slot = Some(hook));
    }
}

/// Appends a [`COSTLY`] entry.
pub(crate) async fn add_costly(store: &StoreHandle<OnDisk<Ledger>>) -> Outcome {
    outcome(store.apply(COSTLY.into()).await)
}

/// Waits for a leader, and returns its index.
pub(crate) async fn leader(world: &World, nodes: &[Instance]) -> usize {
    loop {
        world.sleep(SECOND).await;
        for (index, node) in nodes.iter().enumerate() {
            if node.gauge("devts_store_leads").await == 1 {
                return index;
            }
        }
    }
}
