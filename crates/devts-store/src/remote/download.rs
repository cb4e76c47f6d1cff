//! `Download`: requests the pieces of a store's backup from one node.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "these items are public only for `devts-nodes`")]

use super::RemoteStore;
use super::backup::{BackupRequest, StaleBackupRequest};
use super::route::Effect;
use crate::support::resume::through_outage;
use bytes::Bytes;
use devts::errors::RequestError;

#[derive(Debug)]
pub struct Download {
    /// This client must stay with one node, because only that node has the further pieces.
    store: RemoteStore,
    is_stale: bool,
    from: Option<(u64, u64)>,
    estimated_len: Option<u64>,
}

impl Download {
    /// A stale backup has the node's own replica with all entries of its Raft log, and needs no quorum.
    pub fn new(store: RemoteStore, is_stale: bool) -> Download {
        Download { store, is_stale, from: None, estimated_len: None }
    }

    pub fn estimated_len(&self) -> Option<u64> {
        self.estimated_len
    }

    /// Collects all pieces in memory.
    pub async fn into_bytes(mut self) -> Result<Bytes, RequestError> {
        let mut file = Vec::new();
        loop {
            let (piece, is_last) = self.next_piece().await?;
            file.extend_from_slice(&piece);
            if is_last {
                return Ok(file.into());
            }
        }
    }

    /// Returns the next piece, which may be empty, and whether it is the last one.
    pub async fn next_piece(&mut self) -> Result<(Bytes, bool), RequestError> {
        let from = self.from;
        let request = || {
            self.store.request(Effect::Read, 0, move |timeout_millis| BackupRequest { timeout_millis, from })
        };
        let piece = match from {
            None if self.is_stale => self.store.request(Effect::Read, 0, |_| StaleBackupRequest {}).await?,
            None => request().await?,
            Some(_) => through_outage(&self.store.cluster, request).await?,
        };
        self.from = piece.next;
        self.estimated_len = piece.estimated_len;
        Ok((piece.bytes, piece.next.is_none()))
    }
}
