//! Writes the keys of a backup to a `Kv`, after a trial has shown that they fit.

use super::client::Backups;
use super::error::BackupError;
use super::restore::RestoredMap;
use crate::kv::backup::{Growth, Import, Imported, SavedEntry};
use devts::NodeId;
use devts_store::internal::Section;
use devts_store::internal::resume::through_outage;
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
        let mut entries = entries.into_iter();
        while let Some(import) = Import::next(&mut entries, overwrite) {
            let imported = self.import(&total.kind, node, import).await?;
            total.keys += imported.written;
            total.expired_keys += imported.expired;
            total.kept_keys += imported.kept;
        }
        Ok(total)
    }

    async fn import(&self, kind: &str, node: NodeId, import: Import) -> Result<Imported, BackupError> {
        let timeout = self.timeout.saturating_add(CONFIRMATION_TIMEOUT);
        let request = || self.cluster.request(node, import.clone()).timeout(timeout);
        through_outage(&self.cluster, request).await.map_err(BackupError::request(kind))
    }
}
