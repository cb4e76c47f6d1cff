//! The ordinary callers. They make the same calls at the same times with and without the culprit.

use super::balancer::Balancer;
use super::plan::{Culprit, Operation, Plan, SECONDS};
use super::service::Service;
use super::shop::BLOCKS_PER_MIB;
use devts::sim::host::Rng;
use devts_fixtures::SECOND;
use devts_fixtures::load::Call;
use futures_util::{StreamExt, stream};
use std::time::Duration;

/// A download that is long enough for its time to measure the throughput of its channel.
pub(super) const BULK_BLOCKS: u32 = 8 * BLOCKS_PER_MIB;

/// A longer workload spreads the calls of this time over its whole duration, so that it stays cheap.
const DENSE_FOR: Duration = Duration::from_secs(180);

/// The calls with one operation that the load balancer sends to one instance, as long as that serves.
pub(super) struct Party {
    pub(super) origin: usize,
    pub(super) operation: Operation,
    /// When its calls start, whether or not the earlier ones have completed.
    starts: Vec<Duration>,
}

pub(super) struct RoutedCall {
    /// The instance that the load balancer has chosen.
    pub(super) via: usize,
    pub(super) call: Call,
}

/// Spreads the load evenly over the instances, as a load balancer does while all of them serve.
pub(super) fn parties(plan: &Plan) -> Vec<Party> {
    let mut rng = Rng::new(plan.world_seed);
    let duration = plan.duration();
    let thinning = duration.div_duration_f64(DENSE_FOR).max(1.0);
    let mut parties = Vec::new();
    for origin in 0..plan.instances() {
        let mix = if duration > SECONDS * SECOND { light_mix(plan, origin) } else { full_mix(plan, origin) };
        for (operation, mean_gap) in mix {
            let starts = random_starts(rng.fork(), mean_gap.mul_f64(thinning), duration);
            parties.push(Party { origin, operation, starts });
        }
    }
    if let Culprit::PausedReaders { from, .. } = plan.culprit {
        let operation = Operation::Download { from, blocks: BULK_BLOCKS };
        // By then, all readers of the culprit have paused.
        parties.push(Party { origin: plan.origin, operation, starts: vec![SECONDS * SECOND * 3 / 4] });
    }
    parties
}

/// Returns the operations of one instance, each with the mean time between its calls.
fn full_mix(plan: &Plan, origin: usize) -> Vec<(Operation, Duration)> {
    let instances = plan.instances();
    let handler_gap = |percent| gap(plan, plan.handler_cost(plan.slowest()), percent) * instances as u32;
    let mut mix = Vec::from_iter((0..instances).map(|to| (Operation::Request { to }, handler_gap(80))));
    mix.extend([
        (Operation::Event, handler_gap(20)),
        (Operation::Command, command_gap(plan)),
        // Each machine applies the commands of all instances, but runs only the reads of its own.
        (Operation::Read, gap(plan, plan.machine_cost(plan.slowest()), 50)),
        (Operation::Download { from: (origin + 1) % instances, blocks: 1 }, 2 * SECOND),
    ]);
    mix
}

/// Only the commands keep their rate, because they decide how far an engine falls behind.
fn light_mix(plan: &Plan, origin: usize) -> Vec<(Operation, Duration)> {
    let next = (origin + 1) % plan.instances();
    // A slow disk can delay the confirmations of other instances only while it writes an event of its own.
    let event_gap =
        if origin == plan.origin && plan.culprit.disturbs_disks() { SECOND / 2 } else { 2 * SECOND };
    vec![
        (Operation::Request { to: next }, 3 * SECOND),
        (Operation::ByKey { owner: plan.origin }, 3 * SECOND),
        (Operation::Event, event_gap),
        (Operation::Command, command_gap(plan)),
        (Operation::Read, 3 * SECOND),
    ]
}

fn command_gap(plan: &Plan) -> Duration {
    gap(plan, plan.machine_cost(plan.slowest()), 50) * plan.instances() as u32
}

/// Returns the mean time between calls with this cost that make up this percentage of the ordinary load.
fn gap(plan: &Plan, cost: Duration, percent: u32) -> Duration {
    cost * 100 * 100 / (plan.load_percent * percent)
}

fn random_starts(mut rng: Rng, mean_gap: Duration, until: Duration) -> Vec<Duration> {
    let mut next = |time: Duration| time + mean_gap * rng.below(2000) as u32 / 1000;
    let times = std::iter::successors(Some(next(Duration::ZERO)), |time| Some(next(*time)));
    times.take_while(|time| *time < until).collect()
}

impl Party {
    /// Makes the calls that start before `until`.
    pub(super) async fn run(
        &self,
        service: &Service,
        balancer: &Balancer,
        until: Duration,
    ) -> Vec<RoutedCall> {
        let call = async |()| {
            let started = service.now();
            let via = balancer.route(self.origin, service);
            let outcome = service.call(via, self.operation, None).await;
            RoutedCall { via, call: Call { during: started..service.now(), outcome } }
        };
        let starts = stream::iter(self.starts.iter().take_while(|start| **start < until));
        starts
            .then(|start| service.sleep_until(*start))
            .map(call)
            .buffer_unordered(usize::MAX)
            .collect()
            .await
    }
}
