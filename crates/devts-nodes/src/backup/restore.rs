//! Restores a backup into a running cluster.

use super::client::Backups;
use super::error::BackupError;
use super::file::Backup;
use crate::kv::backup::{Import, SavedEntry};
use crate::store::{Condition, KV, Section};
use devts::toolkit::unblock_disk;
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
    /// The node kinds in the backup that were not [selected](Backups::only).
    pub skipped: Vec<String>,
    /// The number of keys that were written to the `Kv`.
    pub keys: u64,
    /// The number of keys whose TTL has expired since the backup.
    pub expired_keys: u64,
    /// The number of keys that were not written, because the `Kv` had a value or a tombstone for them.
    pub kept_keys: u64,
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Restored { keys, expired_keys, kept_keys, .. } = self;
        let restored = self.kinds.iter().map(|kind| match kind == KV {
            true => format!(
                "restored {kind}: {keys} keys written, {expired_keys} expired, {kept_keys} left as they were"
            ),
            false => format!("restored {kind}"),
        });
        let skipped = self.skipped.iter().map(|kind| format!("skipped {kind}: another kind was selected"));
        f.write_str(&restored.chain(skipped).collect::<Vec<_>>().join("\n"))
    }
}

impl Backups {
    /// Restores a backup into a running cluster that has no data yet, and waits until its stores can serve.
    ///
    /// The stores may be waiting for their first start, or be empty. Keys that the `Kv` already has, or has
    /// deleted, are left as they are. TTLs keep their original deadlines.
    ///
    /// # Errors
    ///
    /// Changes nothing if a store is [not empty](BackupError::NotEmpty), or if nodes that the backup needs
    /// are not running. After any other error, fix its cause and call [`replace`](Backups::replace).
    pub async fn restore(&self, backup: &Backup) -> Result<Restored, BackupError> {
        self.restore_all(backup, false).await
    }

    /// Restores a backup over the current data of a running cluster.
    ///
    /// Each store loses all writes since the backup, and its leases are reacquired with greater fencing
    /// tokens. In the `Kv`, the keys of the backup are overwritten and all other keys stay.
    ///
    /// # Errors
    ///
    /// Changes nothing if nodes that the backup needs are not running. After any other error, fix its cause
    /// and repeat the call.
    pub async fn replace(&self, backup: &Backup) -> Result<Restored, BackupError> {
        self.restore_all(backup, true).await
    }

    async fn restore_all(&self, backup: &Backup, overwrite: bool) -> Result<Restored, BackupError> {
        let mut restored = Restored::default();
        let mut selected = Vec::new();
        for section in &backup.archive.sections {
            let kind = self.target_of(section)?;
            if self.includes(&kind) { selected.push((kind, section)) } else { restored.skipped.push(kind) }
        }
        if selected.is_empty() {
            return Err(BackupError::Refused { why: "the backup has no data of the selected kind".into() });
        }
        for (kind, _) in selected.iter().filter(|(_, section)| section.is_store()) {
            let nodes = self.survey_for_first_start(kind).await?;
            if !overwrite && nodes.iter().any(|node| node.survey.has_data) {
                return Err(BackupError::NotEmpty { kind: kind.clone() });
            }
        }
        // An instance becomes ready with its store, and should have the sessions by then.
        selected.sort_by_key(|(_, section)| section.is_store());
        for (kind, section) in selected {
            if section.is_store() {
                let section = section.clone();
                let file = unblock_disk(&self.cluster, move || section.to_file()).await;
                let nodes = self.survey_for_first_start(&kind).await?;
                let condition = if overwrite { Condition::Always } else { Condition::NoData };
                self.replace_store(&kind, &nodes, &file, |_| condition).await?;
            } else {
                self.import(section, overwrite, &mut restored).await?;
            }
            restored.kinds.push(kind);
        }
        Ok(restored)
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
        section: &Section,
        overwrite: bool,
        total: &mut Restored,
    ) -> Result<(), BackupError> {
        let members = self.ready_members(KV).await;
        let node = members.first().ok_or_else(|| BackupError::Down { kind: KV.into() })?.id;
        let data = section.data.clone();
        let entries =
            unblock_disk(&self.cluster, move || postcard::from_bytes::<Vec<SavedEntry>>(&data)).await;
        let mut entries = entries.map_err(|_| BackupError::Damaged)?.into_iter();
        let timeout = self.timeout.saturating_add(CONFIRMATION_TIMEOUT);
        while let Some(import) = Import::next(&mut entries, overwrite) {
            let imported = self.cluster.request(node, import).timeout(timeout).await;
            let imported = imported.map_err(BackupError::request(KV))?;
            total.keys += imported.written;
            total.expired_keys += imported.expired;
            total.kept_keys += imported.kept;
        }
        Ok(())
    }
}
