//! Waits for the nodes of a store while they check or install a backup, and reports their progress.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::progress::Progress;
use devts::NodeId;
use devts_store::__private::Survey;
use devts_store::__private::stall::StallWatch;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a step may show no progress, on top of the request timeout.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for decoding an upload. The writes of a running store also count as its progress.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3600);

/// A wait for the nodes of a store, which times out only if none of them makes progress.
pub(super) struct Wait<'a> {
    client: &'a Backups,
    kind: &'a str,
    progress: Progress<'a>,
    /// The last [`Survey::progress`] of each node.
    seen: BTreeMap<NodeId, Option<u64>>,
    /// The [`Survey::transfer`] of the node that has made progress last.
    latest: (u64, Option<u64>),
    pub(super) watch: StallWatch,
    started: Duration,
}

impl<'a> Wait<'a> {
    pub(super) fn start(client: &'a Backups, kind: &'a str, step: String) -> Wait<'a> {
        Wait {
            client,
            kind,
            progress: Progress::start(client, step),
            seen: BTreeMap::new(),
            started: client.cluster.now(),
            latest: (0, None),
            watch: StallWatch::start(client.timeout.saturating_add(STEP_TIMEOUT), 0, client.cluster.now()),
        }
    }

    pub(super) fn observe(&mut self, node: NodeId, survey: &Survey) {
        // After its last record, a machine may build indexes or check its files without a sign of progress.
        let has_all_records = survey.transfer.is_some_and(|(done, size)| size == Some(done));
        if has_all_records && self.client.cluster.now() < self.started + CHECK_TIMEOUT {
            self.watch.restart(self.client.cluster.now());
        }
        if self.seen.insert(node, survey.progress).is_some_and(|before| before != survey.progress) {
            self.latest = survey.transfer.unwrap_or(self.latest);
            self.watch.restart(self.client.cluster.now());
        }
    }

    /// Sleeps until the next survey is due.
    pub(super) async fn pause(&mut self) -> Result<(), BackupError> {
        if self.watch.has_stalled(self.client.cluster.now()) {
            return Err(BackupError::NotStarted { kind: self.kind.into() });
        }
        let (done, size) = self.latest;
        self.progress.report(done, size);
        self.client.cluster.sleep(POLL).await;
        Ok(())
    }
}
