//! Prepares a backup of what a node's own disk holds.

use super::downloads::Preparation;
use crate::disk_machine::image::Image;
use crate::error::StoreError;
use crate::machine::served::ServedState;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::archive::StoreFile;
use crate::storage::backup::{self, encode_start};
use crate::storage::discard::discard;
use crate::storage::map::Map;
use devts::toolkit::unblock_disk;
use devts::{Cluster, Error};
use futures_channel::oneshot;

const NO_REPLICA: &str = "this node has no replica";

/// A copy of a replica's map.
struct MapCopy {
    /// The index of the last entry in the map.
    index: u64,
    map: Map,
    served: Option<ServedState>,
}

impl Server {
    /// Backs up the replica with its whole Raft log, or else the backup that this node is waiting to restore.
    pub(crate) fn stale_backup(&mut self, cx: &Cx) -> Preparation {
        if self.phase.member().is_some_and(Member::has_entries) {
            return self.back_up(cx, |Member { replica, .. }, _| {
                Some(MapCopy { index: replica.last().index, map: replica.map_with_whole_log(), served: None })
            });
        }
        let disk = self.common.directory.disk.clone();
        let kind = self.common.machine_type.kind;
        Box::pin(unblock_disk(cx, move || {
            Ok(backup::find(&*disk)?.ok_or_else(|| Error::msg(NO_REPLICA))?.extract(kind)?)
        }))
    }

    /// Backs up the entries that the replica has applied. Fails if a disk error has set it back before
    /// `index`.
    pub(crate) fn applied_backup(&mut self, index: u64, cx: &Cx) -> Preparation {
        self.back_up(cx, move |Member { replica, .. }, common| {
            (replica.applied() >= index).then(|| MapCopy {
                index: replica.applied(),
                map: replica.map().clone(),
                served: common.host.served_state(&common.machine, &replica.map().machine),
            })
        })
    }

    /// `copy` runs in the turn that receives the image of a disk machine, because only then is the map known
    /// to have all commands that the image is missing.
    fn back_up(
        &mut self,
        cx: &Cx,
        copy: impl FnOnce(&Member, &Common) -> Option<MapCopy> + Send + 'static,
    ) -> Preparation {
        let (sender, pinned) = oneshot::channel();
        if let Some(member) = self.phase.member() {
            self.common.host.pin_image(member, cx, move |member, common, cx, image| {
                if let Err(unwanted) = sender.send((copy(member, common), image)) {
                    discard(cx, unwanted);
                }
                Ok(())
            });
        }
        let node = Cluster::clone(cx);
        Box::pin(async move {
            let (mut copy, image) = pinned.await.unwrap_or((None, Ok(None)));
            if let Some(MapCopy { map, served, .. }) = &mut copy
                && let Some(served) = served.take()
            {
                served.correct(&mut map.machine, &node).await?;
            }
            unblock_disk(&node, move || encode(copy, image)).await
        })
    }
}

/// This blocks, and so may dropping its arguments.
fn encode(copy: Option<MapCopy>, image: Result<Option<Image>, StoreError>) -> devts::Result<StoreFile> {
    let MapCopy { index, map, .. } = copy.ok_or_else(|| Error::msg(NO_REPLICA))?;
    let Some(image) = image? else { return Ok(StoreFile::without_image(encode_start(index, &map))?) };
    let len = image.estimated_len();
    Ok(StoreFile::with_image(encode_start(index.max(image.index()), &map), image, len))
}
