//! What a random seed decides before the simulation starts: the cluster, its ordinary load and the culprit.

use super::draws::{between, millis, seconds};
use super::hardware::MACHINE_COST;
use super::kinds::Kind;
use super::trouble::{Ailment, Trouble};
use super::ways::{Operation, Way};
use devts::sim::host::Rng;
use devts_fixtures::SECOND;
use std::fmt;
use std::time::Duration;

/// For how long the workload and the culprit start calls, unless the culprit needs longer.
pub(super) const SECONDS: u32 = 20;
pub(super) const BATCH_SECONDS: u32 = 60;
/// The first instances found the stores, and so are their voters.
pub(super) const FOUNDERS: usize = 3;

/// The time of a request or an event in the handler of the fastest possible host.
const HANDLER_COST: Duration = Duration::from_millis(15);

impl Kind {
    /// Returns the engine, if only one suits this kind.
    fn engine(self) -> Option<Engine> {
        match self {
            // Only the reads of a machine in memory cost the store any time.
            Kind::ReadFlood => Some(Engine::Memory),
            // A machine in memory that stands still stops the heartbeats of its simulated core too.
            Kind::HungEngine | Kind::PeriodicStalls | Kind::LongStall | Kind::SlowCommand => {
                Some(Engine::Disk)
            }
            _ => None,
        }
    }
}

/// What one instance does in addition to its ordinary load, or what happens to it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Culprit {
    /// Calls with the default timeout, at about twice the capacity.
    Flood {
        operation: Operation,
        per_second: u32,
    },
    /// A fixed number of concurrent calls with a long timeout.
    Import {
        operation: Operation,
        at_once: u32,
    },
    /// Requests whose replies are deferred, and whose callers leave long before the timeout.
    DroppedPolls {
        to: usize,
        per_second: u32,
        dropped_after: Duration,
        timeout: Duration,
    },
    /// Calls of the store whose callers leave within milliseconds.
    DroppedStoreCalls {
        per_second: u32,
    },
    /// Writes to three nodes that wait for two. The third one cannot keep up, because each takes it `cost`.
    QuorumWrites {
        slower: usize,
        cost: Duration,
        per_second: u32,
        timeout: Duration,
    },
    /// Channels that are read at full speed, and then no more.
    PausedReaders {
        from: usize,
        readers: u32,
    },
    /// Tasks that wait for changes of the store.
    IdleWaiters {
        tasks: u32,
    },
    /// An import of so few commands at a time that the users of its own instance must not suffer either.
    Batch {
        at_once: u32,
    },
    Trouble {
        trouble: Trouble,
        begins: Duration,
    },
}

impl Culprit {
    /// Returns the operation of which the culprit starts more than the service can do.
    pub(super) fn excess(self) -> Option<Operation> {
        match self {
            Culprit::Flood { operation, .. } | Culprit::Import { operation, .. } => Some(operation),
            Culprit::Batch { .. } => Some(Operation::of(Way::Command)),
            _ => None,
        }
    }

    pub(super) fn disturbs_disks(self) -> bool {
        match self {
            Culprit::Trouble { trouble: Trouble::Ailing { ailment, .. }, .. } => ailment.is_of_disk(),
            Culprit::Trouble { trouble: Trouble::Noise, .. } => true,
            _ => false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Engine {
    Memory,
    Disk,
}

#[derive(Debug)]
pub(super) struct Plan {
    /// The random seed as the test names it.
    seed: u64,
    /// The seed of the simulator and of the parties, which differs for each kind of culprit.
    pub(super) world_seed: u64,
    pub(super) engine: Engine,
    /// For each instance, the time that its work takes, as a percentage of that on the fastest possible host.
    pub(super) time_percents: Vec<u32>,
    /// The ordinary load, as a percentage of what the slowest host can do.
    pub(super) load_percent: u32,
    /// Whether each instance has applied a command of its own before, and can thus know what one costs.
    pub(super) is_warm: bool,
    /// The index of the culprit's instance.
    pub(super) origin: usize,
    /// The index of the instance that leads all stores at first. It is the culprit's in half of the seeds.
    pub(super) leader: usize,
    pub(super) kind: Kind,
    pub(super) culprit: Culprit,
}

/// Returns the rate per second of calls with this cost that makes up this percentage of the capacity.
fn rate(cost: Duration, percent: u32) -> u32 {
    10 * percent / cost.as_millis() as u32
}

fn draw_trouble(kind: Kind, rng: &mut Rng) -> Trouble {
    match kind {
        Kind::SlowDisk => Trouble::draw_ailing(Ailment::draw_slow_disk(rng), rng),
        Kind::HungDisk => Trouble::draw_ailing(Ailment::HungDisk, rng),
        Kind::SlowEngine => Trouble::draw_ailing(Ailment::SlowEngine { factor: between(rng, 2..=10) }, rng),
        Kind::HungEngine => Trouble::draw_ailing(Ailment::HungEngine, rng),
        Kind::HungHandler => Trouble::draw_ailing(Ailment::HungHandler, rng),
        Kind::FailingCode => Trouble::draw_ailing(Ailment::FailingCode { after: Duration::ZERO }, rng),
        Kind::SlowlyFailingCode => {
            Trouble::draw_ailing(Ailment::FailingCode { after: seconds(rng, 1..=30) }, rng)
        }
        Kind::SlowLink => Trouble::draw_ailing(Ailment::SlowLink { latency: millis(rng, 20..=200) }, rng),
        Kind::LossyLink => {
            Trouble::draw_ailing(Ailment::LossyLink { percent: between(rng, 1..=15) as u8 }, rng)
        }
        Kind::LittleCpu => Trouble::draw_ailing(Ailment::LittleCpu { delay: millis(rng, 10..=100) }, rng),
        Kind::Freeze => Trouble::draw_freeze(rng),
        Kind::CrashLoop => Trouble::draw_ailing(Ailment::CrashLoop, rng),
        Kind::PeriodicStalls => Trouble::draw_periodic_stalls(rng),
        Kind::LongStall => Trouble::draw_long_stall(rng),
        Kind::SlowCommand => Trouble::draw_slow_command(rng),
        Kind::SlowRestart => Trouble::draw_restart(rng),
        Kind::Noise => Trouble::Noise,
        _ => unreachable!("the culprit of {kind:?} is a caller"),
    }
}

impl Plan {
    pub(super) fn draw(kind: Kind, seed: u64) -> Plan {
        let rng = &mut Rng::new(seed ^ ((kind as u64) << 56)).fork();
        // Small clusters are drawn more often, because they are much cheaper to simulate.
        let instances = [3, 3, 3, 4, 4, 5][rng.below(6) as usize];
        let engine = if rng.percent(50) { Engine::Memory } else { Engine::Disk };
        let leader = rng.below(FOUNDERS as u64);
        let other = (leader + 1 + rng.below(instances - 1)) % instances;
        let mut plan = Plan {
            seed,
            world_seed: rng.next_u64(),
            engine: kind.engine().unwrap_or(engine),
            time_percents: (0..instances).map(|_| 10 * between(rng, 10..=20)).collect(),
            load_percent: between(rng, 10..=50),
            origin: if seed.is_multiple_of(2) { leader } else { other } as usize,
            leader: leader as usize,
            kind,
            is_warm: rng.percent(75),
            culprit: Culprit::IdleWaiters { tasks: 0 },
        };
        plan.culprit = plan.draw_culprit(kind, rng);
        plan
    }

    fn draw_culprit(&self, kind: Kind, rng: &mut Rng) -> Culprit {
        let instances = self.instances() as u64;
        let peer = (self.origin + 1 + rng.below(instances - 1) as usize) % self.instances();
        let request = Operation::to(if rng.percent(80) { peer } else { self.origin }, Way::Request);
        let flood_percent = between(rng, 150..=250);
        let flood =
            |operation| Culprit::Flood { operation, per_second: rate(self.cost(operation), flood_percent) };
        let at_once = between(rng, 100..=600);
        match kind {
            Kind::RequestFlood => flood(request),
            Kind::CommandFlood => flood(Operation::of(Way::Command)),
            Kind::ReadFlood => flood(Operation::of(Way::Read)),
            Kind::RequestImport => Culprit::Import { operation: request, at_once },
            Kind::CommandImport => Culprit::Import { operation: Operation::of(Way::Command), at_once },
            Kind::DroppedPolls => Culprit::DroppedPolls {
                to: peer,
                per_second: between(rng, 20..=40),
                dropped_after: millis(rng, 1..=2000),
                timeout: millis(rng, 30_000..=120_000),
            },
            Kind::DroppedStoreCalls => Culprit::DroppedStoreCalls { per_second: between(rng, 20..=60) },
            Kind::QuorumWrites => {
                // Cheap writes use up the slots of the slower node, and costly ones the time of later calls.
                let cost = Duration::from_millis(if rng.percent(50) { 10 } else { 40 });
                let timeout = Duration::from_millis(if rng.percent(50) { 5000 } else { 60_000 });
                Culprit::QuorumWrites { slower: peer, cost, per_second: rate(cost, 125), timeout }
            }
            Kind::PausedReaders => Culprit::PausedReaders { from: peer, readers: between(rng, 14..=18) },
            Kind::IdleWaiters => Culprit::IdleWaiters { tasks: between(rng, 300..=600) },
            Kind::NightlyBatch => {
                // The manual advises less than a second of work in progress.
                let advised = rate(self.machine_cost(self.slowest()), 100);
                Culprit::Batch { at_once: between(rng, 4..=32).min(advised) }
            }
            _ => Culprit::Trouble { trouble: draw_trouble(kind, rng), begins: seconds(rng, 2..=12) },
        }
    }

    pub(super) fn instances(&self) -> usize {
        self.time_percents.len()
    }

    pub(super) fn ailment(&self) -> Option<Ailment> {
        match self.culprit {
            Culprit::Trouble { trouble: Trouble::Ailing { ailment, .. }, .. } => Some(ailment),
            _ => None,
        }
    }

    /// Returns for how long the workload starts calls.
    pub(super) fn duration(&self) -> Duration {
        match self.culprit {
            Culprit::Trouble { trouble, begins } => begins + trouble.span(),
            Culprit::Batch { .. } => BATCH_SECONDS * SECOND,
            _ => SECONDS * SECOND,
        }
    }

    pub(super) fn handler_cost(&self, instance: usize) -> Duration {
        HANDLER_COST * self.time_percents[instance] / 100
    }

    pub(super) fn machine_cost(&self, instance: usize) -> Duration {
        MACHINE_COST * self.time_percents[instance] / 100
    }

    /// Returns the indices of the instances, from the fastest to the slowest.
    pub(super) fn by_speed(&self) -> Vec<usize> {
        let mut indices = Vec::from_iter(0..self.instances());
        indices.sort_by_key(|index| self.time_percents[*index]);
        indices
    }

    pub(super) fn slowest(&self) -> usize {
        self.by_speed()[self.instances() - 1]
    }

    /// Commands with the default timeout wait only for most replicas, so a flood leaves slower ones behind.
    pub(super) fn is_outpaced(&self, instance: usize) -> bool {
        matches!(self.culprit, Culprit::Flood { operation, .. } if operation.way == Way::Command)
            && self.machine_cost(instance) > self.machine_cost(self.origin)
    }

    /// Returns the time per call at the bottleneck of an operation that the culprit floods with.
    pub(super) fn cost(&self, operation: Operation) -> Duration {
        let own_cost = self.machine_cost(self.origin);
        match (operation.way, operation.peer) {
            (Way::Request, Some(to)) => self.handler_cost(to),
            // A command needs the machine of its caller, and most machines must keep up.
            (Way::Command, _) => own_cost.max(self.machine_cost(self.by_speed()[self.instances() / 2])),
            (Way::Read, _) => own_cost,
            _ => unreachable!("no culprit uses {operation:?}"),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { seed, engine, time_percents, load_percent, is_warm, origin, leader, culprit, .. } = self;
        write!(f, "random seed {seed}: instance {origin} runs {culprit:?}. The engine is {engine:?}, ")?;
        write!(f, "work takes {time_percents:?} % of its base time, and the load is {load_percent} %. ")?;
        write!(f, "Instance {leader} leads, and the store is {}", if *is_warm { "warm" } else { "cold" })
    }
}
