//! Writes the keys of a backup to a `Kv`, after a trial has shown that they fit. A replacement first deletes
//! the other keys, which frees their space.

use super::client::Backups;
use super::error::BackupError;
use super::restore::RestoredMap;
use crate::kv::backup::{Growth, Import, Imported, Prune, SavedEntry};
use devts::{Event, NodeId};
use devts_store::__private::Section;
use devts_store::__private::resume::through_outage;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a `Kv` node may wait for its peers to confirm a batch, on top of the request timeout.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct MapRestore {
    pub(super) kind: String,
    entries: Vec<SavedEntry>,
}

impl Backups {
    pub(super) async fn read_map(&self, kind: String, section: Section) -> Result<MapRestore, BackupError> {
        let entries =
            self.with_file(move || Ok(postcard::from_bytes::<Vec<SavedEntry>>(&section.read()?))).await?;
        Ok(MapRestore { kind, entries: entries.map_err(|_| BackupError::Damaged)? })
    }

    /// Checks that a running replica would accept the entries, and changes nothing.
    pub(super) async fn try_map(&self, map: &MapRestore, overwrite: bool) -> Result<(), BackupError> {
        let MapRestore { kind, entries } = map;
        let node = self.ready_replica(kind).await?;
        let mut untried = entries.iter().cloned();
        let mut growth = Growth::default();
        if overwrite {
            for mut prune in Prune::batches(&self.surplus_keys(kind, node, entries).await?) {
                prune.trial = Some(growth);
                growth = self.import(kind, node, prune).await?.growth.unwrap_or_default();
            }
        }
        while let Some(import) = Import::next(&mut untried, overwrite) {
            growth = self.import(kind, node, import.into_trial(growth)).await?.growth.unwrap_or_default();
        }
        Ok(())
    }

    pub(super) async fn restore_map(
        &self,
        MapRestore { kind, entries }: MapRestore,
        overwrite: bool,
    ) -> Result<RestoredMap, BackupError> {
        let node = self.ready_replica(&kind).await?;
        let mut total = RestoredMap { kind, ..RestoredMap::default() };
        if overwrite {
            for prune in Prune::batches(&self.surplus_keys(&total.kind, node, &entries).await?) {
                total.deleted_keys += self.import(&total.kind, node, prune).await?.deleted;
            }
        }
        let mut entries = entries.into_iter();
        while let Some(import) = Import::next(&mut entries, overwrite) {
            let imported = self.import(&total.kind, node, import).await?;
            total.keys += imported.written;
            total.expired_keys += imported.expired;
            total.kept_keys += imported.kept;
        }
        Ok(total)
    }

    /// Returns the keys that the map of `node` has, and that are missing or have expired in the backup.
    async fn surplus_keys(
        &self,
        kind: &str,
        node: NodeId,
        saved: &[SavedEntry],
    ) -> Result<Vec<String>, BackupError> {
        let wall = self.cluster.wall();
        let saved = saved.iter().filter(|entry| !entry.has_expired(wall));
        let saved = BTreeSet::from_iter(saved.map(|entry| entry.key.as_str()));
        let mut surplus = Vec::new();
        let collect = |page: Vec<SavedEntry>| {
            surplus
                .extend(page.into_iter().map(|entry| entry.key).filter(|key| !saved.contains(key.as_str())));
        };
        self.export(node, collect).await.map_err(BackupError::request(kind))?;
        Ok(surplus)
    }

    async fn import(
        &self,
        kind: &str,
        node: NodeId,
        import: impl Event<Reply = Imported> + Clone,
    ) -> Result<Imported, BackupError> {
        let timeout = self.timeout.saturating_add(CONFIRMATION_TIMEOUT);
        let request = || self.cluster.request(node, import.clone()).timeout(timeout);
        through_outage(&self.cluster, request).await.map_err(BackupError::request(kind))
    }
}
