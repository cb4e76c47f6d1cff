//! The ordinary callers. They make the same calls at the same times with and without the culprit.

use super::instance::Service;
use super::plan::{Culprit, Operation, Plan, SECONDS};
use super::shop::BLOCKS_PER_MIB;
use crate::hosts::SECOND;
use crate::load::{Call, Calls};
use devts::sim::host::Rng;
use futures_util::future::join_all;
use std::time::Duration;

/// A download that is long enough for its time to measure the throughput of its channel.
pub(super) const BULK_BLOCKS: u32 = 8 * BLOCKS_PER_MIB;

/// The calls of one instance with one operation.
pub(super) struct Party {
    pub(super) origin: usize,
    pub(super) operation: Operation,
    /// When its calls start, whether or not the earlier ones have completed.
    starts: Vec<Duration>,
}

/// Spreads the load evenly over the instances, as a load balancer does while all of them serve.
pub(super) fn parties(plan: &Plan) -> Vec<Party> {
    let mut rng = Rng::new(plan.world_seed);
    let instances = plan.instances();
    let slowest = plan.by_speed()[instances - 1];
    // The mean time between calls that make up this percentage of the ordinary load.
    let gap = |cost: Duration, percent: u32| cost * 100 * 100 / (plan.load_percent * percent);
    let handler_gap = |percent| gap(plan.handler_cost(slowest), percent) * instances as u32;
    let machine_gap = |percent| gap(plan.machine_cost(slowest), percent);
    let mut parties = Vec::new();
    for origin in 0..instances {
        let mut add = |operation, mean_gap| {
            parties.push(Party { origin, operation, starts: random_starts(rng.fork(), mean_gap) });
        };
        (0..instances).for_each(|to| add(Operation::Request { to }, handler_gap(80)));
        add(Operation::Event, handler_gap(20));
        // Each machine applies the commands of all instances, but runs only the reads of its own.
        add(Operation::Command, machine_gap(50) * instances as u32);
        add(Operation::Read, machine_gap(50));
        add(Operation::Download { from: (origin + 1) % instances, blocks: 1 }, 2 * SECOND);
    }
    if let Culprit::PausedReaders { from, .. } = plan.culprit {
        let operation = Operation::Download { from, blocks: BULK_BLOCKS };
        // By then, all readers of the culprit have paused.
        parties.push(Party { origin: plan.origin, operation, starts: vec![SECONDS * SECOND * 3 / 4] });
    }
    parties
}

fn random_starts(mut rng: Rng, mean_gap: Duration) -> Vec<Duration> {
    let mut next = |time: Duration| time + mean_gap * rng.below(2000) as u32 / 1000;
    let times = std::iter::successors(Some(next(Duration::ZERO)), |time| Some(next(*time)));
    times.take_while(|time| *time < SECONDS * SECOND).collect()
}

impl Party {
    /// Makes the calls, and returns them in the order of their starts.
    pub(super) async fn run(&self, service: &Service) -> Calls {
        let world = &service.world;
        let epoch = world.now();
        let call = async |start: &Duration| {
            world.sleep(*start).await;
            let started = world.now() - epoch;
            let outcome = service.call(self.origin, self.operation, None).await;
            Call { during: started..world.now() - epoch, outcome }
        };
        Calls(join_all(self.starts.iter().map(call)).await)
    }
}
