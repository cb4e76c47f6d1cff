//! `Download`: requests the pieces of a store's backup from one node.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "these items are public only for `devts-nodes`")]

use super::RemoteStore;
use super::backup::{BackupRequest, StaleBackupRequest};
use super::errors::reworded;
use super::route::{Effect, Route};
use crate::support::resume::through_outage;
use bytes::Bytes;
use devts::errors::RequestError;

#[derive(Debug)]
pub struct Download {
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

    /// Returns the next piece, which may be empty, and whether it is the last one.
    pub async fn next_piece(&mut self) -> Result<(Bytes, bool), RequestError> {
        let from = self.from;
        if from.is_none() {
            // Only the node that sends the first piece has the further ones.
            self.store.route = Route::Node(self.store.node().await?);
        }
        let request = || {
            self.store.exchange(Effect::Read, 0, move |timeout_millis| BackupRequest { timeout_millis, from })
        };
        let piece = match from {
            None if self.is_stale => self.store.exchange(Effect::Read, 0, |_| StaleBackupRequest {}).await,
            None => request().await,
            Some(_) => through_outage(&self.store.cluster, request).await,
        };
        let piece = piece.map_err(reworded)?;
        self.from = piece.next;
        self.estimated_len = piece.estimated_len;
        Ok((piece.bytes, piece.next.is_none()))
    }
}
