//! Analyses a failing run: replays it, shrinks its fault plan, renders its timeline and builds the report.

use super::execution::{Execute, Outcome, RunConfig, RunResult};
use super::failure::{Broken, Failure};
use super::replay::TestLocation;
use devts_sim::timeline::Timeline;
use devts_sim::{Lines, Mode, Plan, Settings};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Limits on shrinking: the number of candidate plans, and the total wall-clock time.
const MAX_PLANS: usize = 100;
const SHRINK_TIME: Duration = Duration::from_secs(60);
/// The maximum number of trace lines kept for rendering or comparing a run.
const MAX_LINES: usize = 4_000_000;
/// How many of the workload's most recent notes a report shows.
const NOTES: usize = 8;

/// Identifies a failing run and the test that it belongs to.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    pub(crate) settings: Settings,
    pub(crate) place: TestLocation,
}

impl Case {
    fn config(&self, mode: Mode) -> RunConfig {
        RunConfig { seed: self.seed, plan: None, settings: self.settings.clone(), mode }
    }

    /// Writes the timeline to the first candidate path that is writable, and returns that path.
    fn draw(&self, result: &RunResult, lines: &Lines) -> Option<PathBuf> {
        let svg = render_timeline(result, lines);
        self.place.timelines(self.seed).into_iter().find(|file| {
            let folder = file.parent().expect("a timeline path has a parent directory");
            fs::create_dir_all(folder).and_then(|()| fs::write(file, &svg)).is_ok()
        })
    }
}

/// Replays the failing run, shrinks its fault plan and builds the report.
pub(crate) fn examine(execute: &Execute<'_>, case: &Case, first: RunResult) -> Failure {
    let (at, broken) = first.broken.clone().expect("only failed runs are examined");
    if matches!(broken, Broken::Test { .. }) {
        return Failure::of_test(broken);
    }
    let (again, lines) = split_trace(execute(&case.config(Mode::Keep(MAX_LINES))));
    if let Some((at, difference)) = find_difference(execute, case, &lines) {
        return report(case, &again, at, difference, None, false).with_timeline(case, &again, &lines);
    }
    // The replay passed or failed differently, so the test is flaky and shrinking would be meaningless.
    if !again.broken.as_ref().is_some_and(|(_, again)| again.is_like(&broken)) {
        return report(case, &first, at, broken, None, true).with_timeline(case, &again, &lines);
    }
    if !broken.depends_on_plan() {
        return report(case, &again, at, broken, None, false).with_timeline(case, &again, &lines);
    }
    drop(lines);
    let original_steps = again.plan.steps.len();
    let plan = shrink_plan(execute, case, &again.plan, &broken);
    let config = RunConfig { plan: Some(plan.clone()), ..case.config(Mode::Keep(MAX_LINES)) };
    let (result, lines) = split_trace(execute(&config));
    let (at, broken) = result.broken.clone().unwrap_or((at, broken));
    report(case, &result, at, broken, Some((plan, original_steps)), false)
        .with_timeline(case, &result, &lines)
}

/// Builds the report for a failing run without replaying it.
pub(crate) fn as_found(case: &Case, result: RunResult) -> Failure {
    let (at, broken) = result.broken.clone().expect("only failed runs are examined");
    match broken {
        Broken::Test { .. } => Failure::of_test(broken),
        broken => report(case, &result, at, broken, None, false),
    }
}

fn split_trace(mut result: RunResult) -> (RunResult, Arc<Lines>) {
    let trace = std::mem::replace(&mut result.trace, devts_sim::Trace::new(Mode::Hash));
    (result, trace.into_lines())
}

/// Runs the seed again and returns the first point where its trace diverges from `lines`.
///
/// Nondeterminism is reported instead of the original failure, which cannot be reproduced reliably.
fn find_difference(execute: &Execute<'_>, case: &Case, lines: &Arc<Lines>) -> Option<(Duration, Broken)> {
    let against = execute(&case.config(Mode::Compare(lines.clone())));
    against.trace.difference().map(Broken::difference)
}

/// Returns the smallest plan found that still causes the same failure with this seed.
fn shrink_plan(execute: &Execute<'_>, case: &Case, plan: &Plan, broken: &Broken) -> Plan {
    let started = Instant::now();
    let still_fails = |plan: &Plan| {
        let config = RunConfig { plan: Some(plan.clone()), ..case.config(Mode::Hash) };
        let result = (started.elapsed() < SHRINK_TIME).then(|| execute(&config).broken).flatten();
        result.is_some_and(|(_, found)| found.is_like(broken))
    };
    devts_sim::shrink(plan, still_fails, MAX_PLANS)
}

fn report(
    case: &Case,
    result: &RunResult,
    at: Duration,
    broken: Broken,
    plan: Option<(Plan, usize)>,
    flaky: bool,
) -> Failure {
    let notes = result.notes.iter().skip(result.notes.len().saturating_sub(NOTES)).cloned().collect();
    Failure {
        seed: Some(case.seed),
        broken,
        at,
        values: result.values.clone(),
        notes,
        plan,
        flaky,
        timeline: None,
        replay: Some(case.place.line(case.seed)),
    }
}

impl Failure {
    fn with_timeline(self, case: &Case, result: &RunResult, lines: &Lines) -> Failure {
        Failure { timeline: case.draw(result, lines), ..self }
    }
}

fn render_timeline(result: &RunResult, lines: &Lines) -> String {
    let names: Vec<String> = (1..=result.nodes).map(|number| format!("n{number}")).collect();
    let Outcome { seed, time, counts, .. } = &result.outcome;
    let title = format!("{} nodes, seed {seed}", result.nodes);
    let subtitle =
        format!("{} events emitted, {} handled, {} faults", counts.emitted, counts.handled, counts.faults);
    Timeline::from_lines(&names, lines.iter(), *time, &title, &subtitle).to_svg()
}
