//! The ordinary callers. They make the same calls at the same times with and without the culprit.

use super::balancer::Balancer;
use super::exceptions::is_excluded;
use super::plan::{Culprit, Plan, SECONDS};
use super::service::Service;
use super::ways::{Operation, Way};
use devts::sim::host::Rng;
use devts_fixtures::load::{Call, Outcome};
use devts_fixtures::{SECOND, timeout};
use futures_util::{StreamExt, stream};
use std::time::Duration;

/// A longer workload spreads the calls of this time over its whole duration, so that it stays cheap.
const DENSE_FOR: Duration = Duration::from_secs(180);
/// When a caller gives up on an effect, or on an instance that has crashed.
const GIVES_UP_AFTER: Duration = Duration::from_secs(60);

/// The calls with one operation that the load balancer sends to one instance, as long as that serves.
pub(super) struct Party {
    /// `None` for calls [from outside](Way::is_from_outside).
    pub(super) origin: Option<usize>,
    pub(super) operation: Operation,
    /// When its calls start, whether or not the earlier ones have completed.
    starts: Vec<Duration>,
}

pub(super) struct RoutedCall {
    /// The instance that the load balancer has chosen.
    pub(super) via: Option<usize>,
    pub(super) call: Call,
}

/// Spreads the load evenly over the instances, as a load balancer does while all of them serve.
pub(super) fn parties(plan: &Plan) -> Vec<Party> {
    let mut rng = Rng::new(plan.world_seed);
    let duration = plan.duration();
    let thinning = duration.div_duration_f64(DENSE_FOR).max(1.0);
    let mut parties = Vec::new();
    for way in Way::ALL.iter().copied().filter(|way| !is_excluded(*way, plan.kind)) {
        for (origin, peer) in routes(plan, way) {
            let starts = match way {
                // By then, all readers of the culprit have paused.
                Way::BulkDownload => vec![SECONDS * SECOND * 3 / 4],
                _ => random_starts(rng.fork(), mean_gap(plan, way, origin).mul_f64(thinning), duration),
            };
            parties.push(Party { origin, operation: Operation { way, peer }, starts });
        }
    }
    parties
}

/// A run that lasts for minutes has a light workload.
fn is_light(plan: &Plan) -> bool {
    plan.duration() > SECONDS * SECOND
}

/// Returns the origin and the peer of each party that calls in this way.
fn routes(plan: &Plan, way: Way) -> Vec<(Option<usize>, Option<usize>)> {
    if way.is_from_outside() {
        return vec![(None, None)];
    }
    if let (Way::BulkDownload, Culprit::PausedReaders { from, .. }) = (way, plan.culprit) {
        return vec![(Some(plan.origin), Some(from))];
    }
    let instances = plan.instances();
    let peers = |origin: usize| match way {
        Way::Request if !is_light(plan) => Vec::from_iter((0..instances).map(Some)),
        Way::ByKey => vec![Some(plan.origin)],
        Way::Request | Way::Download | Way::BulkDownload => vec![Some((origin + 1) % instances)],
        Way::Subscribe | Way::Kv | Way::Topic | Way::Stream => {
            vec![(1..instances).map(|offset| (origin + offset) % instances).find(|peer| *peer != plan.origin)]
        }
        _ => vec![None],
    };
    (0..instances)
        .flat_map(|origin| peers(origin).into_iter().map(move |peer| (Some(origin), peer)))
        .collect()
}

/// Returns the mean time between the calls of a party.
fn mean_gap(plan: &Plan, way: Way, origin: Option<usize>) -> Duration {
    let instances = plan.instances() as u32;
    let machine_gap = gap(plan, plan.machine_cost(plan.slowest()), 50);
    let handler_gap = |percent| gap(plan, plan.handler_cost(plan.slowest()), percent) * instances;
    match way {
        // Commands keep their rate in a light workload, because they decide how far an engine falls behind.
        Way::Command => machine_gap * instances,
        // Each machine applies the commands of all instances, but runs only the reads of its own.
        Way::Read if !is_light(plan) => machine_gap,
        Way::Request if !is_light(plan) => handler_gap(80),
        Way::Event if !is_light(plan) => handler_gap(20),
        // A slow disk can delay the confirmations of other instances only while it writes an event of its
        // own.
        Way::Event if origin == Some(plan.origin) && plan.culprit.disturbs_disks() => SECOND / 2,
        Way::Event | Way::Login | Way::Job => 2 * SECOND,
        Way::RemoteBackup => 10 * SECOND,
        _ if way.is_from_outside() => SECOND,
        _ => 3 * SECOND,
    }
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
        let starts = stream::iter(self.starts.iter().take_while(|start| **start < until));
        starts
            .then(|start| service.sleep_until(*start))
            .map(|()| self.call(service, self.origin.map(|origin| balancer.route(origin, service))))
            .buffer_unordered(usize::MAX)
            .collect()
            .await
    }

    async fn call(&self, service: &Service, via: Option<usize>) -> RoutedCall {
        let started = service.now();
        let call = async {
            match via {
                Some(via) => service.call(via, self.operation, None).await,
                None => service.call_from_outside(self.operation.way).await,
            }
        };
        let outcome = timeout(&service.world, GIVES_UP_AFTER, call).await.unwrap_or(Outcome::Unknown);
        RoutedCall { via, call: Call { during: started..service.now(), outcome } }
    }
}
