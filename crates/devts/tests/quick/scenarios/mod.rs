//! Scenario tests: each one takes whole nodes through one kind of fault.
//!
//! A scenario scripts faults and traffic in virtual time, and asserts what the nodes have observed by then.
//! Nodes are numbered from 1, and times use the syntax of fault plans. Every scenario also checks that:
//!
//! - events, sends and requests arrive once and in order, and nothing panics;
//! - there is no gap, no call fails and no node stops by itself, unless [`Scenario::allow`] permits it;
//! - after the traffic stops, all running nodes see each other and have all events, even before healing;
//! - the cluster converges again once all faults are healed and all machines run.

#![allow(unreachable_pub, reason = "the items are shared between test modules")]

mod calls;
mod clocks;
mod cuts;
mod joins;
mod links;
mod node;
mod processes;
mod scene;

use devts::sim::{Failure, Fault, Gaps, MachineId, Plan, Settings, Shared, Sim, Summary};
use devts::{Config, Node};
use node::{Log, Probe, Reader, Seen, Seen::*};
use scene::Scene;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A range that covers every node of any scenario.
const ALL: RangeInclusive<usize> = 1..=80;
/// All the ways in which a request can fail.
const UNANSWERED: [Seen; 4] = [Busy, Timeout, Down, Restarted];
/// The idle time at the end of a scenario, during which messages in flight are delivered.
const QUIET: Duration = Duration::from_secs(10);

/// Parses a duration in the syntax of a plan, such as `250ms` or `5m10s`.
fn time(text: &str) -> Duration {
    Plan::parse(&format!("at {text} heal"), 1).unwrap().ends()
}

/// The setup of a scenario.
struct Scenario<N> {
    nodes: usize,
    machines: usize,
    lasts: Duration,
    seeds: u64,
    twice: bool,
    allowed: Vec<Seen>,
    settings: Settings,
    config: Config,
    make: fn(Probe) -> N,
}

/// Creates a scenario with `nodes` nodes and traffic for the duration `lasts`. It runs three random seeds by
/// default.
fn scenario(nodes: usize, lasts: &str) -> Scenario<Reader> {
    scenario_of(Reader, nodes, lasts)
}

fn scenario_of<N>(make: fn(Probe) -> N, nodes: usize, lasts: &str) -> Scenario<N> {
    let lasts = time(lasts);
    let allowed = Vec::new();
    let settings = Settings::default();
    let config = Config::lan();
    Scenario { nodes, machines: nodes, lasts, seeds: 3, twice: false, allowed, settings, config, make }
}

impl<N: Node> Scenario<N> {
    /// Adds machines for nodes that join later.
    fn spare(self, machines: usize) -> Self {
        Scenario { machines: self.nodes + machines, ..self }
    }

    fn seeds(self, seeds: u64) -> Self {
        Scenario { seeds, ..self }
    }

    /// Runs the first seed twice and compares the traces. Setting `DEVTS_SIM_RUNS` enables this for every
    /// scenario.
    fn twice(self) -> Self {
        Scenario { twice: true, ..self }
    }

    fn allow(mut self, errors: impl IntoIterator<Item = Seen>) -> Self {
        self.allowed.extend(errors);
        self
    }

    fn with(mut self, change: impl FnOnce(&mut Config, &mut Settings)) -> Self {
        change(&mut self.config, &mut self.settings);
        self
    }

    #[track_caller]
    fn check<F: Future<Output = ()> + Send + 'static>(self, script: impl Fn(Scene<N>) -> F + Sync) {
        self.run(&|scene| Box::pin(script(scene))).unwrap_or_else(|failure| panic!("{failure}"));
    }

    fn run(&self, script: &Script<'_, N>) -> Result<Summary, Box<Failure>> {
        let twice = self.twice || std::env::var_os("DEVTS_SIM_RUNS").is_some();
        let seeds = devts::sim::seeds(crate::common::seed_count(self.seeds))
            .twice(twice.into())
            .settings(self.settings.clone());
        // Do not shrink, because a scenario's assertions depend on all of its faults.
        seeds.unshrunk().run(|sim| self.set_up(sim, script))
    }

    fn set_up(&self, sim: &mut Sim<N>, script: &Script<'_, N>) {
        let log = Shared::new(Log::new());
        let shared = log.clone();
        let make = self.make;
        let config = self.config.clone();
        let run = sim.joining(self.machines, move |place| {
            let n = place.node() + 1;
            let (seeds, id) = shared.with(|log| log.joins.remove(&n)).unwrap_or_else(|| (place.seeds(), n));
            devts::join(seeds, make(Probe::new(&shared, n, id))).node_id(node::id(id)).config(config.clone())
        });
        log.with(|log| log.world = Some(run.cluster().world().clone()));
        let shared = log.clone();
        run.cluster().restart_if(move |node, error| {
            shared.with(|log| log.add(node + 1, Stopped, node + 1, error.to_string()));
            false
        });
        // `Sim` starts all machines, so kill the spare machines before they run anything.
        let spare = (self.nodes..self.machines).map(|machine| Fault::kill(MachineId(machine)));
        sim.plan(Plan::new().all_at(Duration::ZERO, spare));
        sim.cold_start();
        sim.lasting(self.lasts + QUIET + time("100ms"));
        sim.gaps(if self.allowed.contains(&Gap) { Gaps::Allowed } else { Gaps::Forbidden });
        sim.only_delivery();
        let scene = Scene { run, log, lasts: self.lasts };
        let allowed = self.allowed.clone();
        let script = script(scene.clone());
        sim.workload(async move |_| {
            script.await;
            scene.end(&allowed).await;
            Ok(())
        });
    }
}

type Script<'a, N> = dyn Fn(Scene<N>) -> devts::rt::BoxFuture<()> + Sync + 'a;

#[test]
fn scenario_assertions_fail_when_violated() {
    let fails = |allowed: &[Seen], expect: fn(&Scene<Reader>), report: &str| {
        let failure = scenario(3, "20s").allow(allowed.to_vec()).run(&|s| {
            Box::pin(async move {
                s.play("at 10s cut n3 from n1,n2").await;
                s.ask(1, 3, "500ms");
                s.send(1, 3);
                s.at("11s").await;
                expect(&s);
                s.play("at 19s kill n3").await;
            })
        });
        let failure = failure.expect_err(report).to_string();
        assert!(failure.contains(report), "{report}: {failure}");
    };
    let errors = &[Timeout, Undeliverable];
    fails(errors, |s| s.together([1, 2]), "the view of n1");
    fails(errors, |s| s.sees([1], Failed, [3]), "the last change of n3 at n1");
    fails(errors, |s| s.got(2, Timeout, 3), "n2 got no Timeout");
    fails(errors, |s| s.never([2], Failed, ALL), "n2: Failed of n3 at 1");
    fails(errors, |s| s.at_most_changes(0, [2]), "n2: Failed of n3 at 1");
    fails(errors, |s| s.run.apply(&Fault::isolate(MachineId(0), 3)).unwrap(), "n1 sees 1 of 2");
    fails(&[Timeout], |_| (), "n1: Undeliverable of n3 at 1");
    fails(&[Undeliverable], |_| (), "n1: Timeout of n3 at 10.5");
}
