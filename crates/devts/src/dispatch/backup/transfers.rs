//! Holds the encoded states that are being downloaded or uploaded in pieces.

use super::Served;
use crate::message::backup::BackupResponse;
use crate::node_core::Core;
use crate::sync::lock;
use bytes::Bytes;
use devts_proto::NodeId;
use devts_proto::sorted::SortedMap;
use log::Level;
use std::cmp::Reverse;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A further transfer displaces one that has ended, or else aborts the oldest of the requester that has
/// the most. The next request for that transfer fails.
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
    requester: NodeId,
    bytes: Vec<u8>,
    is_idle: bool,
    /// The response to the request that has ended the transfer, in case that the requester has lost it.
    outcome: Option<Served>,
}

impl Transfers {
    pub(super) fn start(&self, core: &Arc<Core>, requester: NodeId, bytes: Vec<u8>) -> BackupResponse {
        let len = bytes.len() as u64;
        let mut state = lock(&self.0);
        if state.open.len() >= MAX_TRANSFERS {
            let ended = state.open.iter().find(|(_, transfer)| transfer.outcome.is_some()).map(|(id, _)| *id);
            ended.and_then(|id| state.open.remove(&id));
        }
        // A repeated request can reach this node's next process, and must not find another transfer there.
        let wall = u64::try_from(core.runtime.wall().as_micros()).unwrap_or(0);
        state.last_id = wall.max(state.last_id + 1);
        let id = state.last_id;
        state.open.insert(id, Transfer { requester, bytes, is_idle: false, outcome: None });
        let aborted = (state.open.len() > MAX_TRANSFERS).then(|| state.abort_one());
        drop(state);
        if aborted.is_some() {
            let text = format!("aborted a backup or restore, because {MAX_TRANSFERS} others are running");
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
        let piece = Ok(BackupResponse::Piece(Bytes::copy_from_slice(&rest[..rest.len().min(max_len)])));
        let is_last = rest.len() <= max_len;
        drop(state);
        if is_last { self.end(id, piece) } else { piece }
    }

    pub(super) fn append(&self, id: u64, piece: &[u8]) -> Served {
        let mut state = lock(&self.0);
        let bytes = state.touch(id)?;
        u32::try_from(bytes.len() + piece.len())
            .map_err(|_| "the state exceeds the checkpoint limit of 4 GiB")?;
        bytes.extend_from_slice(piece);
        Ok(BackupResponse::Transfer { transfer: id, len: bytes.len() as u64 })
    }

    /// Takes the bytes of an upload. The caller must [`end`](Transfers::end) the transfer.
    pub(super) fn take(&self, id: u64) -> Result<Bytes, String> {
        Ok(std::mem::take(lock(&self.0).touch(id)?).into())
    }

    /// Frees the bytes of a transfer, and keeps `outcome` until the transfer is idle. Returns `outcome`.
    pub(super) fn end(&self, id: u64, outcome: Served) -> Served {
        if let Some(transfer) = lock(&self.0).open.get_mut(&id) {
            let requester = transfer.requester;
            *transfer =
                Transfer { requester, bytes: Vec::new(), is_idle: false, outcome: Some(outcome.clone()) };
        }
        outcome
    }

    pub(super) fn outcome(&self, id: u64) -> Option<Served> {
        lock(&self.0).open.get(&id)?.outcome.clone()
    }
}

impl State {
    fn abort_one(&mut self) -> Option<Transfer> {
        let count = |requester| self.open.values().filter(|transfer| transfer.requester == requester).count();
        let (&id, _) =
            self.open.iter().min_by_key(|(id, transfer)| (Reverse(count(transfer.requester)), **id))?;
        self.open.remove(&id)
    }

    fn touch(&mut self, id: u64) -> Result<&mut Vec<u8>, String> {
        let transfer = self.open.get_mut(&id).ok_or(GONE)?;
        transfer.is_idle = false;
        Ok(&mut transfer.bytes)
    }
}
