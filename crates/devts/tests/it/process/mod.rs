//! `Process`: several nodes that share a port, their settings and their shutdown.

mod data_directory;
mod environment;
mod faults;
mod in_code;
mod mistakes;
mod shared_port;
mod shutdown;
mod simulator;

use crate::common::{ArcRuntime, Ledger, until};
use devts::{Builder, Cluster, Node, NodeHandle, Process};

struct Cache;

#[devts::node("cache")]
impl Node for Cache {}

struct Chat;

#[devts::node("chat")]
impl Node for Chat {}

/// A process with three nodes of different kinds.
struct Instance {
    process: Process,
    cache: NodeHandle<Cache>,
    chat: NodeHandle<Chat>,
    ledger: NodeHandle<Ledger>,
}

impl Instance {
    /// Starts the nodes. `configure` sets the options of the first one.
    async fn start(process: Process, configure: impl FnOnce(Builder<Cache>) -> Builder<Cache>) -> Instance {
        let cache = configure(process.join(Cache)).await.unwrap();
        let chat = process.join(Chat).await.unwrap();
        let ledger = process.join(Ledger::default()).await.unwrap();
        Instance { process, cache, chat, ledger }
    }

    fn nodes(&self) -> [&Cluster; 3] {
        [&self.cache, &self.chat, &self.ledger]
    }
}

/// Waits until each of the nodes has a direct link to all the others.
async fn until_fully_linked(runtime: &ArcRuntime, nodes: &[&Cluster]) {
    for node in nodes {
        until(runtime, async || {
            let peers = node.stats().await.unwrap().peers;
            let direct = peers.iter().filter(|peer| peer.is_member && peer.way == devts::stats::Way::Stream);
            direct.count() == nodes.len() - 1 && node.view().len() == nodes.len()
        })
        .await;
    }
}
