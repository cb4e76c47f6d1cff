//! Uploads the backup of one store to several nodes at once, from a file or straight from a surviving node.

use super::client::Backups;
use super::error::BackupError;
use super::progress::Progress;
use super::survey::SurveyedNode;
use bytes::Bytes;
use devts::NodeId;
use devts::toolkit::unblock_disk;
use devts_store::internal::resume::through_outage;
use devts_store::internal::{Download, Section, StoreFile, Upload};
use futures_util::future::try_join_all;

/// Where the data of a new store comes from.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Section(&'a Section),
    /// The replica of this node, or the backup that it holds.
    Node(NodeId),
}

enum Reader {
    File(StoreFile),
    Node(Download),
}

impl Backups {
    /// Returns the length of the file once all `nodes` have it on their disks. Nothing is replaced yet.
    pub(super) async fn upload(
        &self,
        kind: &str,
        source: Source<'_>,
        nodes: &[&SurveyedNode],
    ) -> Result<u64, BackupError> {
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
            self.send_piece(kind, nodes, piece).await?;
            if is_last {
                return Ok(len);
            }
            progress.report(len, total);
        }
    }

    /// Keeps an upload of `len` bytes from expiring. Fails if a node no longer has it.
    pub(super) async fn renew_upload(
        &self,
        kind: &str,
        nodes: &[&SurveyedNode],
        len: u64,
    ) -> Result<(), BackupError> {
        self.send_piece(kind, nodes, Upload { offset: len, bytes: Bytes::new(), is_last: false }).await
    }

    async fn send_piece(
        &self,
        kind: &str,
        nodes: &[&SurveyedNode],
        piece: Upload,
    ) -> Result<(), BackupError> {
        let mut requests = Vec::new();
        for node in nodes {
            let request = || self.cluster.request(node.member.id, piece.clone()).timeout(self.timeout);
            requests.push(through_outage(&self.cluster, request));
        }
        try_join_all(requests).await.map(drop).map_err(BackupError::request(kind))
    }
}
