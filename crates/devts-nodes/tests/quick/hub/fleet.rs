//! Hubs that a test starts and stops one by one, in virtual time.

use devts::sim::{Fault, Machine, MachineId, Shared, World};
use devts::{Node, NodeHandle, Result};
use devts_fixtures::try_with_world;
use devts_nodes::rate_limit::RateLimiter;
use devts_nodes::{Hub, HubHandle};
use futures_util::future::try_join_all;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

pub(super) const DAY: Duration = Duration::from_secs(86_400);

struct Instance {
    machine: Machine,
    hub: HubHandle,
}

pub(super) struct Fleet {
    pub(super) world: World,
    /// The hubs that receive traffic, oldest first.
    serving: Shared<Vec<Instance>>,
    machines: Shared<usize>,
}

pub(super) fn fleet(seed: u64, size: usize, test: impl AsyncFnOnce(&Fleet) -> Result) {
    try_with_world(seed, async |world| {
        let fleet = Fleet { world: world.clone(), serving: Shared::default(), machines: Shared::default() };
        for _ in 0..size {
            fleet.start().await?;
        }
        fleet.world.sleep(Duration::from_secs(1)).await;
        test(&fleet).await
    });
}

pub(super) fn codes(hub: &HubHandle) -> RateLimiter {
    hub.rate_limiter("sms", 5, DAY)
}

impl Fleet {
    pub(super) fn hub(&self, index: usize) -> HubHandle {
        self.serving.with(|serving| serving[index % serving.len()].hub.clone())
    }

    pub(super) fn hubs(&self) -> Vec<HubHandle> {
        self.serving.with(|serving| serving.iter().map(|instance| instance.hub.clone()).collect())
    }

    pub(super) fn seeds(&self) -> Vec<SocketAddr> {
        self.hubs().iter().map(|hub| hub.node().address()).collect()
    }

    pub(super) fn new_machine(&self) -> Machine {
        let number = self.machines.with(|count| std::mem::replace(count, *count + 1));
        self.world.machine(&format!("n{number}"))
    }

    /// Joins a node that receives no traffic.
    pub(super) async fn join<N: Node>(&self, node: N) -> Result<NodeHandle<N>> {
        Ok(devts::join(self.seeds(), node).runtime(self.new_machine()).await?)
    }

    pub(super) async fn start(&self) -> Result {
        self.start_with(self.seeds(), Hub::default()).await
    }

    pub(super) async fn start_with(&self, seeds: Vec<SocketAddr>, hub: Hub) -> Result {
        let machine = self.new_machine();
        let hub = devts::join(seeds, hub).runtime(machine.clone()).await?.into();
        self.serving.with(|serving| serving.push(Instance { machine, hub }));
        Ok(())
    }

    /// Stops a hub once its own checks have completed, as a server does.
    pub(super) async fn stop(&self, index: usize) -> Result {
        let instance = self.serving.with(|serving| serving.remove(index));
        self.world.sleep(Duration::from_secs(1)).await;
        Ok(instance.hub.node().stop().await?)
    }

    /// Takes a hub out of service with a fault such as [`Fault::kill`].
    pub(super) fn fail(&self, index: usize, fault: fn(MachineId) -> Fault) {
        let instance = self.serving.with(|serving| serving.remove(index));
        self.world.apply(&fault(instance.machine.id())).unwrap();
    }

    /// Sets the latency, in each direction, between a machine and `others`. Machines count from 0.
    pub(super) fn slow(&self, machine: usize, others: Range<usize>, latency: Duration) {
        let others: Vec<_> = others.map(MachineId).collect();
        self.world.apply(&Fault::slow(MachineId(machine), others, latency)).unwrap();
    }

    /// Checks each of `users` keys once, spread over all hubs, and returns how many checks were allowed.
    pub(super) async fn allowed(&self, users: usize) -> Result<usize> {
        let check = async |user: usize| codes(&self.hub(user)).check(user.to_string()).await;
        let decisions = try_join_all((0..users).map(check)).await?;
        Ok(decisions.into_iter().filter(|decision| decision.is_allowed()).count())
    }

    /// Checks the keys until all are denied, and returns how many checks were allowed.
    pub(super) async fn exhaust(&self, users: usize) -> Result<usize> {
        let mut total = 0;
        loop {
            match self.allowed(users).await? {
                0 => return Ok(total),
                allowed => total += allowed,
            }
        }
    }
}
