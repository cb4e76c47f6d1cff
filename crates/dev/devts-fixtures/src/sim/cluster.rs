//! Configures and starts the nodes of a simulated cluster, and gives them time to join.

use devts::sim::SimCluster;
use devts::{Config, Node, NodeHandle};
use std::ops::Range;
use std::time::Duration;

/// Returns the config for a LAN with an event history of this size, which a test can overflow quickly.
pub fn with_history(bytes: usize) -> Config {
    let mut config = Config::lan();
    config.engine.history = bytes;
    config
}

/// The steps that most scripts for a [`SimCluster`] have. Each fails the test if its node does not exist.
#[expect(async_fn_in_trait, reason = "no caller is generic over this trait")]
pub trait Operate<N> {
    /// Returns the handle of a node that must be running.
    fn handle(&self, node: usize) -> NodeHandle<N>;

    /// Starts the nodes at the same moment, and lets `time` pass.
    async fn start_together(&self, nodes: Range<usize>, time: Duration);

    /// Starts a node, and lets `time` pass.
    async fn start_and_wait(&self, node: usize, time: Duration) {
        self.start_together(node..node + 1, time).await;
    }

    /// Starts the nodes one after the other, and lets `gap` pass after each.
    async fn start_in_turn(&self, nodes: Range<usize>, gap: Duration) {
        for node in nodes {
            self.start_and_wait(node, gap).await;
        }
    }

    /// Starts a node, and returns its handle after `time`, by when it must have joined.
    async fn joined_after(&self, node: usize, time: Duration) -> NodeHandle<N> {
        self.start_and_wait(node, time).await;
        self.handle(node)
    }
}

impl<N: Node> Operate<N> for SimCluster<N> {
    #[track_caller]
    fn handle(&self, node: usize) -> NodeHandle<N> {
        self.node(node).expect("the node is running")
    }

    async fn start_together(&self, nodes: Range<usize>, time: Duration) {
        nodes.for_each(|node| self.start(node).expect("the machine exists"));
        self.world().sleep(time).await;
    }
}
