//! Measures a three-node `Store` with a large state: the latency of turns and writes while the state is
//! checkpointed, and while it is transferred to a node with an empty disk.

use crate::Result;
use crate::host::Host;
use crate::trio::{Report, Table, Trio};
use bytes::Bytes;
use devts_nodes::store::StoreHandle;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The subcommand for this benchmark.
pub(crate) const SUBCOMMAND: &str = "state";

static VALUE: [u8; 1024] = [7; 1024];
/// The number of rows per command.
const ROWS: u64 = 64;
/// The delay between commands once the state has reached its full size. This yields about 12 MiB per second.
const PAUSE: Duration = Duration::from_millis(4);
const REPORT: Duration = Duration::from_secs(1);
/// The timeout for each phase.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Runs `state DIRECTORY [MIB]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let directory = PathBuf::from(arguments.first().ok_or("state requires a directory, see --help")?);
    let mib: u64 = arguments.get(1).map_or(Ok(1024), |mib| mib.parse())?;
    Host::TokioMulti.run(async move |runtime| {
        std::fs::create_dir_all(&directory)?;
        let trio = Trio::start(&runtime, &directory, true).await?;
        let mut writer = Writer { trio, rows: mib << 10, next: 0 };
        println!("| phase | duration | commands/s | max command latency | max wait for a turn |\n|---|---:|---:|---:|---:|");
        measure(&mut writer).await?;
        writer.trio.stop().await
    })
}

async fn measure(writer: &mut Writer) -> Result {
    let rows = writer.rows;
    let all_have_it = move |reports: &[Report]| Ok(reports.iter().all(|report| report.rows == rows));
    writer.until("filling the state", all_have_it).await?;
    let directories = [0, 1, 2].map(|member| writer.trio.directory(member));
    let segments = directories.iter().map(|directory| last(directory, "log-")).collect::<Result<Vec<_>>>()?;
    let all_have_stored_it = move |_: &[Report]| {
        let states =
            directories.iter().map(|directory| last(directory, "state-")).collect::<Result<Vec<_>>>()?;
        Ok(states.iter().zip(&segments).all(|(state, segment)| state > segment))
    };
    writer.until("compaction and checkpoint on all members", all_have_stored_it).await?;
    writer.trio.replace_disk()?;
    writer.until("transfer to an empty disk", all_have_it).await?;
    let end = Instant::now() + 10 * REPORT;
    writer.until("persisting the transferred state", move |_| Ok(Instant::now() >= end)).await
}

/// Returns the highest numeric suffix among the files whose names start with `prefix`.
fn last(directory: &Path, prefix: &str) -> Result<u64> {
    let names = std::fs::read_dir(directory)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| name.to_str()?.strip_prefix(prefix)?.parse().ok()).max().unwrap_or(0))
}

/// Overwrites all rows in a loop, one command at a time.
struct Writer {
    trio: Trio,
    rows: u64,
    next: u64,
}

impl Writer {
    /// Writes until `has_ended` accepts the members' reports, then prints the phase's table row.
    async fn until(&mut self, phase: &str, has_ended: impl Fn(&[Report]) -> Result<bool>) -> Result {
        let begun = Instant::now();
        let store = self.trio.store.clone();
        let mut commands = 0;
        let mut longest = Duration::ZERO;
        let mut wait = Duration::ZERO;
        while begun.elapsed() < TIMEOUT {
            let second = Instant::now();
            while second.elapsed() < REPORT {
                longest = longest.max(self.write(&store).await?);
                commands += 1;
            }
            let reports = self.trio.reports()?;
            let waits: Vec<Duration> = reports.iter().map(|report| report.wait).collect();
            let rows: Vec<u64> = reports.iter().map(|report| report.rows).collect();
            eprintln!("{:.0?} {phase}: rows {rows:?}, waits {waits:.0?}", begun.elapsed());
            wait = waits.into_iter().fold(wait, Duration::max);
            if has_ended(&reports)? {
                let took = begun.elapsed();
                let rate = f64::from(commands) / took.as_secs_f64();
                println!("| {phase} | {took:.0?} | {rate:.0} | {longest:.0?} | {wait:.0?} |");
                return Ok(());
            }
        }
        Err(format!("phase \"{phase}\" did not finish within {TIMEOUT:?}").into())
    }

    /// Applies the next command and returns its latency.
    async fn write(&mut self, store: &StoreHandle<Table>) -> Result<Duration> {
        let rows = (self.next..self.next + ROWS).map(|row| (row % self.rows, Bytes::from_static(&VALUE)));
        let begun = Instant::now();
        store.apply(rows.collect()).await?;
        let took = begun.elapsed();
        self.next += ROWS;
        if self.next > self.rows {
            store.node().sleep(PAUSE).await;
        }
        Ok(took)
    }
}
