//! Implements the randomized cluster test. By default, 5 to 20 nodes exchange events, sends and requests for
//! five virtual minutes under random faults, while all guarantees are checked.
//!
//! The smoke test runs a few seeds, and the `soak` rig runs any number.

mod bound;
mod gaps;
mod nodes;
mod silence;
mod traffic;

use bound::{Watchdog, WatchedRun};
use devts::membership::Life;
use devts::sim::{Fault, Faults, Gaps, MachineId, Observed, Plan, Run, Seeds, Sim, Summary};
use devts::{Config, Node, NodeHandle};
use devts_sim::check::LifeId;
use devts_sim::check::calls::Calls;
use nodes::{EventLog, NodeSummary, Stateful, Stateless};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use traffic::{Traffic, traffic};

/// The request timeout, and the slack allowed in recording a request's completion. The slack covers a caller
/// that is paused for 20 s or starved of CPU.
const DEADLINE: Duration = Duration::from_secs(3);
const SLACK: Duration = Duration::from_secs(30);

/// The checkers and counters of one run, shared by its nodes and its workload.
#[derive(Clone, Debug)]
pub(crate) struct Record(Arc<RecordInner>);

#[derive(Debug)]
struct RecordInner {
    calls: Mutex<Calls>,
    numbers: AtomicU64,
    gaps: Mutex<gaps::Gaps>,
}

impl Record {
    fn new() -> Record {
        let calls = Mutex::new(Calls::new(SLACK));
        Record(Arc::new(RecordInner { calls, numbers: AtomicU64::new(1), gaps: Mutex::default() }))
    }

    /// Allocates a unique number for a send or request.
    pub(crate) fn number(&self) -> u64 {
        self.0.numbers.fetch_add(1, Relaxed)
    }

    /// Returns the checker for sends and requests.
    pub(crate) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the gap checker.
    pub(crate) fn gaps(&self) -> MutexGuard<'_, gaps::Gaps> {
        self.0.gaps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The minimum and maximum number of nodes.
    pub nodes: (usize, usize),
    /// The length of the fault injection phase.
    pub lasting: Duration,
    /// The mean interval between messages, across the whole cluster.
    pub pause: Duration,
    /// One in this many messages may be large.
    pub long: u64,
}

impl Size {
    /// Five to twenty nodes for five minutes.
    pub const SMOKE: Size = Size {
        nodes: (5, 20),
        lasting: Duration::from_secs(300),
        pause: Duration::from_millis(250),
        long: 50,
    };
    /// Nine nodes: the largest cluster in which every node monitors every other node.
    pub const NINE: Size = Size { nodes: (9, 9), ..Size::SMOKE };
    /// The largest full mesh.
    pub const LARGE: Size = Size { nodes: (64, 64), ..Size::SMOKE };
    /// A thousand nodes in a ring overlay, for one minute. During a large partition, each virtual second
    /// takes minutes of real time.
    pub const HUGE: Size =
        Size { nodes: (1000, 1000), long: 1000, lasting: Duration::from_secs(60), ..Size::SMOKE };

    /// Returns the watchdog timeout, in seconds of real time.
    fn bound(self) -> u32 {
        match self.nodes.1 {
            ..=20 => 120,
            21..=64 => 1200,
            _ => 7200,
        }
    }
}

/// Returns the name of the stateful or stateless variant, for messages.
pub fn name(with_state: bool) -> &'static str {
    if with_state { "with a state" } else { "without a state" }
}

/// Runs the test with stateful or stateless nodes.
pub fn run(seeds: Seeds, size: Size, with_state: bool) -> Result<Summary, Box<devts::sim::Failure>> {
    let bound = &Watchdog::new(name(with_state), size.bound());
    if with_state {
        seeds.run(|sim: &mut Sim<Stateful>| scenario(sim, bound, size, Stateful))
    } else {
        seeds.run(|sim: &mut Sim<Stateless>| scenario(sim, bound, size, Stateless))
    }
}

/// Variations of a run. Each applies to only some seeds, because it could mask other bugs.
#[derive(Clone, Copy, Debug)]
struct Variation {
    /// Use the minimum window and history sizes, so that they fill up and unacknowledged events are lost.
    narrow: bool,
    /// Start all nodes at once, with about half of them unable to reach their seed address.
    cold: bool,
    /// The size of the largest full mesh. Larger clusters use the ring overlay.
    full_mesh: usize,
}

impl Variation {
    fn config(self) -> Config {
        let mut config = Config::lan();
        config.engine.full_mesh = self.full_mesh;
        // Keep flap damping long enough to be exercised, but short enough for the cluster to settle.
        config.engine.steady_after = Duration::from_secs(3);
        if self.narrow {
            config.engine.history = 1 << 20;
            config.engine.receive_window = 128 << 10;
            config.engine.session = 128 << 10;
        }
        config
    }

    /// Configures the faults. In a cold start, nodes that cannot reach their seed found separate clusters,
    /// which must merge later.
    fn start<N: Node>(self, sim: &mut Sim<N>, count: usize, size: Size) {
        sim.faults(Faults::all());
        sim.lasting(size.lasting);
        if self.cold {
            let lost: Vec<MachineId> =
                (1..count).filter(|_| sim.random().is_multiple_of(2)).map(MachineId).collect();
            if !lost.is_empty() {
                let until = Duration::from_secs(5 + sim.random() % 20);
                let plan = Faults::all().plan(sim.seed(), count, size.lasting);
                let plan = apart(plan, lost, until);
                sim.plan(plan);
            }
            sim.cold_start();
        }
    }
}

fn apart(rest: Plan, lost: Vec<MachineId>, until: Duration) -> Plan {
    let cut = Fault::partition([MachineId(0)], lost.clone());
    let repair = Fault::Mend { from: [MachineId(0)].into(), to: lost.into(), both: true };
    let start = Plan::new().at(Duration::ZERO, cut).at(until, repair);
    rest.steps.into_iter().fold(start, |plan, step| plan.at(step.at, step.fault))
}

fn scenario<N: Node + AsMut<EventLog> + AsRef<EventLog>>(
    sim: &mut Sim<N>,
    bound: &Watchdog,
    size: Size,
    wrap: fn(EventLog) -> N,
) {
    let watched_run = bound.register(sim.seed());
    let (least, most) = size.nodes;
    let count = least + (sim.random() % (most - least + 1) as u64) as usize;
    let full_mesh = match sim.seed() % 6 {
        0 => 2,
        3 => 9,
        _ => 64,
    };
    let narrow = sim.random().is_multiple_of(4);
    let cold = sim.random().is_multiple_of(4);
    let variation = Variation { narrow, cold, full_mesh };
    let record = Record::new();
    let node_record = record.clone();
    let run = sim.joining(count, move |place| {
        let me = LifeId::new(place.node() as u16, place.start() as u16 - 1);
        devts::join(place.seeds(), wrap(EventLog::new(me, node_record.clone()))).config(variation.config())
    });
    variation.start(sim, count, size);
    sim.gaps(Gaps::Allowed);
    let summaries = sim.observe(|node: &N| node.as_ref().summary());
    calls_hold(sim, &run, &record, summaries.clone());
    events_hold(sim, summaries);
    protocol_holds(sim, &run, watched_run);
    if !variation.narrow {
        gaps_hold(sim, &run, &record);
    }
    sim.sometimes("nodes are down", move || run.down() > 0);
    sim.workload(move |run| {
        traffic(Traffic { run, record, pause: size.pause, long: size.long, lasting: size.lasting })
    });
}

fn calls_hold<N: Node>(sim: &mut Sim<N>, run: &Run<N>, record: &Record, summaries: Observed<NodeSummary>) {
    let calls = record.clone();
    let now = run.clone();
    sim.always("calls arrive at most once and in order, and end in time", {
        let calls = calls.clone();
        move || match calls.calls().violations().first() {
            None => Ok(()),
            Some(violation) => Err(violation.to_string()),
        }
    });
    sim.eventually("each call is delivered or reported", Duration::from_secs(10), move || {
        let alive: Vec<LifeId> = summaries.values().values().map(|summary| summary.me).collect();
        match calls.calls().finish(&alive, now.now()).first() {
            None => Ok(()),
            Some(violation) => Err(violation.to_string()),
        }
    });
}

fn events_hold<N: Node>(sim: &mut Sim<N>, summaries: Observed<NodeSummary>) {
    sim.eventually("all nodes have the same events", Duration::from_secs(10), move || {
        let values = summaries.values();
        let mut complete = values.iter().filter(|(_, summary)| summary.complete);
        let Some((first, reference)) = complete.next() else { return Ok(()) };
        match complete.find(|(_, summary)| summary.received != reference.received) {
            None => Ok(()),
            Some((other, summary)) => Err(format!(
                "n{} and n{}: {}",
                first + 1,
                other + 1,
                nodes::difference(&reference.received, &summary.received)
            )),
        }
    });
}

/// Checks that no node reports a protocol violation, and that dead members are removed.
fn protocol_holds<N: Node>(sim: &mut Sim<N>, run: &Run<N>, watched_run: WatchedRun) {
    let mut silence = silence::Silence::default();
    sim.always(
        "a dead node is removed from some view within 30 s",
        once_a_second(run.clone(), move |run| silence.check(run)),
    );
    let broken = |node: &NodeHandle<N>| node.counted().engine.misbehaved > 0;
    sim.always(
        "no node breaks the protocol",
        once_a_second(run.clone(), move |run| {
            watched_run.record_progress(run.now());
            match run.running().iter().find(|node| broken(node)) {
                None => Ok(()),
                Some(node) => Err(format!("n{} has closed a link because of a violation", node.id().get())),
            }
        }),
    );
}

/// Wraps an expensive check so that it runs at most once per virtual second.
fn once_a_second<N: Node>(
    run: Run<N>,
    mut look: impl FnMut(&Run<N>) -> Result<(), String>,
) -> impl FnMut() -> Result<(), String> {
    let mut next = Duration::ZERO;
    move || {
        if run.now() < next {
            return Ok(());
        }
        next = run.now() + Duration::from_secs(1);
        look(&run)
    }
}

fn gaps_hold<N: Node>(sim: &mut Sim<N>, run: &Run<N>, record: &Record) {
    let run = run.clone();
    let record = record.clone();
    sim.always("gaps name only events that no member of the view has", move || {
        let lives = |life: Life| {
            let node = run.running().into_iter().find(|node| node.id() == life.node);
            node.is_some_and(|node| node.view().iter().any(|member| member.life() == life))
        };
        record.gaps().check(run.now(), lives)
    });
}
