//! Tests of `Hub`, with one module for each of its parts, and the helpers that they share.

mod fleet;
mod hand_over;
mod isolation;
mod layer;
mod load;
mod node;
mod peers;
mod permits;
mod presence;
mod rate_limits;
mod topics;

use devts::membership::Life;
use devts::sim::{Fault, MachineId, Run, Sim, SimCluster, World};
use devts::{Cluster, Result};
use devts_fixtures::{MILLISECOND, MINUTE, SECOND, drain, gauge};
use devts_nodes::{Hub, HubHandle};
use std::time::Duration;

/// Three hubs in virtual time.
struct Scenario {
    cluster: SimCluster<Hub>,
}

fn scenario(test: impl AsyncFnOnce(Scenario) -> Result) {
    scenario_with(Hub::default, test);
}

fn scenario_with(hub: fn() -> Hub, test: impl AsyncFnOnce(Scenario) -> Result) {
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, move |place| devts::join(place.seeds(), hub()));
    let ran = world.block_on(async {
        cluster.form(MINUTE).await.unwrap();
        world.sleep(SECOND).await;
        test(Scenario { cluster: cluster.clone() }).await
    });
    ran.unwrap().unwrap();
    assert!(cluster.broken().is_none(), "{:?}", cluster.broken());
}

impl Scenario {
    fn hub(&self, node: usize) -> HubHandle {
        self.cluster.node(node).expect("the node is running").into()
    }

    async fn sleep(&self, time: Duration) {
        self.cluster.world().sleep(time).await;
    }

    fn apply(&self, fault: Fault) {
        self.cluster.apply(&fault).unwrap();
    }

    /// Partitions a node from the others, and waits until both sides have noticed.
    async fn isolate(&self, node: usize) {
        self.apply(Fault::isolate(MachineId(node), 3));
        self.sleep(10 * SECOND).await;
    }

    /// Clears all faults, and waits until the views agree and a heartbeat has passed.
    async fn heal(&self) {
        self.cluster.heal();
        self.cluster.settled(2 * MINUTE).await.unwrap();
        self.sleep(2 * SECOND).await;
    }

    /// Stops a node gracefully, and returns its successor as soon as that has joined.
    async fn restart(&self, node: usize) -> Result<HubHandle> {
        self.hub(node).node().stop().await?;
        self.sleep(100 * MILLISECOND).await;
        self.cluster.start(node)?;
        while self.cluster.node(node).is_none() {
            self.sleep(MILLISECOND).await;
        }
        Ok(self.hub(node))
    }

    async fn gauge(&self, node: usize, name: &str) -> u64 {
        self.sleep(SECOND).await;
        gauge(self.hub(node).node(), name).await.expect("the gauge is set")
    }
}

/// Sets up three hubs under all kinds of random faults, with a rolling restart on top.
fn random_faults(sim: &mut Sim<Hub>) -> Run<Hub> {
    let run = sim.nodes(3, |_| Hub::default());
    sim.faults(devts::sim::Faults::all().every(5 * SECOND));
    sim.lasting(40 * SECOND);
    sim.workload(async |run: Run<Hub>| {
        for node in 0..3 {
            run.sleep(SECOND * (1 + run.below(10) as u32)).await;
            if let Some(hub) = run.node(node) {
                _ = hub.stop().await;
                run.sleep(100 * MILLISECOND).await;
                run.start(node);
            }
        }
        Ok(())
    });
    run
}

fn life(hub: &Cluster) -> Option<Life> {
    hub.view().member(hub.id()).map(|member| member.life())
}

fn running_lives(run: &Run<Hub>) -> Vec<Life> {
    run.running().iter().filter_map(|hub| life(hub)).collect()
}
