//! The task that looks after all queues on every instance, whether or not the instance runs workers.
//!
//! It polls the local replica, and contacts the leader only when that replica suggests a problem. Its
//! commands are conditional, so it does not matter how many instances send the same one.

mod alarms;
mod claim_expiry;
mod unattended;

pub(super) use alarms::{ALARM_LEAD, alarm};
pub(super) use claim_expiry::LocalWorker;

use super::logging;
use super::machine::Queues;
use super::shared::Shared;
use devts::Cluster;
use devts_store::__private::attempt::first;
use devts_store::__private::urgent;
use devts_store::StoreHandle;
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;

/// Starts the task, unless this node already runs it. The task is aborted when the node stops.
pub(super) fn start(store: &StoreHandle<Queues>) {
    let node = store.node();
    if Shared::of(node).is_upkeep_started.swap(true, Relaxed) {
        return;
    }
    let store = urgent(store);
    let task = async move {
        first(claim_expiry::run(&store), first(alarms::run(&store), unattended::run(&store))).await;
    };
    // The task outlives the request that happened to create the first handle.
    devts::traces::untraced(|| node.spawn(task));
}

/// Logs a warning about a queue, throttled separately for each `topic`.
fn warn(node: &Cluster, queue: &str, topic: &str, text: impl Display) {
    logging::warn(node, module_path!(), queue, topic, text);
}
