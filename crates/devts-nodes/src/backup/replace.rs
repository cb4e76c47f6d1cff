//! Starts a new store from a backup on the running nodes of a store. Restores and recoveries both end here.
//!
//! A node gives up its replica only in exchange for the backup. So whichever nodes crash, none that had data
//! can help to start an empty store, and the operation can be repeated.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::survey::Surveyed;
use crate::store::{AskSurvey, Condition, Replace, Survey, Upload};
use bytes::Bytes;
use devts::{NodeId, RequestError};
use std::collections::BTreeSet;
use std::time::Duration;

/// The size of the pieces in which a backup is uploaded.
const PIECE: usize = 1 << 20;
/// The time that each step gets on top of the request timeout, since nodes decode the whole state in it.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

impl Backups {
    /// Replaces a store with `file`, and waits until the new store has a leader.
    pub(super) async fn replace_store(
        &self,
        kind: &str,
        nodes: &[Surveyed],
        file: &Bytes,
        condition: impl Fn(&Survey) -> Condition,
    ) -> Result<(), BackupError> {
        // A blank node joins the new store by itself.
        let is_blank = |node: &&Surveyed| node.survey.founders.is_empty() && node.survey.backup.is_none();
        let mut targets: Vec<&Surveyed> = nodes.iter().filter(|node| !is_blank(node)).collect();
        if targets.is_empty() {
            targets.extend(nodes.first());
        }
        // The first start follows the last replica at once, and by then no earlier backup may be left.
        targets.sort_by_key(|node| !node.survey.founders.is_empty());
        let surveys = nodes.iter().map(|node| &node.survey);
        let running = surveys.filter(|survey| !matches!(condition(survey), Condition::EndsAt(_)));
        let abandoned: BTreeSet<_> = running.map(|survey| survey.founders.clone()).collect();
        let mut new_disks = Vec::new();
        for Surveyed { member, survey } in targets {
            let disk = survey.disk.expect("the survey has waited for open disks");
            let replace = Replace { disk, condition: condition(survey), abandoned: abandoned.clone() };
            self.upload(member.id, file, replace).await.map_err(BackupError::request(kind))?;
            let has_reopened = |now: &Survey| now.disk.is_some() && now.disk != survey.disk;
            new_disks.extend(self.wait_for(kind, Some(member.id), has_reopened).await?.disk);
        }
        let is_restored =
            |survey: &Survey| survey.founders.first().is_some_and(|disk| new_disks.contains(disk));
        self.wait_for(kind, None, |survey| survey.leads && is_restored(survey)).await.map(drop)
    }

    async fn upload(&self, node: NodeId, file: &Bytes, replace: Replace) -> Result<(), RequestError> {
        for (number, piece) in file.chunks(PIECE).enumerate() {
            let upload = Upload { offset: number * PIECE, bytes: file.slice_ref(piece) };
            self.cluster.request(node, upload).timeout(self.timeout).await?;
        }
        self.cluster.request(node, replace).timeout(self.timeout.saturating_add(STEP_TIMEOUT)).await
    }

    /// Waits until the given node, or else any node of the store, reports a survey that satisfies `is_done`.
    async fn wait_for(
        &self,
        kind: &str,
        node: Option<NodeId>,
        is_done: impl Fn(&Survey) -> bool,
    ) -> Result<Survey, BackupError> {
        let deadline = self.cluster.now().saturating_add(self.timeout).saturating_add(STEP_TIMEOUT);
        while self.cluster.now() < deadline {
            let mut members = self.members(kind);
            members.retain(|member| node.is_none_or(|node| node == member.id));
            if members.is_empty() {
                break;
            }
            for member in members {
                let survey = self.cluster.request(member.id, AskSurvey {}).timeout(self.timeout).await;
                if let Some(survey) = survey.ok().filter(&is_done) {
                    return Ok(survey);
                }
            }
            self.cluster.sleep(POLL).await;
        }
        Err(BackupError::NotStarted { kind: kind.into() })
    }
}
