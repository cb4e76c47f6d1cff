//! Moves the stored commands of a large state into scratch files, and handles the problems of those files.

use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::discard::discard;
use crate::storage::scratch::Problem;
use crate::support::logging::log_line;
use devts::toolkit::unblock_disk;
use log::Level;

const LOG_TARGET: &str = "devts_nodes::store::server::machine::scratch";

impl Server {
    pub(in crate::server) fn maintain_scratch(&mut self, cx: &mut Cx) {
        if self.replica.is_none() {
            return;
        }
        if self.journal.is_full() {
            self.machine.scratch.on_disk_full();
        }
        let Some(problem) = self.machine.scratch.take_problem() else { return self.spill_commands(cx) };
        let (Problem::Unwritable(error) | Problem::Unreadable(error)) = &problem;
        let text = format!(
            "cannot keep the encoded state on disk: {error}. This node keeps it in memory until it \
             restarts. Check the disk and its free space"
        );
        log_line(cx, Level::Warn, LOG_TARGET, text);
        match problem {
            Problem::Unwritable(_) => {
                let scratch = self.machine.scratch.clone();
                cx.then(unblock_disk(cx, move || scratch.release()), |_, _, ()| {});
            }
            Problem::Unreadable(error) => self.on_disk_error(&error, cx),
        }
    }

    fn spill_commands(&mut self, cx: &mut Cx) {
        let may_spill = !self.machine.is_spilling && self.machine.scratch.uses_disk();
        let replica = self.replica.as_ref().filter(|_| may_spill);
        let Some(mut chunks) = replica.and_then(|replica| replica.map().machine.chunks_to_spill()) else {
            return;
        };
        self.machine.is_spilling = true;
        let restores = self.machine.restores();
        let scratch = self.machine.scratch.clone();
        let copied = unblock_disk(cx, move || {
            scratch.adopt(chunks.values_mut().collect()).expect("the chunks are in memory");
            chunks
        });
        cx.then(copied, move |server, cx, mut chunks| {
            server.machine.is_spilling = false;
            // Another node cuts its chunks differently, so the copies do not fit a state from a snapshot.
            if let Some(replica) = server.replica.as_mut().filter(|_| server.machine.restores() == restores) {
                replica.swap_chunks(&mut chunks);
            }
            discard(cx, chunks);
        });
    }
}
