//! How backups use the cluster record: what a backup needs, retiring a kind, and restoring into nodes that
//! wait for their data.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::file::Backup;
use crate::creation::{CREATION_REFUSED, blank_kinds, describe_silence, survey_all};
use devts::__private::ErasedFuture;
use devts::__private::founding::{self, Holding, KindState, Surveyed};
use devts::NodeId;
use devts::errors::RequestError;
use devts::membership::Life;
use devts_store::Store;
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// The change of the record that a restore needs.
pub(super) struct Admission {
    pub(super) creates: bool,
    pub(super) kinds: Vec<(String, KindState)>,
}

pub(super) fn no_directory(kind: &str) -> BackupError {
    let why = format!(
        "the cluster has had data of `{kind}`, but no running node of that kind has a data directory: start one \
         that has, or remove the kind with `devts retire`"
    );
    BackupError::Refused { why }
}

impl Backups {
    /// Removes a kind from the cluster, so that backups no longer fail without it. Call it after a release
    /// has removed a store, a map or a persistent node.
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
                let why = match record.exists() {
                    true => format!(
                        "the cluster has had no data of the kind `{kind}`. It has these kinds: {kinds}"
                    ),
                    false => "the cluster has not been created, or its data is missing".into(),
                };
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

    pub(super) fn has_recorded_data(&self, kind: &str) -> bool {
        founding::record(&self.cluster).kinds_with_data().any(|recorded| recorded == kind)
    }

    /// Replaces the error of a kind that could not be read with the reason why its nodes wait for their data.
    pub(super) async fn explain_missing_data(&self, error: BackupError) -> BackupError {
        let (BackupError::Down { kind } | BackupError::Request { kind, .. }) = &error else { return error };
        let (nodes, errors) = founding::survey(&self.cluster, |member| member.kind == *kind).await;
        let is_missing = errors.is_empty() && !blank_kinds(&nodes).is_empty();
        let obstacle = nodes.into_iter().find_map(|node| node.obstacle).filter(|_| is_missing);
        obstacle.map_or(error, |why| BackupError::Refused { why })
    }

    /// Fails if a selected kind has only a part of a backup, and must not take that backup's place.
    pub(super) fn refuse_incomplete_restore(&self) -> Result<(), BackupError> {
        let record = founding::record(&self.cluster);
        let is_restoring =
            |kind: &&str| self.includes(kind) && record.state_of(kind) == Some(KindState::Restoring);
        let Some(kind) = record.kinds_with_data().find(is_restoring) else { return Ok(()) };
        let why =
            format!("the restore of `{kind}` is incomplete. If it has failed, repeat it with `--replace`");
        Err(BackupError::Refused { why })
    }

    /// Fails if the record has got a kind that the backup needs since it has `selected` its kinds. Members
    /// that were starting may have had only a part of the record then.
    pub(super) fn refuse_late_kinds(&self, selected: &BTreeSet<String>) -> Result<(), BackupError> {
        let record = founding::record(&self.cluster);
        let is_late = |kind: &&str| self.includes(kind) && !selected.contains(*kind);
        let Some(kind) = record.kinds_with_data().find(is_late) else { return Ok(()) };
        Err(BackupError::Refused { why: format!("`{kind}` has joined during the backup: repeat it") })
    }

    /// Returns a ready replica of a map. One without a data directory starts empty whenever it finds no peer,
    /// so it cannot stand for the data that the cluster has recorded.
    pub(super) async fn source_of_map(&self, kind: &str) -> Result<NodeId, BackupError> {
        let preferred = self.ready_replica(kind).await?;
        if !self.has_recorded_data(kind) {
            return Ok(preferred);
        }
        let (nodes, mut errors) = founding::survey(&self.cluster, |member| member.id == preferred).await;
        match errors.pop() {
            Some((_, RequestError::NoHandler { .. })) => return Ok(preferred), // 0.1.6 has no survey
            Some((_, error)) => return Err(BackupError::request(kind)(error)),
            None if nodes.iter().any(|node| node.holding != Holding::Nothing) => return Ok(preferred),
            None => {}
        }
        let (nodes, _) = founding::survey(&self.cluster, |member| member.kind == kind && member.ready).await;
        let persistent = nodes.iter().find(|node| node.holding == Holding::Data);
        persistent.map(|node| node.member.id).ok_or_else(|| no_directory(kind))
    }

    /// Returns the maps and the states among the `selected` kinds whose nodes wait for their data. Those
    /// nodes cannot check a backup until they are admitted. A store needs no permission to start from a
    /// backup.
    pub(super) async fn waiting_kinds(&self, selected: &[String]) -> Result<BTreeSet<String>, BackupError> {
        if blank_kinds(&founding::survey(&self.cluster, |_| true).await.0).is_empty() {
            return Ok(BTreeSet::new());
        }
        self.await_nodes(selected).await?;
        let mut blank = blank_kinds(&founding::survey(&self.cluster, |_| true).await.0);
        blank.retain(|kind| selected.contains(kind) && !Store::is_kind(kind));
        let nodes = survey_all(&self.cluster, self.timeout, |member| blank.contains(&member.kind)).await;
        Ok(blank_kinds(&nodes.map_err(|why| BackupError::Refused { why })?))
    }

    /// Returns the change that lets the waiting nodes of the `selected` kinds take a backup. On empty
    /// instances, it creates the cluster, with all kinds that the backup names, so that none of them starts
    /// empty as a new kind.
    pub(super) async fn plan_admission(
        &self,
        backup: &Backup,
        selected: &[String],
        skipped: &[String],
    ) -> Result<Option<Admission>, BackupError> {
        let waiting = self.waiting_kinds(selected).await?;
        let mut kinds = Vec::from_iter(waiting.iter().map(|kind| (kind.clone(), KindState::Restoring)));
        let blank = blank_kinds(&founding::survey(&self.cluster, |_| true).await.0);
        let creates = !blank.is_empty() && !founding::record(&self.cluster).exists();
        if creates {
            let running =
                backup.archive.omitted.iter().map(|(kind, _)| kind).filter(|kind| blank.contains(*kind));
            let omitted = BTreeSet::from_iter(backup.archive.omitted_data().chain(running));
            let others =
                selected.iter().chain(skipped).chain(omitted).filter(|kind| !waiting.contains(*kind));
            kinds.extend(others.map(|kind| (kind.clone(), KindState::Founded)));
        }
        Ok((!kinds.is_empty()).then_some(Admission { creates, kinds }))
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
    pub(super) async fn change_record(
        &self,
        creates: bool,
        kinds: &[(String, KindState)],
    ) -> Result<(), BackupError> {
        let (nodes, errors) = founding::survey(&self.cluster, |_| true).await;
        let Some(node) = nodes.first() else {
            let why = errors.first().map(|(member, error)| describe_silence(member, error));
            return Err(why.map_or(BackupError::NoNodes, |why| BackupError::Refused { why }));
        };
        let changed = founding::change(&self.cluster, node.member.id, creates, kinds).await;
        if !changed.map_err(BackupError::request(&kinds[0].0))? {
            return Err(BackupError::Refused { why: CREATION_REFUSED.into() });
        }
        self.await_saved(nodes, kinds).await
    }

    /// Sends a change to every member, and waits until they have saved it. The first member may crash before
    /// it has passed the change on, and repeating a change has no effect.
    async fn await_saved(
        &self,
        mut nodes: Vec<Surveyed>,
        kinds: &[(String, KindState)],
    ) -> Result<(), BackupError> {
        let deadline = self.cluster.now().saturating_add(self.timeout);
        let mut changed = BTreeSet::new();
        loop {
            nodes.retain(|node| !changed.contains(&node.member.life()));
            changed.extend(self.send_change(&nodes, kinds).await);
            self.cluster.sleep(POLL).await;
            (nodes, _) = founding::survey(&self.cluster, |_| true).await;
            let is_saved = |node: &&Surveyed| node.is_saved && changed.contains(&node.member.life());
            let (saved, unsaved): (Vec<_>, Vec<_>) = nodes.iter().partition(is_saved);
            if !saved.is_empty() && unsaved.is_empty() {
                return Ok(());
            }
            if self.cluster.now() >= deadline {
                return self.report_unsaved(&saved, &unsaved);
            }
        }
    }

    /// Returns the processes that have applied the change.
    async fn send_change(&self, nodes: &[Surveyed], kinds: &[(String, KindState)]) -> Vec<Life> {
        let change = async |node: &Surveyed| {
            let is_applied = founding::change(&self.cluster, node.member.id, false, kinds).await;
            is_applied.is_ok_and(|is_applied| is_applied).then(|| node.member.life())
        };
        join_all(nodes.iter().map(change)).await.into_iter().flatten().collect()
    }

    /// One saved copy is enough for a change to last, so the other nodes cause only a warning.
    fn report_unsaved(&self, saved: &[&Surveyed], unsaved: &[&Surveyed]) -> Result<(), BackupError> {
        if saved.is_empty() {
            let why = "no instance has saved the change of the cluster record: check them, and retry".into();
            return Err(BackupError::Refused { why });
        }
        if let Some(node) = unsaved.first() {
            let address = node.member.address;
            self.warn(&format!("the instance at {address} has not saved the change yet: check its disk"));
        }
        Ok(())
    }
}
