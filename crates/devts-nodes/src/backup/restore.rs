//! Restores a backup into a running cluster.
//!
//! States and maps have no undo, so every part is checked, and every store is uploaded and tried, before the
//! first part is changed.

use super::client::Backups;
use super::error::BackupError;
use super::file::Backup;
use super::outstanding::Outstanding;
use super::record::Admission;
use super::replace::Replacement;
use super::restore_map::MapRestore;
use super::restore_state::{Installation, StateRestore};
use super::upload::{Source, Uploaded};
use devts::__private::ErasedFuture;
use devts_store::__private::{Condition, Section};
use std::collections::BTreeSet;
use std::fmt;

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
    /// The number of keys that were [left as they were](RestoredMap::kept_keys).
    pub kept_keys: u64,
    /// The number of keys that a replacement has deleted, because the backup does not have them.
    pub deleted_keys: u64,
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
    /// The number of keys that were not written, because the map had a value or a tombstone for them. A
    /// replacement keeps only revocations and sessions.
    ///
    /// If a link was cut, this can include keys that the restore had written just before, in a batch that it
    /// then repeated.
    pub kept_keys: u64,
    /// The number of keys that a replacement has deleted, because the backup does not have them.
    pub deleted_keys: u64,
}

impl RestoredMap {
    fn summary(&self) -> String {
        let RestoredMap { keys, expired_keys, kept_keys, deleted_keys, .. } = self;
        let deleted = if *deleted_keys > 0 { format!(", {deleted_keys} deleted") } else { String::new() };
        format!("{keys} keys written, {expired_keys} expired, {kept_keys} left as they were{deleted}")
    }
}

impl Restored {
    fn add_map(&mut self, map: RestoredMap) {
        self.keys += map.keys;
        self.expired_keys += map.expired_keys;
        self.kept_keys += map.kept_keys;
        self.deleted_keys += map.deleted_keys;
        self.maps.push(map);
    }
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let restored = self.kinds.iter().map(|kind| match self.maps.iter().find(|map| map.kind == *kind) {
            Some(map) => format!("restored {kind}: {}", map.summary()),
            None if self.merged.contains(kind) => format!("restored {kind}: merged into the current state"),
            None => format!("restored {kind}"),
        });
        let skipped = self.skipped.iter().map(|kind| format!("skipped {kind}: another kind was selected"));
        f.write_str(&restored.chain(skipped).collect::<Vec<_>>().join("\n"))
    }
}

/// The selected parts of a backup, in the order in which they are restored. An instance becomes ready with
/// its store, and should have the states and the maps by then.
#[derive(Default)]
struct Parts<'a> {
    states: Vec<StateRestore>,
    maps: Vec<MapRestore>,
    stores: Vec<StoreRestore<'a>>,
    /// The kinds that are not selected.
    skipped: Vec<String>,
}

struct StoreRestore<'a> {
    kind: String,
    section: &'a Section,
    condition: Condition,
}

impl Parts<'_> {
    fn kinds(&self) -> Vec<String> {
        let states = self.states.iter().map(|state| &state.kind);
        let maps = self.maps.iter().map(|map| &map.kind);
        states.chain(maps).chain(self.stores.iter().map(|store| &store.kind)).cloned().collect()
    }
}

fn uploads_of<'a>(stores: &[Replacement<'a>]) -> Vec<Uploaded<'a>> {
    stores.iter().map(|store| store.uploaded.clone()).collect()
}

impl Backups {
    /// Restores a backup into a running cluster that has no data yet, and waits until its stores can serve.
    ///
    /// On instances that wait for `devts init`, this creates the cluster, with a new id. Otherwise the stores
    /// may be waiting for their data, or be empty. Keys that a `Kv` already has, or has
    /// deleted, are left as they are. TTLs keep their original deadlines. A node of your own that has data
    /// merges the backup into its state.
    ///
    /// # Errors
    ///
    /// Fails if a store or a node without a `merge` hook is [not empty](BackupError::NotEmpty), and otherwise
    /// like [`replace`](Backups::replace), which also completes an incomplete restore.
    pub async fn restore(&self, backup: &Backup) -> Result<Restored, BackupError> {
        self.restore_all(backup, false).await
    }

    /// Restores a backup over the current data of a running cluster.
    ///
    /// Each store loses all writes since the backup, and its leases are reacquired with greater fencing
    /// tokens. Each `Kv` gets the keys of the backup and loses all others, except that sessions stay as they
    /// are and [revoked](crate::KvHandle::revoke) keys stay revoked. The states of your own nodes are
    /// replaced, also on replicas that return later.
    ///
    /// # Errors
    ///
    /// All parts are checked before the first one is changed. So the call changes nothing if nodes that the
    /// backup needs are not running or cannot read it, if a map would exceed its limits, or if a volume has
    /// no space for the copies of the stores. Only a map or a node that waits for its data has to start
    /// before it can check its part, and then fails `can_serve()` until a restore has completed.
    ///
    /// A call that fails or is dropped after its first change logs `the restore is incomplete` with the parts
    /// that are left, and passes that line to [`on_progress`](Backups::on_progress). Fix the cause, and
    /// repeat the call.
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
            let parts = self.read_parts(backup, overwrite).await?;
            let kinds = parts.kinds();
            let Parts { mut states, maps, stores, skipped } = parts;
            let waiting = self.waiting_kinds(&kinds).await?;
            // This comes first, because the trial of a store can cost a follower its state.
            let mut installations =
                self.check_cluster(&mut states, &maps, &stores, &waiting, overwrite).await?;
            let mut replacements = self.prepare_stores(&stores).await?;
            let uploads = uploads_of(&replacements);

            let admission =
                self.keep_uploads(&uploads, self.plan_admission(backup, &kinds, &skipped)).await?;
            let begin = || Outstanding::new(self, kinds.clone(), overwrite);
            let outstanding = admission.is_some().then(begin);
            if let Some(Admission { creates, kinds }) = admission {
                self.keep_uploads(&uploads, self.change_record(creates, &kinds)).await?;
            }
            // The uploads and the trials can take hours, in which nodes stop or receive data.
            if !uploads.is_empty() || !waiting.is_empty() {
                let none = BTreeSet::new();
                let check = self.check_cluster(&mut states, &maps, &stores, &none, overwrite);
                installations = self.keep_uploads(&uploads, check).await?;
            }

            let mut outstanding = outstanding.unwrap_or_else(begin);
            let mut restored = Restored { kinds, skipped, ..Restored::default() };
            for (state, installation) in states.into_iter().zip(installations) {
                restored.merged.extend(installation.is_merge().then(|| state.kind.clone()));
                let kind = state.kind.clone();
                self.try_to_keep_uploads(&uploads, self.restore_state(state, installation)).await?;
                self.try_to_keep_uploads(&uploads, self.complete_restore(&kind)).await?;
                outstanding.complete_next();
            }
            for map in maps {
                let map = self.try_to_keep_uploads(&uploads, self.restore_map(map, overwrite)).await?;
                self.try_to_keep_uploads(&uploads, self.complete_restore(&map.kind)).await?;
                restored.add_map(map);
                outstanding.complete_next();
            }
            while !replacements.is_empty() {
                let replacement = replacements.remove(0);
                self.try_to_keep_uploads(&uploads_of(&replacements), replacement.complete()).await?;
                outstanding.complete_next();
            }
            Ok(restored)
        })
    }

    /// Selects the parts of a backup, and reads the states and the maps.
    async fn read_parts<'a>(&self, backup: &'a Backup, overwrite: bool) -> Result<Parts<'a>, BackupError> {
        let mut parts = Parts::default();
        for section in &backup.archive.sections {
            let kind = self.target_of(section)?;
            if !self.includes(&kind) {
                parts.skipped.push(kind);
            } else if section.is_store() {
                let condition = if overwrite { Condition::Always } else { Condition::NoData };
                parts.stores.push(StoreRestore { kind, section, condition });
            } else {
                parts.maps.push(self.read_map(kind, section.clone()).await?);
            }
        }
        for section in &backup.archive.states {
            match self.target_of(section)? {
                kind if self.includes(&kind) => {
                    parts.states.push(self.read_state(kind, section.clone()).await?)
                }
                kind => parts.skipped.push(kind),
            }
        }
        if parts.kinds().is_empty() {
            return Err(BackupError::Refused { why: "the backup has no data of the selected kind".into() });
        }
        Ok(parts)
    }

    /// Fails unless the nodes of all parts are running, accept the states and the maps, and have no data that
    /// the restore must not discard. Returns the installation of each state. The `waiting` kinds are left
    /// out.
    async fn check_cluster(
        &self,
        states: &mut [StateRestore],
        maps: &[MapRestore],
        stores: &[StoreRestore<'_>],
        waiting: &BTreeSet<String>,
        overwrite: bool,
    ) -> Result<Vec<Installation>, BackupError> {
        let mut installations = Vec::new();
        for state in states.iter_mut().filter(|state| !waiting.contains(&state.kind)) {
            installations.push(self.plan_installation(state, overwrite).await?);
        }
        for map in maps.iter().filter(|map| !waiting.contains(&map.kind)) {
            self.try_map(map, overwrite).await?;
        }
        for StoreRestore { kind, condition, .. } in stores {
            let nodes = self.survey_for_first_start(kind).await?;
            if !nodes.iter().all(|node| condition.holds(&node.survey)) {
                return Err(BackupError::NotEmpty { kind: kind.clone() });
            }
        }
        Ok(installations)
    }

    /// Uploads all stores, and then has their nodes check and try them.
    async fn prepare_stores<'a>(
        &'a self,
        stores: &'a [StoreRestore<'a>],
    ) -> Result<Vec<Replacement<'a>>, BackupError> {
        let mut prepared = Vec::new();
        for StoreRestore { kind, section, condition } in stores {
            let upload = async {
                let nodes = self.survey_for_first_start(kind).await?;
                self.start_replacement(kind, &nodes, Source::Section(section), |_| *condition).await
            };
            let replacement = self.keep_uploads(&uploads_of(&prepared), upload).await?;
            prepared.push(replacement);
        }
        let mut testers = Vec::new();
        for (index, store) in prepared.iter().enumerate() {
            let mut others = uploads_of(&prepared);
            others.remove(index);
            self.keep_uploads(&others, store.check(&mut testers)).await?;
        }
        Ok(prepared)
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
}
