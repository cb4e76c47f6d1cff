//! Runs a scenario for many random seeds in parallel, and reports the lowest seed that fails.

use super::examine::{Case, as_found, examine};
use super::execution::{Execute, Outcome, RunConfig, RunResult, execute};
use super::failure::{Broken, Failure};
use super::replay::TestLocation;
use super::scenario::Sim;
use super::seed_choice::{SeedChoice, from_env};
use super::summary::{Progress, Summary};
use crate::api::node::Node;
use devts_sim::{Mode, Settings, Trace};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

/// How many seeds run twice by default, to detect nondeterminism.
const TWICE: u64 = 5;
/// The maximum number of trace lines, 32 bytes each, that are kept for comparison with the second run.
const MAX_LINES: usize = 2_000_000;

/// Runs a scenario for a range of random seeds. Created by [`super::seeds`].
///
/// ```
/// # use devts::sim::{Settings, Sim};
/// # use std::time::Duration;
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// let mut settings = Settings::default();
/// settings.latency = Duration::from_millis(40); // a wide-area network
/// let summary = devts::sim::seeds(2).twice(1).settings(settings).run(|sim: &mut Sim<Quiet>| {
///     sim.nodes(3, |_| Quiet);
///     sim.only_delivery();
/// })?;
/// assert_eq!(summary.seeds, 2);
/// assert!(summary.virtual_time >= Duration::from_secs(120));
/// # Ok::<(), Box<devts::sim::Failure>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing runs until `check` is called"]
pub struct Seeds {
    count: u64,
    twice: u64,
    shrinks: bool,
    settings: Settings,
}

impl Seeds {
    pub(crate) fn new(count: u64) -> Seeds {
        Seeds { count, twice: TWICE, shrinks: true, settings: Settings::default() }
    }

    /// Sets how many of the first seeds run twice to check for nondeterminism. Defaults to 5.
    ///
    /// A failing seed is replayed regardless of this setting.
    pub fn twice(self, seeds: u64) -> Seeds {
        Seeds { twice: seeds, ..self }
    }

    /// Reports a failure immediately, without replaying the run, shrinking its fault plan or rendering a
    /// timeline.
    ///
    /// Use this when a test only needs to know whether a seed fails, and which one.
    ///
    /// ```
    /// # use devts::sim::Sim;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// let failed = devts::sim::seeds(9).unshrunk().run(|sim: &mut Sim<Quiet>| {
    ///     sim.nodes(3, |_| Quiet);
    ///     sim.always("pigs fly", || false);
    /// });
    /// let failure = failed.expect_err("the invariant is never true");
    /// assert_eq!((failure.seed(), failure.plan(), failure.timeline()), (Some(0), None, None));
    /// ```
    pub fn unshrunk(self) -> Seeds {
        Seeds { shrinks: false, ..self }
    }

    /// Sets the properties of the simulated world, such as its base network latency.
    pub fn settings(self, settings: Settings) -> Seeds {
        Seeds { settings, ..self }
    }

    /// Runs the scenario for each seed, and panics with a report if one fails.
    ///
    /// The scenario closure is called once per run, so any state that it creates is fresh.
    ///
    /// # Panics
    ///
    /// Panics with the [`Failure`] report if a run fails.
    #[track_caller]
    pub fn check<N: Node>(self, scenario: impl Fn(&mut Sim<N>) + Sync) {
        if let Err(failure) = self.run(scenario) {
            panic!("{failure}");
        }
    }

    /// Like [`Seeds::check`], but returns a summary or the failure instead of panicking.
    ///
    /// # Errors
    ///
    /// Returns the failure of the lowest seed that fails.
    pub fn run<N: Node>(self, scenario: impl Fn(&mut Sim<N>) + Sync) -> Result<Summary, Box<Failure>> {
        self.run_erased(&|config| execute(&scenario, config))
    }

    fn run_erased(self, execute: &Execute<'_>) -> Result<Summary, Box<Failure>> {
        let choice = from_env(self.count).map_err(invalid_test)?;
        let place = TestLocation::here();
        let (seeds, all) = match choice {
            SeedChoice::One(seed) => ((seed, 1), false),
            SeedChoice::Count(0) => return Err(invalid_test("`seeds(0)` tests nothing".into())),
            SeedChoice::Count(count) => ((0, count), count >= self.count),
        };
        let (summary, failed) = self.run_all(execute, seeds);
        match failed {
            Some((seed, result)) => {
                let case = Case { seed, settings: self.settings, place };
                Err(Box::new(match self.shrinks {
                    true => examine(execute, &case, *result),
                    false => as_found(&case, *result),
                }))
            }
            None if all => summary.checked().map_err(|broken| Box::new(Failure::of_test(broken))),
            None => Ok(summary),
        }
    }

    /// Runs `count` seeds starting at `first`. Returns the summary, and the lowest failing seed with its
    /// result.
    fn run_all(
        &self,
        execute: &Execute<'_>,
        (first, count): (u64, u64),
    ) -> (Summary, Option<(u64, Box<RunResult>)>) {
        let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
        let next = AtomicU64::new(0);
        let end = AtomicU64::new(count);
        let (sender, receiver) = channel();
        let progress = Progress::new(count);
        thread::scope(|scope| {
            for _ in 0..cores.min(count) {
                let sender = sender.clone();
                let next = &next;
                let end = &end;
                scope.spawn(move || self.work(execute, first, (next, end), &sender));
            }
            drop(sender);
            gather(&receiver, progress)
        })
    }

    /// Runs seeds on one worker thread. After a failure only lower seeds are still run, so the reported seed
    /// does not depend on thread scheduling.
    fn work(
        &self,
        execute: &Execute<'_>,
        first: u64,
        (next, end): (&AtomicU64, &AtomicU64),
        results: &Sender<Trial>,
    ) {
        loop {
            let index = next.fetch_add(1, Relaxed);
            if index >= end.load(Relaxed) {
                return;
            }
            let result = self.trial(execute, first + index, index < self.twice);
            if result.broken.is_some() {
                end.fetch_min(index, Relaxed);
            }
            let trial =
                Trial { seed: first + index, outcome: result.outcome.clone(), failed: failed(result) };
            if results.send(trial).is_err() {
                return;
            }
        }
    }

    fn trial(&self, execute: &Execute<'_>, seed: u64, twice: bool) -> RunResult {
        let config = |mode| RunConfig { seed, plan: None, settings: self.settings.clone(), mode };
        if !twice {
            return execute(&config(Mode::Hash));
        }
        let mut first = execute(&config(Mode::Keep(MAX_LINES)));
        let trace = std::mem::replace(&mut first.trace, Trace::new(Mode::Hash));
        let second = execute(&config(Mode::Compare(trace.into_lines())));
        match second.trace.difference() {
            Some(difference) => RunResult { broken: Some(Broken::difference(difference)), ..first },
            None => first,
        }
    }
}

fn failed(result: RunResult) -> Option<Box<RunResult>> {
    result.broken.is_some().then(|| Box::new(result))
}

/// The result of one seed.
struct Trial {
    seed: u64,
    outcome: Outcome,
    failed: Option<Box<RunResult>>,
}

/// Aggregates the results into a summary, and picks out the lowest failing seed.
fn gather(results: &Receiver<Trial>, mut progress: Progress) -> (Summary, Option<(u64, Box<RunResult>)>) {
    let mut summary = Summary::default();
    let mut failed: Option<(u64, Box<RunResult>)> = None;
    for trial in results {
        summary.add(&trial.outcome);
        progress.show(&summary);
        if let Some(result) = trial.failed
            && failed.as_ref().is_none_or(|(seed, _)| trial.seed < *seed)
        {
            failed = Some((trial.seed, result));
        }
    }
    summary.real_time = progress.end();
    (summary, failed)
}

fn invalid_test(text: String) -> Box<Failure> {
    Box::new(Failure::of_test(Broken::Test { text }))
}
