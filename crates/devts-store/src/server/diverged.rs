//! What a replica leaves behind after it has differed from a majority: a notice to its peers, so that the
//! status says why it is missing, and the file that keeps it from serving again.
//!
//! A supervisor restarts a node that has stopped, and the next comparison can be half an hour away. The
//! existence of the file is the mark, so that it also works on a full disk. Its text is only for people.

use super::common::Directory;
use super::context::Cx;
use super::known::Known;
use crate::storage::record::DiskId;
use devts::Event;
use devts::data::DataError;
use devts::rt::Disk;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

const FILE: &str = "diverged";
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// The sender is stopping, because its state differs from a majority's.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.diverged", codec = "cbor", reply = (), background)]
pub(crate) struct DivergenceNotice {
    pub(super) disk: DiskId,
}

pub(super) fn notify_peers(known: &Known, cx: &Cx) -> impl Future<Output = ()> + Send + use<> {
    let node = cx.handle();
    let disk = known.me;
    let peers: Vec<_> = known.members.nodes().collect();
    async move {
        join_all(
            peers.iter().map(|peer| node.request(*peer, DivergenceNotice { disk }).timeout(NOTICE_TIMEOUT)),
        )
        .await;
    }
}

/// This blocks.
pub(super) fn mark(disk: &dyn Disk, why: &str) -> io::Result<()> {
    let file = disk.open(FILE)?;
    _ = file.write_at(0, why.as_bytes()).and_then(|()| file.sync());
    disk.sync()
}

/// Returns why the node must not start, if it must not. Removes the mark if the state that it was about is
/// gone. This blocks.
pub(super) fn check(directory: &Directory, has_state: bool) -> Result<Option<String>, DataError> {
    let disk = &directory.disk;
    let failed = |source| DataError::Io { file: FILE.into(), source };
    let why = match disk.read(FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        why => why.map_err(failed)?,
    };
    if !has_state {
        return disk.remove(FILE).and_then(|()| disk.sync()).map(|()| None).map_err(failed);
    }
    Ok(Some(format!(
        "this replica does not start, because it has stopped with a state that differs from a majority's. If it \
         is the one that is right, stop the others, move their data away, delete {}, and run `devts store \
         recover` once all are running again. The error was: {}",
        directory.path.join(FILE).display(),
        String::from_utf8_lossy(&why)
    )))
}
