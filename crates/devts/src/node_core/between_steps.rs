//! The reads that wait for the end of one step of a restore.
//!
//! A read that finds the state in use normally runs as a closure. Closures wait for the last step, because
//! they may change the state, so these reads have a queue of their own.

use crate::sync::lock;
use std::fmt;
use std::sync::Mutex;

type Retry = Box<dyn FnOnce() + Send>;

/// Holds `None` unless the node is restoring in steps. Each waiting caller has one item, for one step.
#[derive(Default)]
pub(crate) struct BetweenSteps(Mutex<Option<Vec<Retry>>>);

impl BetweenSteps {
    /// Opens the queue until the guard is dropped.
    pub(crate) fn open(&self) -> OpenQueue<'_> {
        *lock(&self.0) = Some(Vec::new());
        OpenQueue(self)
    }

    pub(crate) fn is_open(&self) -> bool {
        lock(&self.0).is_some()
    }

    /// Runs `retry` after the current step, or at once if the last step has completed.
    pub(crate) fn push(&self, retry: Retry) {
        if let Some(queue) = lock(&self.0).as_mut() {
            return queue.push(retry);
        }
        retry();
    }
}

impl fmt::Debug for BetweenSteps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BetweenSteps")
    }
}

/// Closes the queue when it is dropped, even if dispatch is aborted, so that no read waits forever.
pub(crate) struct OpenQueue<'a>(&'a BetweenSteps);

impl OpenQueue<'_> {
    pub(crate) fn run(&self) {
        let queue = lock(&self.0.0).replace(Vec::new());
        queue.into_iter().flatten().for_each(|retry| retry());
    }
}

impl Drop for OpenQueue<'_> {
    fn drop(&mut self) {
        let queue = lock(&self.0.0).take();
        queue.into_iter().flatten().for_each(|retry| retry());
    }
}

#[cfg(test)]
mod tests {
    use super::BetweenSteps;
    use std::sync::mpsc::channel;

    #[test]
    fn reads_wait_for_the_end_of_a_step_or_of_the_restore() {
        let (sender, retried) = channel();
        let between_steps = BetweenSteps::default();
        let push = |number: u8| {
            let sender = sender.clone();
            between_steps.push(Box::new(move || sender.send(number).unwrap()));
        };
        let queue = between_steps.open();
        push(1);
        assert_eq!(retried.try_iter().count(), 0);
        queue.run();
        push(2);
        assert!(retried.try_iter().eq([1]));
        drop(queue);
        push(3);
        assert!(retried.try_iter().eq([2, 3]));
    }
}
