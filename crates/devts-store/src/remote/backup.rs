//! The requests for a backup, and their handlers.

use crate::client::Client;
use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::storage::archive::StoreFile;
use crate::storage::backup::Piece;
use devts::Event;
use devts::handlers::Reply;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Requests one piece of a backup. CBOR has named fields, which keeps the request compatible across releases.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.backup", codec = "cbor", reply = Piece, background)]
pub(crate) struct BackupRequest {
    /// The timeout in milliseconds.
    #[serde(rename = "time")]
    pub(crate) timeout_millis: u64,
    /// The id of the backup and the offset to continue at. `None` starts a new backup.
    pub(crate) from: Option<(u64, u64)>,
}

/// Starts a backup of the receiver's own replica, which needs no quorum. [`BackupRequest`] requests the
/// further pieces.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.stale-backup", codec = "cbor", reply = Piece, background)]
pub(crate) struct StaleBackupRequest {}

impl StaleBackupRequest {
    pub(crate) fn respond(server: &mut Server, reply: Reply<Piece>, cx: &mut Cx) {
        let file = server.stale_backup(cx);
        server.downloads().start(file, reply, cx);
    }
}

impl BackupRequest {
    pub(crate) fn respond(self, server: &mut Server, reply: Reply<Piece>, cx: &mut Cx) {
        if let Some(from) = self.from {
            return server.downloads().resume(from, reply);
        }
        let store = Client::new(cx.handle()).within(Duration::from_millis(self.timeout_millis));
        let file = prepare(store, cx.handle());
        server.downloads().start(Box::pin(file), reply, cx);
    }
}

/// Prepares a backup that includes every write acknowledged before the call.
async fn prepare(store: Client, node: Handle) -> devts::Result<StoreFile> {
    let index = store.read_urgently(|server| server.applied()).await?;
    node.with(move |server, cx| server.applied_backup(index, cx)).await?.await
}
