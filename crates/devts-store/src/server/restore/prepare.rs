//! Prepares a backup of what a node's own disk holds.

use super::downloads::Preparation;
use crate::error::StoreError;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::archive::StoreFile;
use crate::storage::backup::{self, encode_start};
use crate::storage::discard::discard;
use crate::storage::map::Map;
use devts::toolkit::unblock_disk;
use devts::{Cluster, Error};
use futures_channel::oneshot;

const NO_REPLICA: &str = "this node has no replica";

impl Server {
    /// Backs up the replica with its whole Raft log, or else the backup that this node is waiting to restore.
    pub(crate) fn stale_backup(&mut self, cx: &mut Cx) -> Preparation {
        if self.has_entries() {
            return self.back_up(|replica| Some((replica.last().index, replica.map_with_whole_log())), cx);
        }
        let disk = self.disk.clone();
        let kind = self.machine_type.kind;
        Box::pin(unblock_disk(cx, move || {
            Ok(backup::find(&*disk).ok_or_else(|| Error::msg(NO_REPLICA))?.extract(kind)?)
        }))
    }

    /// Backs up the entries that the replica has applied. Fails if a disk error has set it back before
    /// `index`.
    pub(crate) fn applied_backup(&mut self, index: u64, cx: &mut Cx) -> Preparation {
        self.back_up(
            move |replica| (replica.applied() >= index).then(|| (replica.applied(), replica.map().clone())),
            cx,
        )
    }

    /// `copy` returns an index and the map at that index. It runs in the turn that receives the image of a
    /// disk machine, because only then is the map known to have all commands that the image is missing.
    fn back_up(
        &mut self,
        copy: impl FnOnce(&Replica) -> Option<(u64, Map)> + Send + 'static,
        cx: &mut Cx,
    ) -> Preparation {
        let (sender, pinned) = oneshot::channel();
        self.with_image(cx, move |server, cx, image| {
            if let Err(unwanted) = sender.send((server.replica.as_ref().and_then(copy), image)) {
                discard(cx, unwanted);
            }
        });
        let node = Cluster::clone(cx);
        Box::pin(async move {
            let (state, image) = pinned.await.map_err(|_| StoreError::Stopped)?;
            let encode = move || {
                let (index, map) = state.ok_or_else(|| Error::msg(NO_REPLICA))?;
                let Some(image) = image? else {
                    return Ok(StoreFile::without_image(encode_start(index, &map))?);
                };
                let len = image.estimated_len();
                Ok(StoreFile::with_image(encode_start(index.max(image.index()), &map), image, len))
            };
            unblock_disk(&node, encode).await
        })
    }
}
