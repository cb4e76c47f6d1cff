//! Simulated instances that have only a store with queues.

use devts::Result;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::store::hosts::start_among;
use devts_fixtures::{SECOND, logs, try_with_world};
use devts_nodes::queue::{Queue, Queues, QueuesHandle};
use futures_util::future::try_join_all;
use std::time::Duration;

pub(crate) struct Hosts {
    pub(crate) world: World,
    pub(crate) machines: Vec<Machine>,
    pub(crate) queues: Vec<QueuesHandle>,
}

/// Runs a test in virtual time. Up to three of the instances vote, and the others join after them.
pub(crate) fn with_instances(count: usize, test: impl AsyncFnOnce(&Hosts) -> Result) {
    logs::capture();
    try_with_world(1, async |world| {
        let machines: Vec<Machine> = (1..=count).map(|number| world.machine(&format!("n{number}"))).collect();
        let voters = count.min(3);
        let mut queues = try_join_all(machines[..voters].iter().map(|host| start(host, voters))).await?;
        queues[0].stats().await?;
        for host in &machines[voters..] {
            queues.push(start(host, voters).await?);
        }
        test(&Hosts { world: world.clone(), machines: machines.clone(), queues }).await
    });
}

async fn start(host: &Machine, voters: usize) -> Result<QueuesHandle> {
    let seeds = (voters > 1).then_some("n1:4000,n2:4000,n3:4000");
    Ok(start_among::<Queues>(host, seeds, voters).await?.into())
}

impl Hosts {
    pub(crate) fn jobs(&self, instance: usize) -> Queue<u64> {
        self.queues[instance].queue("jobs")
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.world.sleep(duration).await;
    }

    pub(crate) fn apply(&self, fault: &Fault) {
        self.world.apply(fault).unwrap();
    }

    pub(crate) fn move_wall_clocks(&self, by_ms: i64) {
        self.machines.iter().for_each(|host| self.apply(&Fault::WallJump { node: host.id(), by_ms }));
    }

    /// Lets `duration` pass on the wall clocks, and gives the workers time to notice.
    pub(crate) async fn skip(&self, duration: Duration) {
        self.move_wall_clocks(duration.as_millis() as i64);
        self.sleep(SECOND * 11 / 10).await;
    }
}
