//! Tests of `devts::parts`, and the simulated cluster that they share.

mod broadcast;
mod owned;
mod registration;

use devts::errors::JoinError;
use devts::parts::{Broadcast, EntryGuard, Owned};
use devts::sim::{Fault, MachineId, Place, SimCluster};
use devts::{Builder, Node, NodeHandle, Result};
use devts_fixtures::{MILLISECOND, MINUTE, SECOND, drain, try_with_world};
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Default)]
struct Board {
    cursors: Owned<u32>,
    selections: Owned<u32>,
    chat: Broadcast<u32>,
    alerts: Broadcast<u32>,
}

#[devts::node(
    "board",
    parts(
        cursors = "board.cursors",
        selections = "board.selections",
        chat = "board.chat",
        alerts = "board.alerts"
    )
)]
impl Node for Board {}

struct Scenario<N: Node>(SimCluster<N>);

fn scenario<N: Node + Default>(nodes: usize, test: impl AsyncFnOnce(Scenario<N>) -> Result) {
    scenario_with(nodes, |place| devts::join(place.seeds(), N::default()), test);
}

fn scenario_with<N: Node>(
    nodes: usize,
    join: fn(&Place) -> Builder<N>,
    test: impl AsyncFnOnce(Scenario<N>) -> Result,
) {
    try_with_world(1, async |world| {
        let cluster = SimCluster::new(world, nodes, join);
        cluster.form(MINUTE).await.unwrap();
        world.sleep(SECOND).await;
        test(Scenario(cluster.clone())).await
    });
}

impl<N: Node> Scenario<N> {
    fn node(&self, node: usize) -> NodeHandle<N> {
        self.0.node(node).expect("the node is running")
    }

    async fn with<R: Send + 'static>(
        &self,
        node: usize,
        turn: impl FnOnce(&mut N) -> R + Send + 'static,
    ) -> R {
        self.node(node).with(|node, _| turn(node)).await.unwrap()
    }

    async fn sleep(&self, time: Duration) {
        self.0.world().sleep(time).await;
    }

    /// Partitions a node from the others, and waits until both sides have declared each other failed.
    async fn isolate(&self, node: usize) {
        self.0.apply(&Fault::isolate(MachineId(node), self.0.len())).unwrap();
        self.sleep(10 * SECOND).await;
    }

    /// Clears all faults, and waits until the views agree and a heartbeat has passed.
    async fn heal(&self) {
        self.0.heal();
        self.0.settled(2 * MINUTE).await.unwrap();
        self.sleep(2 * SECOND).await;
    }

    /// Joins a further node, of any type, on a new machine.
    async fn join_beside<M: Node>(
        &self,
        node: usize,
        join: impl FnOnce(SocketAddr) -> Builder<M>,
    ) -> std::result::Result<NodeHandle<M>, JoinError> {
        let machine = self.0.world().machine(&format!("extra-{}", self.0.world().now().as_nanos()));
        let address = format!("{}:4000", machine.ip());
        join(self.node(node).address()).runtime(machine).bind(address).must_join().await
    }

    /// Starts a node, and waits until it has joined.
    async fn start(&self, node: usize) {
        self.sleep(100 * MILLISECOND).await;
        self.0.start(node).unwrap();
        while self.0.node(node).is_none() {
            self.sleep(MILLISECOND).await;
        }
    }
}

impl Scenario<Board> {
    async fn insert(&self, node: usize, key: impl ToString, value: u32) -> EntryGuard<u32> {
        let key = key.to_string();
        self.with(node, move |board| board.cursors.insert("room", &key, &value)).await.unwrap()
    }

    /// Describes the cursors that a node lists, as in `ada=1 bob=2`.
    async fn cursors(&self, node: usize) -> String {
        let roster = self.with(node, |board| board.cursors.list("room")).await.unwrap();
        let entries = roster.iter().flat_map(|(key, entries)| entries.iter().map(move |entry| (key, entry)));
        entries
            .map(|(key, entry)| format!("{key}={}", entry.value.clone().unwrap()))
            .collect::<Vec<_>>()
            .join(" ")
    }

    async fn publish(&self, node: usize, message: u32) {
        self.with(node, move |board| board.chat.publish("room", &message)).await.unwrap();
    }
}
