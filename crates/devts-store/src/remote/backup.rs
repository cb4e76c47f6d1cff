//! Serves a backup to another node, in pieces.

use crate::client::Client;
use crate::error::StoreError;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::backup::{OpenBackup, Piece, write};
use crate::storage::discard::discard;
use bytes::Bytes;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Error, Event};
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
    pub(crate) from: Option<(u64, usize)>,
}

/// Starts a backup of the receiver's own replica, which needs no quorum. [`BackupRequest`] requests the
/// further pieces.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.stale-backup", codec = "cbor", reply = Piece, background)]
pub(crate) struct StaleBackupRequest {}

impl StaleBackupRequest {
    pub(crate) fn respond(server: &Server, reply: Reply<Piece>, cx: &Cx) {
        cx.then(server.stale_backup(cx), |server, cx, file| match file {
            Some(file) => reply.send(first_piece(server, file.into(), cx)),
            None => reply.fail(Error::msg("this node has no replica")),
        });
    }
}

impl BackupRequest {
    pub(crate) fn respond(self, server: &mut Server, reply: Reply<Piece>, cx: &mut Cx) {
        let Some((id, offset)) = self.from else {
            let store = Client::new(cx.handle()).within(Duration::from_millis(self.timeout_millis));
            cx.then(make(store), |server, cx, made| match made {
                Ok(file) => reply.send(first_piece(server, file, cx)),
                Err(error) => reply.fail(error),
            });
            return;
        };
        match server.open_backup().as_mut().filter(|open| open.id() == id) {
            Some(open) => reply.send(open.piece(offset, cx.now())),
            None => {
                reply.fail(Error::msg("backup aborted: the node restarted or started another one; retry"))
            }
        }
    }
}

/// Creates a backup that includes every write acknowledged before the call.
async fn make(store: Client) -> Result<Bytes, StoreError> {
    let (index, map) = store.map_for_backup().await?;
    Ok(unblock_disk(store.node(), move || write(index, &map)).await.into())
}

/// Returns the first piece of a backup, and keeps the backup open if more pieces follow.
fn first_piece(server: &mut Server, file: Bytes, cx: &mut Cx) -> Piece {
    let mut open = OpenBackup::new(cx.random(), file);
    let first = open.piece(0, cx.now());
    if first.next.is_some() {
        discard(cx, server.open_backup().replace(open));
    }
    first
}
