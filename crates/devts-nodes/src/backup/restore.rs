//! Restores a backup into a running cluster.

use super::client::Backups;
use super::error::BackupError;
use super::file::Backup;
use super::upload::Source;
use crate::kv::backup::{Import, SavedEntry};
use crate::streams::History;
use devts::__private::ErasedFuture;
use devts::Node;
use devts_store::Store;
use devts_store::internal::resume::through_outage;
use devts_store::internal::{Condition, Section};
use std::fmt;
use std::time::Duration;

/// How long a `Kv` node may wait for its peers to confirm a batch, on top of the request timeout.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// What a restore has done. Its `Display` output has one line for each node kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The node kinds that were restored.
    pub kinds: Vec<String>,
    /// Those of `kinds` whose nodes already had a state, into which the backup was merged.
    pub merged: Vec<String>,
    /// The node kinds in the backup that were not [selected](Backups::only).
    pub skipped: Vec<String>,
    /// The number of keys that were written to all maps.
    pub keys: u64,
    /// The number of keys whose TTL has expired since the backup.
    pub expired_keys: u64,
    /// The number of keys that were not written, because their map had a value or a tombstone for them.
    pub kept_keys: u64,
    /// The numbers of keys for each map.
    pub maps: Vec<RestoredMap>,
}

/// What a restore has done to the map of one kind of `Kv` node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredMap {
    /// The node kind, such as `kv` or `kv#carts`.
    pub kind: String,
    /// The number of keys that were written.
    pub keys: u64,
    /// The number of keys whose TTL has expired since the backup.
    pub expired_keys: u64,
    /// The number of keys that were not written, because the map had a value or a tombstone for them.
    ///
    /// If a link was cut, this can include keys that the restore had written just before, in a batch that it
    /// then repeated.
    pub kept_keys: u64,
}

impl Restored {
    fn add_map(&mut self, map: RestoredMap) {
        self.keys += map.keys;
        self.expired_keys += map.expired_keys;
        self.kept_keys += map.kept_keys;
        self.maps.push(map);
    }
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let restored = self.kinds.iter().map(|kind| match self.maps.iter().find(|map| map.kind == *kind) {
            Some(RestoredMap { keys, expired_keys, kept_keys, .. }) => format!(
                "restored {kind}: {keys} keys written, {expired_keys} expired, {kept_keys} left as they were"
            ),
            None if self.merged.contains(kind) => format!("restored {kind}: merged into the current state"),
            None => format!("restored {kind}"),
        });
        let skipped = self.skipped.iter().map(|kind| format!("skipped {kind}: another kind was selected"));
        f.write_str(&restored.chain(skipped).collect::<Vec<_>>().join("\n"))
    }
}

impl Backups {
    /// Restores a backup into a running cluster that has no data yet, and waits until its stores can serve.
    ///
    /// The stores may be waiting for their first start, or be empty. Keys that a `Kv` already has, or has
    /// deleted, are left as they are. TTLs keep their original deadlines. [Streams](crate::streams) are
    /// replaced even if they have messages. A node of your own that has data merges the backup into its
    /// state.
    ///
    /// # Errors
    ///
    /// Changes nothing if a store or a node without a `merge` hook is [not empty](BackupError::NotEmpty), or
    /// if nodes that the backup needs are not running or have another state schema. After any other error,
    /// fix its cause and call [`replace`](Backups::replace).
    pub async fn restore(&self, backup: &Backup) -> Result<Restored, BackupError> {
        self.restore_all(backup, false).await
    }

    /// Restores a backup over the current data of a running cluster.
    ///
    /// Each store loses all writes since the backup, and its leases are reacquired with greater fencing
    /// tokens. In each `Kv`, the keys of the backup are overwritten and all other keys stay. The states of
    /// your own nodes are replaced, also on replicas that return later.
    ///
    /// # Errors
    ///
    /// Changes nothing if nodes that the backup needs are not running. After any other error, fix its cause
    /// and repeat the call.
    pub async fn replace(&self, backup: &Backup) -> Result<Restored, BackupError> {
        self.restore_all(backup, true).await
    }

    #[inline(never)]
    fn restore_all<'a>(
        &'a self,
        backup: &'a Backup,
        overwrite: bool,
    ) -> ErasedFuture<'a, Result<Restored, BackupError>> {
        ErasedFuture::new(async move {
            let mut restored = Restored::default();
            let mut selected = Vec::new();
            for section in &backup.archive.sections {
                let kind = self.target_of(section)?;
                if self.includes(&kind) {
                    selected.push((kind, section))
                } else {
                    restored.skipped.push(kind)
                }
            }
            let mut states = Vec::new();
            for section in &backup.archive.states {
                match self.target_of(section)? {
                    kind if self.includes(&kind) => {
                        states.push(self.prepare_state(kind, section.clone(), overwrite).await?)
                    }
                    kind => restored.skipped.push(kind),
                }
            }
            if selected.is_empty() && states.is_empty() {
                return Err(BackupError::Refused {
                    why: "the backup has no data of the selected kind".into(),
                });
            }
            // Streams work as soon as the new instances run, and their first message must not block the
            // restore.
            let streams_kind = <Store<History> as Node>::kind();
            let overwrites = |kind: &str| overwrite || kind == streams_kind;
            for (kind, _) in selected.iter().filter(|(_, section)| section.is_store()) {
                let nodes = self.survey_for_first_start(kind).await?;
                if !overwrites(kind) && nodes.iter().any(|node| node.survey.has_data) {
                    return Err(BackupError::NotEmpty { kind: kind.clone() });
                }
            }
            for (kind, _) in selected.iter().filter(|(_, section)| !section.is_store()) {
                self.ready_replica(kind).await?;
            }
            // An instance becomes ready with its store, and should have the states and the sessions by then.
            for state in states {
                restored.kinds.push(state.kind.clone());
                restored.merged.extend(state.is_merge().then(|| state.kind.clone()));
                self.restore_state(state).await?;
            }
            // Streams come before the other stores, whose data would let them create an empty one meanwhile.
            selected.sort_by_key(|(kind, section)| (section.is_store(), kind != streams_kind));
            for (kind, section) in selected {
                if section.is_store() {
                    let nodes = self.survey_for_first_start(&kind).await?;
                    let condition = if overwrites(&kind) { Condition::Always } else { Condition::NoData };
                    self.replace_store(&kind, &nodes, Source::Section(section), |_| condition).await?;
                } else {
                    restored.add_map(self.import(&kind, section, overwrite).await?);
                }
                restored.kinds.push(kind);
            }
            Ok(restored)
        })
    }

    /// Returns the node kind into which a section is restored.
    fn target_of(&self, section: &Section) -> Result<String, BackupError> {
        if let Some(kind) = &section.kind {
            return Ok(kind.clone());
        }
        let mut kinds = self.store_kinds();
        if kinds.len() > 1 {
            let kinds = Vec::from_iter(kinds).join("`, `");
            let why = format!("the backup does not say which store it is from: select one of `{kinds}`");
            return Err(BackupError::Refused { why });
        }
        kinds.pop_first().ok_or(BackupError::NoNodes)
    }

    async fn import(
        &self,
        kind: &str,
        section: &Section,
        overwrite: bool,
    ) -> Result<RestoredMap, BackupError> {
        let node = self.ready_replica(kind).await?;
        let mut total = RestoredMap { kind: kind.into(), ..RestoredMap::default() };
        let section = section.clone();
        let entries =
            self.with_file(move || Ok(postcard::from_bytes::<Vec<SavedEntry>>(&section.read()?))).await?;
        let mut entries = entries.map_err(|_| BackupError::Damaged)?.into_iter();
        let timeout = self.timeout.saturating_add(CONFIRMATION_TIMEOUT);
        while let Some(import) = Import::next(&mut entries, overwrite) {
            let request = || self.cluster.request(node, import.clone()).timeout(timeout);
            let imported = through_outage(&self.cluster, request).await;
            let imported = imported.map_err(BackupError::request(kind))?;
            total.keys += imported.written;
            total.expired_keys += imported.expired;
            total.kept_keys += imported.kept;
        }
        Ok(total)
    }
}
