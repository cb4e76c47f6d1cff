//! Wakes workers shortly before the due time of their next job.
//!
//! The time of the store can jump, so a worker cannot just sleep until then. One task reads that time every
//! second on behalf of all workers of its node.

use crate::queue::machine::Queues;
use crate::queue::machine::state::millis;
use crate::store::StoreHandle;
use crate::sync::lock;
use devts::Cluster;
use devts::toolkit::extension;
use futures_channel::oneshot;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long before its due time an alarm rings. This exceeds the interval, so that the worker is awake in
/// time to wait for the exact moment.
pub(crate) const ALARM_LEAD: Duration = Duration::from_secs(2);

/// By due time and worker. A worker has at most one alarm, which rings when its sender is dropped.
type Senders = BTreeMap<(u64, u64), oneshot::Sender<()>>;

#[derive(Default)]
struct Alarms(Mutex<Senders>);

impl Alarms {
    fn senders(&self) -> MutexGuard<'_, Senders> {
        lock(&self.0)
    }
}

/// Removes an alarm when it is dropped.
struct Registration {
    alarms: Arc<Alarms>,
    key: (u64, u64),
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.alarms.senders().remove(&self.key);
    }
}

/// Waits until the time of the store is within [`ALARM_LEAD`] of `due`.
pub(crate) async fn alarm(node: &Cluster, worker: u64, due: u64) {
    let (sender, receiver) = oneshot::channel();
    let registration = Registration { alarms: extension(node), key: (due, worker) };
    registration.alarms.senders().insert(registration.key, sender);
    _ = receiver.await;
}

/// Runs until the future is dropped.
pub(super) async fn run(store: &StoreHandle<Queues>) {
    let alarms = extension::<Alarms>(store.node());
    loop {
        store.node().sleep(INTERVAL).await;
        if alarms.senders().is_empty() {
            continue;
        }
        // This fails only if the node is stopping, which wakes the workers too.
        let Ok(time) = store.time().await else { continue };
        let mut senders = alarms.senders();
        *senders = senders.split_off(&(millis(time + ALARM_LEAD), 0));
    }
}
