//! `Shared`: all state of the queues that belongs to one node and is not replicated.

use super::capacity::{Capacity, Content};
use super::report::QueueStats;
use devts::Cluster;
use devts::toolkit::extension;
use futures_channel::oneshot;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// It is attached to the node, because handles are created independently of each other, and the state machine
/// has no handle.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) is_upkeep_started: AtomicBool,
    /// The ids of the workers that run on this node.
    pub(super) workers: Mutex<BTreeSet<u64>>,
    /// Keyed by due time and worker id. A worker has at most one alarm, and dropping its sender wakes it.
    pub(super) alarms: Mutex<BTreeMap<(u64, u64), oneshot::Sender<()>>>,
    /// The capacities that were last used on this node, by queue.
    pub(super) capacities: Mutex<BTreeMap<(Content, String), Option<Capacity>>>,
    /// The statistics that this node has last published as gauges.
    pub(super) published: Mutex<Option<Vec<QueueStats>>>,
}

impl Shared {
    pub(super) fn of(node: &Cluster) -> Arc<Shared> {
        extension(node)
    }
}
