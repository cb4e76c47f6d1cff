//! A graceful stop stores the running state of a machine in memory. The next binary then replays no command,
//! so an edit of `apply` cannot rewrite what callers have seen.
//!
//! If that fails or runs out of time, the journal stays as it is, and the next start checks its replay
//! against the [stored sample](crate::machine::stored_sample).

use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::discard::discard;
use crate::storage::journal::write;
use crate::support::logging::log_line;
use devts::__private::{extend_stop, name_turn};
use devts::Cluster;
use devts::toolkit::unblock_disk;
use log::Level;
use std::time::Duration;

/// The time for a small state, after which the disk is taken to hang.
const MIN_TIME: Duration = Duration::from_secs(4);
/// A state gets one more second for each of these, as far as the deadline of the stop allows.
const BYTES_PER_SECOND: usize = 2 << 20;

impl Server {
    pub(super) async fn store_last_state(&mut self, cx: &mut Cx) {
        let Some(member) = self.phase.member_mut() else { return };
        let stored = &member.replica.map().machine;
        if !self.common.host.applies_in_turns() || stored.last() == member.initial_base {
            return;
        }
        let len = member.replica.map().stored_len() + member.replica.bytes_in_memory();
        let time = extend_stop(cx, MIN_TIME + Duration::from_secs((len / BYTES_PER_SECOND) as u64));
        name_turn(cx, "storing the state of the machine");
        let node = Cluster::clone(cx);
        let outcome = node.with_timeout(time, member.fold_and_checkpoint(&mut self.common, &node)).await;
        if let Err(why) = outcome.unwrap_or_else(|_| Err(format!("that takes longer than {time:.1?}"))) {
            let text = format!(
                "cannot store the state before stopping, so the next start replays its last commands: {why}"
            );
            log_line(cx, Level::Warn, text);
        }
    }
}

impl Member {
    async fn fold_and_checkpoint(&mut self, common: &mut Common, node: &Cluster) -> Result<(), String> {
        if self.persistence.is_full() {
            return Err("the disk is full".into());
        }
        let stored = self.replica.map().machine.clone();
        if stored.base().index < stored.last() {
            let state = common.machine.take_final_state();
            let (encoding, digest) = unblock_disk(node, move || state.encode()).await?;
            let save = self.sample_saver(stored.last(), common);
            unblock_disk(node, move || save(digest)).await?;
            let thread = common.machine.thread.clone();
            let base = unblock_disk(node, move || encoding.into_base(*stored, &thread)).await?;
            discard(node, self.replica.replace_base(base));
        }
        self.persistence.finish_write_in_turn(node).await.map_err(|error| error.to_string())?;
        let journal = self.persistence.journal().clone();
        let records = self.replica.begin_write();
        let state = self.replica.last_checkpoint();
        let store = move || match write(&journal, records, Some(state))? {
            Some((checkpoint, state)) => checkpoint.store_pieces(&state.to_blobs()),
            None => Err(std::io::ErrorKind::StorageFull.into()),
        };
        unblock_disk(node, store).await.map_err(|error| error.to_string())
    }
}
