//! Measures a `Store` with a long state: how long turns and writes wait while its three processes store it, and while a new disk gets it.

use crate::Result;
use crate::host::Host;
use crate::trio::{Report, Table, Trio};
use bytes::Bytes;
use devts_nodes::store::StoreHandle;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The first argument of these measurements.
pub(crate) const WORD: &str = "state";

static VALUE: [u8; 1024] = [7; 1024];
/// The rows of a command.
const ROWS: u64 = 64;
/// The pause between two commands once the state is whole: about 12 MiB a second.
const PAUSE: Duration = Duration::from_millis(4);
const REPORT: Duration = Duration::from_secs(1);
/// The time after which a phase has failed.
const PATIENCE: Duration = Duration::from_secs(600);

/// `state DIRECTORY [MIB]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let directory = PathBuf::from(arguments.first().ok_or("state takes a directory, see --help")?);
    let mib: u64 = arguments.get(1).map_or(Ok(1024), |mib| mib.parse())?;
    Host::TokioMulti.run(async move |runtime| {
        std::fs::create_dir_all(&directory)?;
        let trio = Trio::start(&runtime, &directory, true).await?;
        let mut writer = Writer { trio, rows: mib << 10, next: 0 };
        println!("| while | takes | commands a second | longest command | longest wait for a turn |\n|---|---:|---:|---:|---:|");
        measure(&mut writer).await?;
        writer.trio.stop().await
    })
}

async fn measure(writer: &mut Writer) -> Result {
    let rows = writer.rows;
    let all_have_it = move |reports: &[Report]| Ok(reports.iter().all(|report| report.rows == rows));
    writer.until("the state grows", all_have_it).await?;
    let directories = [0, 1, 2].map(|member| writer.trio.directory(member));
    let segments = directories.iter().map(|directory| last(directory, "log-")).collect::<Result<Vec<_>>>()?;
    let all_have_stored_it = move |_: &[Report]| {
        let states =
            directories.iter().map(|directory| last(directory, "state-")).collect::<Result<Vec<_>>>()?;
        Ok(states.iter().zip(&segments).all(|(state, segment)| state > segment))
    };
    writer.until("all three compact it and store a checkpoint", all_have_stored_it).await?;
    writer.trio.replace_disk()?;
    writer.until("a new disk gets it", all_have_it).await?;
    let end = Instant::now() + 10 * REPORT;
    writer.until("it stores that", move |_| Ok(Instant::now() >= end)).await
}

/// The greatest number of the files whose names begin like this.
fn last(directory: &Path, prefix: &str) -> Result<u64> {
    let names = std::fs::read_dir(directory)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| name.to_str()?.strip_prefix(prefix)?.parse().ok()).max().unwrap_or(0))
}

/// Writes all rows, one command after the other, again and again.
struct Writer {
    trio: Trio,
    rows: u64,
    next: u64,
}

impl Writer {
    /// Writes until the reports of the members end the phase, and prints its row.
    async fn until(&mut self, phase: &str, has_ended: impl Fn(&[Report]) -> Result<bool>) -> Result {
        let (begun, store) = (Instant::now(), self.trio.store.clone());
        let (mut commands, mut longest, mut wait) = (0, Duration::ZERO, Duration::ZERO);
        while begun.elapsed() < PATIENCE {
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
        Err(format!("\"{phase}\" has not ended within {PATIENCE:?}").into())
    }

    /// Applies the next command, and returns its time.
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
