//! Serves a backup to another node, in pieces.

use crate::store::client::Client;
use crate::store::error::StoreError;
use crate::store::server::Server;
use crate::store::server::context::Cx;
use crate::store::storage::backup::{OpenBackup, Piece, write};
use crate::store::storage::discard::discard;
use bytes::Bytes;
use devts::toolkit::unblock_disk;
use devts::{Error, Event, Reply};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks a node for a piece of a backup. Fields go by their names, so that other releases can ask, too.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.backup", codec = "cbor", reply = Piece)]
pub(crate) struct AskBackup {
    /// The time for the answer, in milliseconds.
    pub(crate) time: u64,
    /// The id of the file, and the offset in it. `None`: the first piece of a new one.
    pub(crate) from: Option<(u64, usize)>,
}

impl AskBackup {
    pub(crate) fn answer(self, server: &mut Server, reply: Reply<Piece>, cx: &mut Cx) {
        let Some((id, offset)) = self.from else {
            let store = Client::new(cx.handle()).within(Duration::from_millis(self.time));
            cx.then(make(store), |server, cx, made| match made {
                Ok(file) => reply.send(first_piece(server, file, cx)),
                Err(error) => reply.fail(error),
            });
            return;
        };
        match server.open_backup().as_mut().filter(|open| open.id() == id) {
            Some(open) => reply.send(open.piece(offset, cx.now())),
            None => reply.fail(Error::msg("the node has begun another backup, or has restarted: try again")),
        }
    }
}

/// A backup with all that was acknowledged before.
async fn make(store: Client) -> Result<Bytes, StoreError> {
    let (index, map) = store.map_for_backup().await?;
    Ok(unblock_disk(store.node(), move || write(index, &map)).await.into())
}

/// The first piece of a file. The node keeps that if others follow.
fn first_piece(server: &mut Server, file: Bytes, cx: &mut Cx) -> Piece {
    let mut open = OpenBackup::new(cx.random(), file);
    let first = open.piece(0, cx.now());
    if first.next.is_some() {
        discard(cx, server.open_backup().replace(open));
    }
    first
}
