//! Executes one run: forms the cluster, runs the faults and the workload, heals, waits for the cluster to
//! settle, and checks the invariants.

use super::cluster::SimCluster;
use super::failure::Broken;
use super::panics::{self, CapturePanics};
use super::recorder::Counts;
use super::run::Run;
use super::scenario::{Options, Sim, Workload};
use crate::api::node::Node;
use devts_sim::{Mode, Plan, Settings, Trace, World};
use futures_util::future::{Either, select};
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::time::Duration;

/// How often the invariants of `eventually` are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(crate) struct RunConfig {
    pub(crate) seed: u64,
    /// Replaces the scenario's plan.
    pub(crate) plan: Option<Plan>,
    pub(crate) settings: Settings,
    pub(crate) mode: Mode,
}

/// Statistics about one run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// The random seed.
    pub seed: u64,
    /// Counters for events, faults and view changes.
    pub counts: Counts,
    /// The duration of the run in virtual time.
    pub time: Duration,
    /// The hash of the trace. Identical runs have the same hash.
    pub trace_hash: u64,
    /// The number of lines in the trace.
    pub lines: u64,
    /// The names of all [`super::Sim::sometimes`] conditions, and the names of the conditions that held.
    pub(crate) sometimes: (BTreeSet<String>, BTreeSet<String>),
}

/// The result of a run, with everything that a report needs.
#[derive(Debug)]
pub(crate) struct RunResult {
    pub(crate) outcome: Outcome,
    pub(crate) broken: Option<(Duration, Broken)>,
    pub(crate) values: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) plan: Plan,
    pub(crate) nodes: usize,
    pub(crate) trace: Trace,
}

/// Calls [`execute`] with one scenario. It erases the node type, so that the code that repeats and examines
/// runs is not generic.
pub(crate) type Execute<'a> = dyn Fn(&RunConfig) -> RunResult + Sync + 'a;

/// Runs the scenario once in a fresh world.
pub(crate) fn execute<N: Node>(scenario: &dyn Fn(&mut Sim<N>), config: &RunConfig) -> RunResult {
    let capture = CapturePanics::new();
    let world = World::with(config.seed, config.settings.clone(), config.mode.clone());
    let mut sim = Sim::new(config.seed, world.clone());
    let defined = catch_unwind(AssertUnwindSafe(|| scenario(&mut sim)));
    let (cluster, run) = match (defined, sim.cluster.take(), sim.run.take()) {
        (Ok(()), Some(cluster), Some(run)) => (cluster, run),
        (Ok(()), ..) => {
            return invalid_test(
                config,
                &world,
                "this test has no nodes: call `sim.nodes(3, |_| ..)`".into(),
            );
        }
        (Err(_), ..) => return invalid_test(config, &world, panics::take().join("; ")),
    };
    // Override the plan before calling `lasting`, which depends on it. The run must be identical to that of a
    // scenario that sets this plan itself, or a shrunk plan would not reproduce the failure.
    sim.options.plan = config.plan.clone().or(sim.options.plan);
    let plan = plan(config.seed, &sim.options, cluster.len());
    *run.shared.lasting() = sim.options.lasting();
    let (broken, values) = drive(&world, &cluster, &run, sim, &plan);
    drop(capture);
    let notes = cluster.recorder().notes();
    let nodes = (0..).map_while(|index| world.at(index)).count();
    let sometimes = cluster.recorder().invariants().held();
    let outcome = Outcome { counts: cluster.counts(), sometimes, ..outcome(config, &world) };
    let trace = world.take_trace();
    cluster.close();
    RunResult { outcome, broken, values, notes, plan, nodes, trace }
}

/// Returns the fault plan for a run. Plans are generated from a separate RNG, so the scenario's own random
/// choices do not affect them.
fn plan(seed: u64, options: &Options, nodes: usize) -> Plan {
    options.plan.clone().unwrap_or_else(|| match &options.releases {
        Some(releases) => releases.plan(seed, options),
        None => options.faults.plan(seed, nodes, options.lasting()),
    })
}

/// Drives the world until the run finishes. Returns the first failure, if any, and the observed values.
fn drive<N: Node>(
    world: &World,
    cluster: &SimCluster<N>,
    run: &Run<N>,
    sim: Sim<N>,
    plan: &Plan,
) -> (Option<(Duration, Broken)>, Vec<String>) {
    let Sim { options, workloads, shown, .. } = sim;
    let ended = world.block_on({
        let cluster = cluster.clone();
        let run = run.clone();
        async move {
            let phases = pin!(run_phases(&cluster, &run, &options, workloads, plan));
            let breaks = pin!(cluster.breaks());
            match select(breaks, phases).await {
                Either::Left((broken, _)) | Either::Right((Err(broken), _)) => Err(broken),
                Either::Right((Ok(()), _)) => Ok(()),
            }
        }
    });
    let broken = match ended {
        Ok(Ok(())) => None,
        Ok(Err(broken)) => Some(broken),
        Err(stuck) => Some(Broken::World { text: stuck.to_string() }),
    };
    if let Some(broken) = broken {
        cluster.recorder().fail(broken);
    }
    (cluster.broken(), shown.iter().flat_map(|show| show()).collect())
}

fn outcome(config: &RunConfig, world: &World) -> Outcome {
    Outcome {
        seed: config.seed,
        counts: Counts::default(),
        time: world.now(),
        trace_hash: world.trace_hash(),
        lines: world.trace(Trace::len),
        sometimes: Default::default(),
    }
}

fn invalid_test(config: &RunConfig, world: &World, text: String) -> RunResult {
    world.drop_tasks();
    RunResult {
        outcome: outcome(config, world),
        broken: Some((Duration::ZERO, Broken::Test { text })),
        values: Vec::new(),
        notes: Vec::new(),
        plan: Plan::new(),
        nodes: 0,
        trace: world.take_trace(),
    }
}

// ---- phases -----------------------------------------------------------------------------------------------

/// Forms the cluster, runs faults and workload, heals everything, and checks the result.
async fn run_phases<N: Node>(
    cluster: &SimCluster<N>,
    run: &Run<N>,
    options: &Options,
    workloads: Vec<Workload<N>>,
    plan: &Plan,
) -> Result<(), Broken> {
    let hosts = options.releases.as_ref().map_or(cluster.len(), |releases| releases.instances);
    plan.check(hosts).map_err(|error| Broken::Test { text: error.to_string() })?;
    let within = options.settling(cluster.len());
    if options.cold || cluster.is_empty() {
        (0..cluster.len()).for_each(|node| cluster.launch(node));
    } else {
        cluster.form(within).await.map_err(|missing| Broken::Unsettled { within, missing })?;
    }
    cluster.recorder().start_checking();
    for workload in workloads {
        let handle = run.clone();
        run.spawn(async move { workload(handle).await });
    }
    if let Some(releases) = &options.releases {
        releases.run(cluster.world(), cluster.recorder(), options, plan).await?;
    } else {
        cluster.play(plan).await.map_err(|error| Broken::Test { text: error.to_string() })?;
        cluster.world().sleep(options.lasting().saturating_sub(cluster.world().now())).await;
        cluster.heal();
    }
    let settled = cluster.until(within, || unsettled(cluster, run)).await;
    settled.map_err(|missing| Broken::Unsettled { within, missing })?;
    eventually(cluster).await?;
    run.shared.check_history()?;
    cluster.recorder().check_invariants(); // the workload may have finished after the last turn
    if cluster.recorder().invariants().is_empty() && !run.shared.has_history() && !options.only_delivery {
        return Err(Broken::Test { text: NO_INVARIANT.into() });
    }
    Ok(())
}

const NO_INVARIANT: &str = "this test has no invariant: add `sim.always`, `sim.eventually` or \
                               `sim.sometimes`, record a `run.history()`, or call `sim.only_delivery()` if \
                               delivery is all that matters";

/// Returns the reasons why the run has not settled yet.
fn unsettled<N: Node>(cluster: &SimCluster<N>, run: &Run<N>) -> Vec<String> {
    let tasks = run.shared.running().into_iter().map(|task| format!("{task} still runs"));
    tasks.chain(cluster.ended()).chain(cluster.missing()).collect()
}

async fn eventually<N: Node>(cluster: &SimCluster<N>) -> Result<(), Broken> {
    let settled_at = cluster.world().now();
    loop {
        let after = cluster.world().now() - settled_at;
        let over = cluster.recorder().invariants().check_eventually(after)?;
        if over {
            return Ok(());
        }
        cluster.world().sleep(CHECK_INTERVAL).await;
    }
}
