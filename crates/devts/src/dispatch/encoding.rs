//! Takes snapshots, and keeps the work on a large one away from the threads that run turns and sockets.

use super::Dispatch;
use crate::api::state_hooks::{Encoded, Snapshot};
use crate::error::{self, Result};
use crate::node_core::Core;
use crate::node_core::turn::{TurnMarker, guard, text};
use crate::sync::on_disk;
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Freeing a buffer of this size takes about a millisecond.
const LARGE_BUFFER: usize = 16 << 20;
/// How often to check whether a large buffer is still in use.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Dispatch {
    /// Takes a snapshot as it is stored and sent, and passes it to `finish` in the same turn. The error is
    /// the reason for a log line.
    pub(super) fn take_snapshot<T>(
        &mut self,
        finish: fn(Snapshot) -> Result<T>,
    ) -> std::result::Result<T, String> {
        let versions = self.hooks.versions.clone();
        let unread = self.unread.clone();
        let add_trailers = move |encoded| {
            let (mut state, schema) = versions.write(encoded)?;
            unread.append_to(&mut state).map(|()| (state, schema))
        };
        self.run_snapshot_hook(|snapshot| match snapshot {
            Snapshot::Encoded(encoded) => finish(Snapshot::Encoded(add_trailers(encoded)?)),
            Snapshot::Frozen(encode) => finish(Snapshot::Frozen(Box::new(move || add_trailers(encode()?)))),
        })
    }

    /// Encodes the state as the `restore` and `merge` hooks take it.
    pub(super) fn encode_current_version(&mut self) -> std::result::Result<Bytes, String> {
        self.run_snapshot_hook(Snapshot::encode).map(|(state, _)| state.into())
    }

    pub(super) fn run_snapshot_hook<T>(
        &mut self,
        finish: impl FnOnce(Snapshot) -> Result<T>,
    ) -> std::result::Result<T, String> {
        let mark = TurnMarker::new(&self.core);
        let hook = || finish(self.node.snapshot()?);
        let result = self.scheduler.timed(&self.core, "snapshot", || guard(mark, hook));
        self.finish_turn(result).ok_or("`snapshot` panicked")?.map_err(|error| error::line(error.as_ref()))
    }
}

/// Returns whether an encoded state consists of zeros and empty collections.
pub(super) fn is_all_zeros(state: &[u8]) -> bool {
    state.iter().all(|byte| *byte == 0)
}

/// Encodes a snapshot on another thread, and passes the result to `finish` on that thread.
///
/// It uses the disk threads, because a checkpoint must not queue behind the user's blocking work. A panic
/// cannot have damaged the node's state, so it only fails this snapshot.
pub(super) async fn encode_in_background<T: Send + 'static>(
    core: &Core,
    snapshot: Snapshot,
    finish: impl FnOnce(Encoded) -> T + Send + 'static,
) -> std::result::Result<T, String> {
    let encode = move || match catch_unwind(AssertUnwindSafe(|| snapshot.encode())) {
        Ok(encoded) => encoded.map(finish).map_err(|error| error::line(error.as_ref())),
        Err(panic) => Err(format!("its `Serialize` panicked: {}", text(&*panic))),
    };
    on_disk(core.runtime.clone(), encode).await
}

/// Frees a large buffer on another thread once all other references to it are gone. Otherwise the driver
/// would free it together with the last chunk of the snapshot.
pub(super) fn free_in_background(core: &Arc<Core>, buffer: &Bytes) {
    if buffer.len() < LARGE_BUFFER {
        return;
    }
    let buffer = buffer.clone();
    let runtime = core.runtime.clone();
    core.tasks.spawn(async move {
        while !buffer.is_unique() {
            runtime.sleep(CHECK_INTERVAL).await;
        }
        on_disk(runtime, move || drop(buffer)).await;
    });
}
