//! The changes of the cluster record that concern backups: retiring a kind, and restoring into nodes that wait
//! for their data.

use super::client::{Backups, POLL, is_map_or_store};
use super::error::BackupError;
use super::file::Backup;
use crate::creation::blank_kinds;
use devts::__private::ErasedFuture;
use devts::__private::founding::{self, Holding, KindState};
use devts_store::Store;

impl Backups {
    /// Removes a kind from the cluster, so that backups no longer fail without it. Call it after a release has
    /// removed a store, a map or a persistent node.
    ///
    /// No files are deleted. A node of this kind that returns with its data does not serve, until
    /// `devts init --kind` revokes the retirement.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has never had data of this kind, or if a node of this kind that keeps data is
    /// running.
    pub async fn retire(&self, kind: &str) -> Result<(), BackupError> {
        self.retire_kind(kind).await
    }

    #[inline(never)]
    fn retire_kind<'a>(&'a self, kind: &'a str) -> ErasedFuture<'a, Result<(), BackupError>> {
        ErasedFuture::new(async move {
            let record = founding::record(&self.cluster);
            if record.state_of(kind).is_none() {
                let kinds = Vec::from_iter(record.kinds_with_data()).join(", ");
                let why =
                    format!("the cluster has had no data of the kind `{kind}`. It has these kinds: {kinds}");
                return Err(BackupError::Refused { why });
            }
            let (nodes, errors) = founding::survey(&self.cluster, |member| member.kind == kind).await;
            let persistent =
                nodes.iter().filter(|node| node.holding != Holding::Nothing).map(|node| &node.member);
            if let Some(member) = persistent.chain(errors.iter().map(|(member, _)| member)).next() {
                let why = format!(
                    "the instance at {} still runs `{kind}`: remove that kind from all instances first",
                    member.address
                );
                return Err(BackupError::Refused { why });
            }
            self.change_record(false, &[(kind.into(), KindState::Retired)]).await
        })
    }

    /// Lets the waiting nodes of the `selected` kinds take a backup. On empty instances, this creates the
    /// cluster, with all kinds that the backup names, so that none of them starts empty as a new kind.
    pub(super) async fn admit_restore(
        &self,
        backup: &Backup,
        selected: &[String],
        skipped: &[String],
    ) -> Result<(), BackupError> {
        let (nodes, _) = founding::survey(&self.cluster, |_| true).await;
        if blank_kinds(&nodes).is_empty() {
            return Ok(());
        }
        self.await_nodes(selected).await?;
        let blank = blank_kinds(&founding::survey(&self.cluster, |_| true).await.0);
        // A store needs no permission to start from a backup.
        let restoring = selected.iter().filter(|kind| blank.contains(*kind) && !Store::is_kind(kind));
        let mut kinds = Vec::from_iter(restoring.map(|kind| (kind.clone(), KindState::Restoring)));
        let creates = !founding::record(&self.cluster).exists();
        if creates {
            let omitted = backup.archive.omitted.iter().map(|(kind, _)| kind);
            let persistent = omitted.filter(|kind| blank.contains(*kind) || is_map_or_store(kind));
            let named = selected.iter().chain(skipped).chain(persistent);
            let others = named.filter(|kind| kinds.iter().all(|(restoring, _)| restoring != *kind));
            let others = Vec::from_iter(others.map(|kind| (kind.clone(), KindState::Founded)));
            kinds.extend(others);
        }
        if kinds.is_empty() { Ok(()) } else { self.change_record(creates, &kinds).await }
    }

    /// Lets the nodes of a kind serve, if they were started for this restore or an interrupted one.
    pub(super) async fn complete_restore(&self, kind: &str) -> Result<(), BackupError> {
        match founding::record(&self.cluster).state_of(kind) {
            Some(KindState::Restoring) => {
                self.change_record(false, &[(kind.into(), KindState::Founded)]).await
            }
            _ => Ok(()),
        }
    }

    /// Waits for the nodes that a restore needs, so that it changes nothing if some are missing.
    async fn await_nodes(&self, kinds: &[String]) -> Result<(), BackupError> {
        let deadline = self.cluster.now().saturating_add(self.timeout);
        for kind in kinds {
            if Store::is_kind(kind) {
                self.survey_for_first_start(kind).await?;
            }
            while self.members(kind).is_empty() {
                if self.cluster.now() >= deadline {
                    return Err(BackupError::Down { kind: kind.clone() });
                }
                self.cluster.sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Changes the record through any member, and waits until the running members have saved that.
    async fn change_record(&self, creates: bool, kinds: &[(String, KindState)]) -> Result<(), BackupError> {
        let kind = &kinds[0].0;
        let (nodes, mut errors) = founding::survey(&self.cluster, |_| true).await;
        let Some(node) = nodes.first() else {
            return Err(errors
                .pop()
                .map_or(BackupError::NoNodes, |(_, error)| BackupError::request(kind)(error)));
        };
        let changed = founding::change(&self.cluster, node.member.id, creates, kinds).await;
        if !changed.map_err(BackupError::request(kind))? {
            let why = "an instance that has the data of a cluster is joining: check it, and retry".into();
            return Err(BackupError::Refused { why });
        }
        let deadline = self.cluster.now().saturating_add(self.timeout);
        loop {
            self.cluster.sleep(POLL).await; // the members pass the change on meanwhile
            let (nodes, _) = founding::survey(&self.cluster, |_| true).await;
            let Some(unsaved) = nodes.iter().find(|node| !node.is_saved) else { return Ok(()) };
            if self.cluster.now() >= deadline {
                let address = unsaved.member.address;
                self.warn(&format!("the instance at {address} has not saved the change yet: check its disk"));
                return Ok(());
            }
        }
    }
}
