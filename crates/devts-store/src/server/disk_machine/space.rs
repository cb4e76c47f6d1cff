//! What a disk machine does while its [volume](crate::rules::space) has little or no free space.

use super::Worker;
use crate::disk_machine::engine::{CommandName, Engine};
use crate::disk_machine::position::FilePosition;
use crate::server::context::Cx;
use std::time::Duration;

/// The state of a worker while its volume is near the reserve.
#[derive(Debug)]
pub(super) struct NearReserve {
    /// The size of the commands after which the machine is synced, so that the journal can drop them.
    pub(super) sync_bytes: usize,
    /// The free space within the files, and their position at that time.
    reusable: Option<(u64, FilePosition)>,
}

/// The state of a worker whose last batch did not fit.
#[derive(Debug)]
pub(super) struct FullDisk {
    pub(super) retry_at: Duration,
    /// The command that does not fit, if that is known.
    pub(super) command: Option<CommandName>,
}

impl Worker {
    pub(in crate::server) fn set_limit_near_reserve(&mut self, limit: Option<usize>) {
        let reusable = self.near_reserve.take().and_then(|near| near.reusable);
        self.near_reserve = limit.map(|sync_bytes| NearReserve { sync_bytes, reusable });
    }

    pub(in crate::server) fn reusable_bytes(&self) -> u64 {
        self.near_reserve.as_ref().and_then(|near| near.reusable).map_or(0, |(bytes, _)| bytes)
    }

    pub(in crate::server) fn oversized_command(&self) -> Option<CommandName> {
        self.full_disk.as_ref()?.command
    }

    pub(super) fn must_measure_files(&self) -> bool {
        let is_outdated = |near: &NearReserve| near.reusable.is_none_or(|(_, at)| at != self.files.applied);
        self.near_reserve.as_ref().is_some_and(is_outdated)
    }

    pub(super) fn measure_files(&mut self, cx: &Cx) {
        self.jobs.run(cx, Engine::reusable_bytes, |server, _, bytes| {
            let worker = server.common.host.worker();
            if let Some(near) = &mut worker.near_reserve {
                near.reusable = Some((bytes, worker.files.applied));
            }
        });
    }
}
