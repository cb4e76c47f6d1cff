//! What a random seed decides before the simulation starts: the cluster, its ordinary load and the culprit.

use super::draws::{between, millis, seconds};
use super::hardware::MACHINE_COST;
use super::trouble::{Ailment, Trouble};
use devts::sim::host::Rng;
use devts_fixtures::SECOND;
use std::fmt;
use std::time::Duration;

/// For how long the workload and the culprit start calls, unless the culprit needs longer.
pub(super) const SECONDS: u32 = 20;
pub(super) const BATCH_SECONDS: u32 = 60;

/// The time of a request or an event in the handler of the fastest possible host.
const HANDLER_COST: Duration = Duration::from_millis(15);

/// A [`Culprit`] whose parameters are yet to be drawn. Its position is part of the random seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    RequestFlood,
    CommandFlood,
    ReadFlood,
    RequestImport,
    CommandImport,
    DroppedPolls,
    DroppedStoreCalls,
    QuorumWrites,
    PausedReaders,
    IdleWaiters,
    SlowDisk,
    HungDisk,
    SlowEngine,
    HungEngine,
    HungHandler,
    PeriodicStalls,
    LongStall,
    SlowCommand,
    SlowRestart,
    NightlyBatch,
    Noise,
}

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

/// What an ordinary caller, a flood or an import does. Instances are given by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Request {
        to: usize,
    },
    /// A request to the owner of a key, which is this instance while all are well.
    ByKey {
        owner: usize,
    },
    /// An event that is confirmed by `everywhere`.
    Event,
    Command,
    Read,
    /// Reads a new channel to its end.
    Download {
        from: usize,
        blocks: u32,
    },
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
            Culprit::Batch { .. } => Some(Operation::Command),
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
        let mut plan = Plan {
            seed,
            world_seed: rng.next_u64(),
            engine: kind.engine().unwrap_or(engine),
            time_percents: (0..instances).map(|_| 10 * between(rng, 10..=20)).collect(),
            load_percent: between(rng, 10..=50),
            origin: rng.below(instances) as usize,
            is_warm: rng.percent(75),
            culprit: Culprit::IdleWaiters { tasks: 0 },
        };
        plan.culprit = plan.draw_culprit(kind, rng);
        plan
    }

    fn draw_culprit(&self, kind: Kind, rng: &mut Rng) -> Culprit {
        let instances = self.instances() as u64;
        let peer = (self.origin + 1 + rng.below(instances - 1) as usize) % self.instances();
        let request = Operation::Request { to: if rng.percent(80) { peer } else { self.origin } };
        let flood_percent = between(rng, 150..=250);
        let flood =
            |operation| Culprit::Flood { operation, per_second: rate(self.cost(operation), flood_percent) };
        let at_once = between(rng, 100..=600);
        match kind {
            Kind::RequestFlood => flood(request),
            Kind::CommandFlood => flood(Operation::Command),
            Kind::ReadFlood => flood(Operation::Read),
            Kind::RequestImport => Culprit::Import { operation: request, at_once },
            Kind::CommandImport => Culprit::Import { operation: Operation::Command, at_once },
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
            Kind::NightlyBatch => Culprit::Batch { at_once: between(rng, 4..=32) },
            _ => Culprit::Trouble { trouble: draw_trouble(kind, rng), begins: seconds(rng, 2..=12) },
        }
    }

    pub(super) fn instances(&self) -> usize {
        self.time_percents.len()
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
        matches!(self.culprit, Culprit::Flood { operation: Operation::Command, .. })
            && self.machine_cost(instance) > self.machine_cost(self.origin)
    }

    /// Returns the time per call at the bottleneck of an operation that the culprit floods with.
    pub(super) fn cost(&self, operation: Operation) -> Duration {
        let own_cost = self.machine_cost(self.origin);
        match operation {
            Operation::Request { to } => self.handler_cost(to),
            // A command needs the machine of its caller, and most machines must keep up.
            Operation::Command => own_cost.max(self.machine_cost(self.by_speed()[self.instances() / 2])),
            Operation::Read => own_cost,
            _ => unreachable!("no culprit uses {operation:?}"),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { seed, engine, time_percents, load_percent, is_warm, origin, culprit, .. } = self;
        write!(f, "random seed {seed}: instance {origin} runs {culprit:?}. The engine is {engine:?}, ")?;
        write!(f, "work takes {time_percents:?} % of its base time, and the load is {load_percent} %. ")?;
        write!(f, "The store is {}", if *is_warm { "warm" } else { "cold" })
    }
}
