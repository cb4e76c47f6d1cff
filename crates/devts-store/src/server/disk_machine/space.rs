//! What a disk machine does while its [volume](crate::rules::space) has little free space.

use super::Worker;
use crate::disk_machine::engine::Engine;
use crate::disk_machine::position::FilePosition;
use crate::server::context::Cx;

/// The state of a worker while space is tight.
#[derive(Debug)]
pub(super) struct Tight {
    /// The size of the commands after which the machine is synced, so that the journal can drop them.
    pub(super) sync_bytes: usize,
    /// The free space within the files, and their position at that time.
    reusable: Option<(u64, FilePosition)>,
}

impl Worker {
    pub(in crate::server) fn set_tight_limit(&mut self, limit: Option<usize>) {
        let reusable = self.tight.take().and_then(|tight| tight.reusable);
        self.tight = limit.map(|sync_bytes| Tight { sync_bytes, reusable });
    }

    pub(in crate::server) fn reusable_bytes(&self) -> u64 {
        self.tight.as_ref().and_then(|tight| tight.reusable).map_or(0, |(bytes, _)| bytes)
    }

    pub(super) fn must_measure_files(&self) -> bool {
        let is_outdated = |tight: &Tight| tight.reusable.is_none_or(|(_, at)| at != self.files.applied);
        self.tight.as_ref().is_some_and(is_outdated)
    }

    pub(super) fn measure_files(&mut self, cx: &Cx) {
        self.jobs.run(cx, Engine::reusable_bytes, |server, _, bytes| {
            let worker = server.common.host.worker();
            if let Some(tight) = &mut worker.tight {
                tight.reusable = Some((bytes, worker.files.applied));
            }
        });
    }
}
