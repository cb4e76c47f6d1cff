//! Runs a synchronous handler on the runtime's blocking pool, and accounts for the threads that it occupies.
//!
//! A call cannot be interrupted. When its attempt times out or outlasts a stop, the call is *abandoned*: the
//! job goes back to the queue, and the call counts towards the worker's concurrency until it returns.

use crate::queue::machine::Queues;
use crate::queue::parent::Inherited;
use crate::queue::report::JobId;
use devts_store::__private::sync::lock;
use devts_store::StoreHandle;
use std::sync::{Arc, Mutex, MutexGuard};

/// The error of an attempt that gets no thread. It is a failure, so that the job backs off, shows in the
/// alerts and can become a dead letter.
const STILL_RUNNING: &str = "an earlier call for this job has not returned, and such calls occupy at least half \
                             of the worker's threads";

/// The calls of one worker that have not returned. A worker with an async handler has none.
#[derive(Default)]
pub(crate) struct Threads(Mutex<Calls>);

#[derive(Default)]
struct Calls {
    next_number: u64,
    open: Vec<Call>,
}

struct Call {
    number: u64,
    job: JobId,
    is_abandoned: bool,
}

impl Threads {
    fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.0)
    }

    /// Returns the job of each abandoned call.
    pub(super) fn abandoned(&self) -> Vec<JobId> {
        self.calls().open.iter().filter(|call| call.is_abandoned).map(|call| call.job).collect()
    }

    /// Calls `handler` on one of `limit` threads. The claim loop starts an attempt only if one of them is
    /// free. Dropping the future abandons the call.
    pub(crate) async fn call(
        self: Arc<Threads>,
        store: StoreHandle<Queues>,
        limit: usize,
        job: JobId,
        handler: Box<dyn FnOnce() -> devts::Result + Send>,
    ) -> devts::Result {
        let number = self.admit(job, limit).ok_or_else(|| devts::Error::msg(STILL_RUNNING))?;
        let thread = Occupied { threads: self.clone(), number };
        let _awaited = Awaited { threads: &self, number };
        let parent = Inherited::current();
        // A call that was abandoned while it waited for the pool has no reader for its result.
        let work = move || if thread.is_abandoned() { Ok(()) } else { parent.enter(handler) };
        store.node().with(move |_, cx| cx.unblock(work)).await?.await
    }

    /// Opens a call and returns its number.
    ///
    /// A retry may run beside an abandoned call of the same job, because that call may hang on a dead
    /// connection. But a job that hangs every time must not take all threads, so this ends at half of them.
    fn admit(&self, job: JobId, limit: usize) -> Option<u64> {
        let mut calls = self.calls();
        let abandoned = calls.open.iter().filter(|call| call.is_abandoned).count();
        let is_repeated = calls.open.iter().any(|call| call.job == job);
        if is_repeated && abandoned * 2 >= limit {
            return None;
        }
        calls.next_number += 1;
        let number = calls.next_number;
        calls.open.push(Call { number, job, is_abandoned: false });
        Some(number)
    }
}

/// Held by the thread. Dropping it closes the call, also in a panic.
struct Occupied {
    threads: Arc<Threads>,
    number: u64,
}

impl Occupied {
    fn is_abandoned(&self) -> bool {
        self.threads.calls().open.iter().any(|call| call.number == self.number && call.is_abandoned)
    }
}

impl Drop for Occupied {
    fn drop(&mut self) {
        self.threads.calls().open.retain(|call| call.number != self.number);
    }
}

/// Held by the attempt. Dropping it abandons the call, if that is still open.
struct Awaited<'a> {
    threads: &'a Threads,
    number: u64,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.threads.calls().open.iter_mut().find(|call| call.number == self.number) {
            call.is_abandoned = true;
        }
    }
}
