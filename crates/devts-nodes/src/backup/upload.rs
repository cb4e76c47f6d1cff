//! Uploads the backup of one store to several nodes at once, from a file or straight from a surviving node.

use super::client::Backups;
use super::error::BackupError;
use super::progress::Progress;
use bytes::Bytes;
use devts::NodeId;
use devts::toolkit::unblock_disk;
use devts_store::__private::resume::through_outage;
use devts_store::__private::{Download, Section, StoreFile, Upload};
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{Shared, join, join_all, try_join, try_join_all};
use std::time::Duration;

/// The interval at which the nodes that wait for their replacement are reminded to keep their upload.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Where the data of a new store comes from.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Section(&'a Section),
    /// The replica of this node, or the backup that it holds.
    Node(NodeId),
}

/// A file that nodes of one store have received. They delete it unless it is [kept](Backups::keep_uploads).
#[derive(Clone)]
pub(super) struct Uploaded<'a> {
    kind: &'a str,
    nodes: Vec<NodeId>,
    len: u64,
}

impl Uploaded<'_> {
    /// Leaves out a node that is about to use its file.
    pub(super) fn without(mut self, node: NodeId) -> Self {
        self.nodes.retain(|other| *other != node);
        self
    }
}

enum Reader {
    File(StoreFile),
    Node(Download),
}

impl Backups {
    /// Returns once all `nodes` have the file on their disks. Nothing is replaced yet.
    pub(super) async fn upload<'a>(
        &self,
        kind: &'a str,
        source: Source<'_>,
        nodes: Vec<NodeId>,
    ) -> Result<Uploaded<'a>, BackupError> {
        let mut progress = Progress::start(self, format!("uploading {kind}"));
        let mut reader = match source {
            Source::Section(section) => {
                let section = section.clone();
                Reader::File(self.with_file(move || section.to_file()).await?)
            }
            Source::Node(node) => Reader::Node(self.download(node, true)),
        };
        let mut len = 0;
        loop {
            let ((bytes, is_last), total) = match reader {
                Reader::File(mut file) => {
                    let total = file.estimated_len();
                    let read;
                    (read, reader) =
                        unblock_disk(&self.cluster, move || (file.next_piece(), Reader::File(file))).await;
                    (read.map_err(|error| BackupError::file(&error))?, total)
                }
                Reader::Node(ref mut download) => (
                    download.next_piece().await.map_err(BackupError::request(kind))?,
                    download.estimated_len(),
                ),
            };
            let piece = Upload { offset: len, bytes, is_last };
            len += piece.bytes.len() as u64;
            self.send_piece(kind, &nodes, piece).await?;
            if is_last {
                return Ok(Uploaded { kind, nodes, len });
            }
            progress.report(len, total);
        }
    }

    /// Runs `step`, and meanwhile keeps the `waiting` uploads from expiring. Fails at once if a node has lost
    /// its file.
    pub(super) async fn keep_uploads<T>(
        &self,
        waiting: &[Uploaded<'_>],
        step: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let (step, renewals) = self.with_renewals(waiting, step);
        Ok(try_join(step, try_join_all(renewals)).await?.0)
    }

    /// Like [`keep_uploads`](Backups::keep_uploads), for a step that changes data and so must not be cut
    /// short. A lost file is noticed again when its store is due.
    pub(super) async fn try_to_keep_uploads<T>(
        &self,
        waiting: &[Uploaded<'_>],
        step: impl Future<Output = T>,
    ) -> T {
        let (step, renewals) = self.with_renewals(waiting, step);
        join(step, join_all(renewals)).await.0
    }

    /// Returns `step`, and for each upload a future that renews it until `step` has completed.
    fn with_renewals<F: Future>(
        &self,
        waiting: &[Uploaded<'_>],
        step: F,
    ) -> (impl Future<Output = F::Output>, Vec<impl Future<Output = Result<(), BackupError>>>) {
        let (sender, receiver) = oneshot::channel();
        let ended = receiver.shared();
        let renewals = waiting.iter().map(|upload| self.renew_until(upload, ended.clone())).collect();
        (step.inspect(move |_| drop(sender)), renewals)
    }

    /// A renewal is never abandoned half-way, because the node could not take its file while it handles one.
    async fn renew_until(&self, upload: &Uploaded<'_>, mut ended: EndSignal) -> Result<(), BackupError> {
        loop {
            let has_ended = self.cluster.with_timeout(KEEP_ALIVE, &mut ended).await.is_ok();
            self.renew(upload).await?;
            if has_ended {
                return Ok(());
            }
        }
    }

    /// Fails if a node has lost its file.
    pub(super) async fn renew(
        &self,
        Uploaded { kind, nodes, len }: &Uploaded<'_>,
    ) -> Result<(), BackupError> {
        self.send_piece(kind, nodes, Upload { offset: *len, bytes: Bytes::new(), is_last: false }).await
    }

    async fn send_piece(&self, kind: &str, nodes: &[NodeId], piece: Upload) -> Result<(), BackupError> {
        let mut requests = Vec::new();
        for node in nodes {
            let request = || self.cluster.request(*node, piece.clone()).timeout(self.timeout);
            requests.push(through_outage(&self.cluster, request));
        }
        try_join_all(requests).await.map(drop).map_err(BackupError::request(kind))
    }
}

type EndSignal = Shared<oneshot::Receiver<()>>;
