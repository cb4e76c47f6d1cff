//! The nodes of a process that run but have not joined, so that a stop of the process reaches them too.

use crate::node_core::{Cause, Core};
use crate::sync::lock;
use std::sync::{Arc, Mutex, Weak};

/// A node whose join was cancelled stays listed, because it holds its port and its files until it has
/// stopped.
#[derive(Default)]
pub(crate) struct Unjoined(Mutex<State>);

#[derive(Default)]
struct State {
    nodes: Vec<Weak<Core>>,
    is_stopping: bool,
}

impl Unjoined {
    pub(super) fn add(&self, core: &Arc<Core>) {
        let mut state = lock(&self.0);
        state.nodes.retain(|node| node.strong_count() > 0);
        state.nodes.push(Arc::downgrade(core));
        if state.is_stopping {
            drop(state);
            core.stop(Cause::Requested);
        }
    }

    pub(crate) fn remove(&self, core: &Arc<Core>) {
        lock(&self.0).nodes.retain(|node| node.as_ptr() != Arc::as_ptr(core));
    }

    /// Stops the listed nodes and waits for them. Nodes that are added later stop at once.
    pub(crate) async fn stop(&self) {
        let nodes: Vec<Arc<Core>> = {
            let mut state = lock(&self.0);
            state.is_stopping = true;
            state.nodes.iter().filter_map(Weak::upgrade).collect()
        };
        nodes.iter().for_each(|node| node.stop(Cause::Requested));
        for node in nodes {
            node.wait_for_end().await;
        }
    }
}
