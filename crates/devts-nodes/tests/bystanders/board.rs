//! Lets a caller wait for an effect that appears elsewhere, such as the completion of its job.

use devts::sim::Shared;
use futures_channel::oneshot;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// A subscriber or a watcher of this instance has received the message with this number.
    Received {
        instance: usize,
        number: u64,
    },
    /// The process without a replica has seen the key with this number.
    Watched(u64),
    JobCompleted(u64),
    RunCompleted,
    LeaseStep,
}

#[derive(Clone, Default)]
pub(super) struct Board(Shared<BTreeMap<Effect, Vec<oneshot::Sender<()>>>>);

impl Board {
    /// Returns a future that completes when the effect is next posted after this call.
    pub(super) fn expect(&self, effect: Effect) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.0.with(|waiters| waiters.entry(effect).or_default().push(sender));
        receiver
    }

    pub(super) fn post(&self, effect: Effect) {
        for waiter in self.0.with(|waiters| waiters.remove(&effect)).unwrap_or_default() {
            _ = waiter.send(());
        }
    }
}
