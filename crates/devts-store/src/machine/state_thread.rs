//! The thread on which a store builds the copies of a large state.
//!
//! glibc keeps freed memory in the arena of the thread that allocated it. On a thread pool, each thread could
//! therefore retain a whole copy. On a single thread, each copy reuses the memory of the previous one.

use crate::storage::encoded::EncodedMachine;
use devts::rt::Work;
use std::sync::mpsc::{SendError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};

/// The encoded size from which a state is worth a thread.
const MIN_LEN: usize = 32 << 20;

/// A thread that starts on first use, and exits with the last clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateThread(Arc<OnceLock<SyncSender<Work>>>);

impl StateThread {
    /// Runs `work` on a state. The caller blocks meanwhile, so a simulation remains deterministic.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        encoded: EncodedMachine,
        work: impl FnOnce(EncodedMachine) -> T + Send + 'static,
    ) -> T {
        if encoded.state_len() + encoded.commands_len() < MIN_LEN {
            return work(encoded);
        }
        let (sender, result) = sync_channel(1);
        let job = Box::new(move || _ = sender.send(work(encoded)));
        if let Err(SendError(job)) = self.0.get_or_init(spawn).send(job) {
            job();
        }
        result.recv().expect("the work catches the panics of user code")
    }
}

/// Starts the thread. If that fails, the channel is closed, and callers do their own work.
fn spawn() -> SyncSender<Work> {
    let (sender, jobs) = sync_channel::<Work>(0);
    _ = std::thread::Builder::new()
        .name("devts-state".into())
        .spawn(move || jobs.iter().for_each(|job| job()));
    sender
}
