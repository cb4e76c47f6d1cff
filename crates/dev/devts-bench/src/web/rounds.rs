//! Measures devts and its baseline alternately, each with tasks that make one call at a time.

use super::Options;
use super::report::{Pair, Report, Row, Unit};
use crate::Result;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The numbers of concurrent tasks with which every workload is measured.
const TASKS: [u64; 2] = [1, 64];
/// The longest wait for the next task of a round to complete.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// One side of a workload. Each task has its own value.
pub(super) trait Caller: Clone + Send + Sync + 'static {
    /// Makes one call and checks its result.
    fn call(&mut self) -> impl Future<Output = Result> + Send;

    /// Returns the caller for one task.
    async fn for_task(&self) -> Result<Self> {
        Ok(self.clone())
    }
}

/// Adds one row to the report for each number of tasks.
pub(super) async fn compare(
    options: &Options,
    report: &mut Report,
    workload: &str,
    devts: impl Caller,
    (baseline_name, baseline): (&'static str, impl Caller),
) -> Result {
    let round_time = Duration::from_millis(if options.quick { 200 } else { 1_500 });
    for tasks in TASKS {
        let plural = if tasks == 1 { "" } else { "s" };
        let mut row = Row::new(format!("{workload}, {tasks} task{plural}"), baseline_name, Unit::PerSecond);
        for _ in 0..options.rounds() {
            row.push(Pair {
                devts: rate(&devts, tasks, round_time).await?,
                baseline: rate(&baseline, tasks, round_time).await?,
            });
        }
        report.rows.push(row);
    }
    Ok(())
}

/// Runs one round, and returns the calls per second.
async fn rate(caller: &impl Caller, tasks: u64, round_time: Duration) -> Result<f64> {
    let mut callers = Vec::new();
    for _ in 0..tasks {
        callers.push(caller.for_task().await?);
    }
    let start = Instant::now();
    let mut running = JoinSet::new();
    for mut caller in callers {
        running.spawn(async move {
            let mut calls = 0;
            while start.elapsed() < round_time {
                caller.call().await?;
                calls += 1;
                // A call that never waits would otherwise starve the other tasks, including those of the
                // node.
                tokio::task::coop::consume_budget().await;
            }
            Ok(calls)
        });
    }
    let calls: u64 = join(running).await?.into_iter().sum();
    Ok(calls as f64 / start.elapsed().as_secs_f64())
}

/// Waits for all tasks, and returns their results in the order of completion. The first error aborts the
/// remaining tasks.
pub(super) async fn join<T: 'static>(mut tasks: JoinSet<Result<T>>) -> Result<Vec<T>> {
    let mut results = Vec::new();
    loop {
        match tokio::time::timeout(TIMEOUT, tasks.join_next()).await {
            Ok(Some(result)) => results.push(result??),
            Ok(None) => return Ok(results),
            Err(_) => return Err(format!("no task of the benchmark has completed for {TIMEOUT:?}").into()),
        }
    }
}

/// Maps a call's number to one of `count` items, in an order that the CPU cannot prefetch.
pub(super) fn pick(number: u64, count: u64) -> u64 {
    (scramble(number) >> 16) % count
}

/// Spreads consecutive numbers over all 64 bits, without collisions.
pub(super) fn scramble(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
