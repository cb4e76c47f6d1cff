//! [`Task`], the handle of a background task or timer.

use futures_util::future::AbortHandle;

/// A handle to a background task or timer of a node. Dropping the handle detaches the task.
#[derive(Clone, Debug)]
pub struct Task(AbortHandle);

impl Task {
    pub(crate) fn new(handle: AbortHandle) -> Task {
        Task(handle)
    }

    /// Cancels the task. Its future is dropped, and a closure that it has already queued on the node does not
    /// run.
    pub fn cancel(&self) {
        self.0.abort();
    }
}

/// Returns whether the task has been cancelled, even if its future has yet to be dropped.
pub fn is_cancelled(task: &Task) -> bool {
    task.0.is_aborted()
}
