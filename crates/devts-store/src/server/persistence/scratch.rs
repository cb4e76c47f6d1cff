//! Moves the stored commands of a large state into scratch files, and handles the problems of those files.

use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::storage::discard::discard;
use crate::storage::scratch::{Problem, Scratch};
use crate::support::logging::log_line;
use devts::toolkit::unblock_disk;
use log::Level;

impl Member {
    pub(in crate::server) fn maintain_scratch(&mut self, common: &Common, cx: &Cx) -> Result<(), Fault> {
        let scratch = &common.machine.scratch;
        if self.persistence.is_full() {
            scratch.on_disk_full();
        }
        let Some(problem) = scratch.take_problem() else {
            self.spill_commands(scratch, cx);
            return Ok(());
        };
        let (Problem::Unwritable(error) | Problem::Unreadable(error)) = &problem;
        let text = format!(
            "cannot keep the encoded state on disk: {error}. This node keeps it in memory until it \
             restarts. Check the disk and its free space"
        );
        log_line(cx, Level::Warn, text);
        match problem {
            Problem::Unwritable(_) => {
                let scratch = scratch.clone();
                cx.spawn(unblock_disk(cx, move || scratch.release()));
                Ok(())
            }
            Problem::Unreadable(error) => Err(Fault::Disk(error)),
        }
    }

    fn spill_commands(&mut self, scratch: &Scratch, cx: &Cx) {
        if self.persistence.spilling.is_set() || !scratch.uses_disk() {
            return;
        }
        let Some(mut chunks) = self.replica.map().machine.chunks_to_spill() else { return };
        let spilling = self.persistence.spilling.set();
        let scratch = scratch.clone();
        let copied = unblock_disk(cx, move || {
            scratch.adopt(chunks.values_mut().collect()).expect("the chunks are in memory");
            (chunks, spilling)
        });
        // Another node cuts its chunks differently, so the copies would not fit a state from a snapshot.
        let swap = self.state_epoch.guard_member(|member, _, cx, (mut chunks, _spilling)| {
            member.replica.swap_chunks(&mut chunks);
            discard(cx, chunks);
            Ok(())
        });
        cx.then(copied, swap);
    }
}
