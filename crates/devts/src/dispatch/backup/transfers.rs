//! Holds the encoded states that are being downloaded or uploaded in pieces.

use super::Served;
use crate::message::backup::BackupResponse;
use crate::node_core::Core;
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::sorted::SortedMap;
use log::Level;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A further transfer aborts the oldest, whose next request fails.
const MAX_TRANSFERS: usize = 4;
/// A transfer is dropped after a whole interval without a piece.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const GONE: &str = "the transfer was idle for too long, or newer ones have displaced it: retry";

#[derive(Clone, Default)]
pub(super) struct Transfers(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last_id: u64,
    open: SortedMap<u64, Transfer>,
}

struct Transfer {
    bytes: Vec<u8>,
    is_idle: bool,
}

impl Transfers {
    pub(super) fn start(&self, core: &Arc<Core>, bytes: Vec<u8>) -> BackupResponse {
        let len = bytes.len() as u64;
        let mut state = lock(&self.0);
        let aborted = (state.open.len() >= MAX_TRANSFERS).then(|| state.open.pop_first());
        state.last_id += 1;
        let id = state.last_id;
        state.open.insert(id, Transfer { bytes, is_idle: false });
        drop(state);
        if aborted.is_some() {
            let text = format!("aborted a backup or restore, because {MAX_TRANSFERS} newer ones are running");
            core.log_problem(Level::Warn, "devts::node", "backups", text);
        }
        core.tasks.spawn(self.clone().drop_when_idle(core.clone(), id));
        BackupResponse::Transfer { transfer: id, len }
    }

    async fn drop_when_idle(self, core: Arc<Core>, id: u64) {
        let was_active = |transfer: &mut Transfer| !std::mem::replace(&mut transfer.is_idle, true);
        while lock(&self.0).open.get_mut(&id).is_some_and(was_active) {
            core.runtime.sleep(IDLE_INTERVAL).await;
        }
        lock(&self.0).open.remove(&id);
    }

    pub(super) fn read(&self, id: u64, offset: u64, max_len: usize) -> Served {
        let mut state = lock(&self.0);
        let bytes = state.touch(id)?;
        let rest = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..));
        let rest = rest.ok_or("the offset is beyond the end of the state")?;
        let piece = Bytes::copy_from_slice(&rest[..rest.len().min(max_len)]);
        if rest.len() <= max_len {
            state.open.remove(&id);
        }
        Ok(BackupResponse::Piece(piece))
    }

    pub(super) fn append(&self, id: u64, piece: &[u8]) -> Served {
        let mut state = lock(&self.0);
        let bytes = state.touch(id)?;
        u32::try_from(bytes.len() + piece.len())
            .map_err(|_| "the state exceeds the checkpoint limit of 4 GiB")?;
        bytes.extend_from_slice(piece);
        Ok(BackupResponse::Done)
    }

    pub(super) fn finish(&self, id: u64) -> Result<Bytes, String> {
        Ok(lock(&self.0).open.remove(&id).ok_or(GONE)?.bytes.into())
    }
}

impl State {
    fn touch(&mut self, id: u64) -> Result<&mut Vec<u8>, String> {
        let transfer = self.open.get_mut(&id).ok_or(GONE)?;
        transfer.is_idle = false;
        Ok(&mut transfer.bytes)
    }
}
