//! Stateless nodes that keep a simulated cluster alive while its persistent nodes are down.

use devts::sim::World;
use devts::{Config, Node, NodeHandle};

pub(crate) struct Worker;

#[devts::node("worker")]
impl Node for Worker {}

/// Starts a stateless node of another kind at `worker:4000`.
pub(crate) async fn worker(world: &World) -> NodeHandle<Worker> {
    worker_with(world, Config::lan()).await
}

pub(crate) async fn worker_with(world: &World, config: Config) -> NodeHandle<Worker> {
    let machine = world.machine("worker");
    let address = format!("{}:4000", machine.ip());
    devts::join((), Worker).config(config).runtime(machine).bind(address).await.unwrap()
}

/// Starts a second worker that joins through `worker`, and therefore has no earlier events in its history.
pub(crate) async fn later_worker(world: &World, worker: &NodeHandle<Worker>) -> NodeHandle<Worker> {
    next_worker(world, "later", worker).await
}

/// Like `later_worker`, on a machine with the given name.
pub(crate) async fn next_worker(
    world: &World,
    name: &str,
    worker: &NodeHandle<Worker>,
) -> NodeHandle<Worker> {
    let machine = world.machine(name);
    let address = format!("{}:4000", machine.ip());
    devts::join(worker.address(), Worker).must_join().runtime(machine).bind(address).await.unwrap()
}
