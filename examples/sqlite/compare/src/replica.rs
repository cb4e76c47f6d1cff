//! A child process with one replica. It reads a [`Load`] from each line of its input, and runs it if the
//! replica is the leader.

use crate::median;
use crate::table::{Settings, Table};
use devts::Result;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const DURATION: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Load {
    /// Each writer waits for one insert before it starts the next.
    pub(crate) writers: usize,
    pub(crate) row_bytes: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) per_second: f64,
    pub(crate) median_micros: f64,
}

pub(crate) fn run(settings: Settings) -> Result {
    let runtime = tokio::runtime::Runtime::new()?;
    let table = runtime.block_on(Table::start(settings))?;
    for line in std::io::stdin().lines() {
        let outcome = runtime.block_on(run_if_leader(&table, serde_json::from_str(&line?)?))?;
        println!("{}", serde_json::to_string(&outcome)?);
    }
    Ok(())
}

async fn run_if_leader(table: &Table, load: Load) -> Result<Option<Outcome>> {
    if !table.is_leader().await? {
        return Ok(None);
    }
    let started = Instant::now();
    let writers: JoinSet<_> =
        (0..load.writers).map(|_| write_until(table.clone(), load.row_bytes, started + DURATION)).collect();
    let latencies = writers.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    let per_second = latencies.len() as f64 / started.elapsed().as_secs_f64();
    Ok(Some(Outcome { per_second, median_micros: median(latencies) }))
}

/// Returns the latency of each insert in microseconds.
async fn write_until(table: Table, row_bytes: usize, end: Instant) -> Result<Vec<f64>> {
    let text = "n".repeat(row_bytes);
    let mut latencies = Vec::new();
    while Instant::now() < end {
        let started = Instant::now();
        table.insert(&text).await?;
        latencies.push(started.elapsed().as_secs_f64() * 1e6);
    }
    Ok(latencies)
}
