//! Wakes workers shortly before the due time of their next job.
//!
//! The time of the store can jump, so a worker cannot just sleep until then. One task reads that time every
//! second on behalf of all workers of its node.

use crate::queue::machine::Queues;
use crate::queue::machine::state::millis;
use crate::queue::shared::Shared;
use devts::Cluster;
use devts_store::__private::sync::lock;
use devts_store::StoreHandle;
use futures_channel::oneshot;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long before its due time an alarm rings. This exceeds the interval, so that the worker is awake in
/// time to wait for the exact moment.
pub(crate) const ALARM_LEAD: Duration = Duration::from_secs(2);

/// Removes an alarm when it is dropped.
struct Registration {
    shared: Arc<Shared>,
    key: (u64, u64),
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.shared.alarms).remove(&self.key);
    }
}

/// Waits until the time of the store is within [`ALARM_LEAD`] of `due`.
pub(crate) async fn alarm(node: &Cluster, worker: u64, due: u64) {
    let (sender, receiver) = oneshot::channel();
    let registration = Registration { shared: Shared::of(node), key: (due, worker) };
    lock(&registration.shared.alarms).insert(registration.key, sender);
    _ = receiver.await;
}

/// Runs until the future is dropped.
pub(super) async fn run(store: &StoreHandle<Queues>) {
    let shared = Shared::of(store.node());
    loop {
        store.node().sleep(INTERVAL).await;
        if lock(&shared.alarms).is_empty() {
            continue;
        }
        // This fails only if the node is stopping, which wakes the workers too.
        let Ok(time) = store.time().await else { continue };
        let mut senders = lock(&shared.alarms);
        *senders = senders.split_off(&(millis(time + ALARM_LEAD), 0));
    }
}
