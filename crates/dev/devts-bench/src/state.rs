//! Measures a three-node `Store` with a large state: the latency of turns and writes and the peak memory,
//! while the state is checkpointed, transferred to a node with an empty disk, and read after a restart.

use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::trio::{Report, Table, Trio};
use bytes::Bytes;
use devts_nodes::store::StoreHandle;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(crate) const SUBCOMMAND: Subcommand =
    Subcommand { name: "state", arguments: "DIRECTORY [MIB [ROW_BYTES]]", help: HELP, run };

const HELP: &str = "\
measures a large Store during checkpoints and the loss of a disk

By default, the state has 1024 MiB in rows of 1024 bytes";

/// The member that loses its disk, and is restarted.
const LAST: usize = 2;
/// The total size of the values in one command.
const COMMAND_BYTES: usize = 64 << 10;
/// The delay between commands once the state has reached its full size. This yields about 12 MiB per second.
const PAUSE: Duration = Duration::from_millis(4);
const REPORT: Duration = Duration::from_secs(1);
/// The timeout for each phase.
const TIMEOUT: Duration = Duration::from_secs(600);

fn run(flags: &Flags) -> Result {
    let directory: PathBuf = flags.required("DIRECTORY")?;
    let mib: u64 = flags.get("MIB")?.unwrap_or(1024);
    let row_bytes: usize = flags.get("ROW_BYTES")?.unwrap_or(1024);
    if mib == 0 || !(1..=COMMAND_BYTES).contains(&row_bytes) {
        return Err(format!("the state needs at least 1 MiB, and a row 1 to {COMMAND_BYTES} bytes").into());
    }
    Host::TokioMulti.run(async move |runtime| {
        let trio = Trio::start(&runtime, &directory).await?;
        let rows = (mib << 20) / row_bytes as u64;
        let mut writer = Writer { trio, value: vec![7; row_bytes].into(), rows, next: 0 };
        println!("| phase | duration | commands/s | max command latency | max wait for a turn | peak MiB |");
        println!("|---|---:|---:|---:|---:|---:|");
        measure(&mut writer).await?;
        writer.trio.stop().await
    })
}

async fn measure(writer: &mut Writer) -> Result {
    let rows = writer.rows;
    let all_have_it = move |reports: &[Report]| Ok(reports.iter().all(|report| report.rows == rows));
    writer.until("filling the state", all_have_it).await?;
    writer.until("compaction and checkpoint on all members", next_checkpoints(&writer.trio)?).await?;
    let fleet = &mut writer.trio.fleet;
    fleet.kill(LAST);
    // Removing the files would stall the disk that the other members use.
    std::fs::rename(fleet.data(LAST), fleet.directory().join("lost"))?;
    fleet.restart(LAST)?;
    writer.until("transfer to an empty disk", all_have_it).await?;
    writer.until("compaction and checkpoint after the transfer", next_checkpoints(&writer.trio)?).await?;
    writer.trio.fleet.restart(LAST)?;
    writer.until("restart", all_have_it).await?;
    writer.until("compaction and checkpoint after the restart", next_checkpoints(&writer.trio)?).await
}

/// Returns a condition that holds once every member has written a checkpoint that it starts after this call.
fn next_checkpoints(trio: &Trio) -> Result<impl Fn(&[Report]) -> Result<bool> + use<>> {
    let directories = [0, 1, 2].map(|member| trio.fleet.data(member));
    let segments = directories.iter().map(|directory| last(directory, "log-")).collect::<Result<Vec<_>>>()?;
    Ok(move |_: &[Report]| {
        let states =
            directories.iter().map(|directory| last(directory, "state-")).collect::<Result<Vec<_>>>()?;
        Ok(states.iter().zip(&segments).all(|(state, segment)| state > segment))
    })
}

/// Returns the highest numeric suffix among the files whose names start with `prefix`.
fn last(directory: &Path, prefix: &str) -> Result<u64> {
    let names = std::fs::read_dir(directory)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| name.to_str()?.strip_prefix(prefix)?.parse().ok()).max().unwrap_or(0))
}

/// Overwrites all rows in a loop, one command at a time.
struct Writer {
    trio: Trio,
    /// The value of every row.
    value: Bytes,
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
                let peaks: Vec<u64> = reports.iter().map(|report| report.peak_memory >> 20).collect();
                println!("| {phase} | {took:.0?} | {rate:.0} | {longest:.0?} | {wait:.0?} | {peaks:?} |");
                return Ok(());
            }
        }
        Err(format!("phase \"{phase}\" did not finish within {TIMEOUT:?}").into())
    }

    /// Applies the next command and returns its latency.
    async fn write(&mut self, store: &StoreHandle<Table>) -> Result<Duration> {
        let count = (COMMAND_BYTES / self.value.len()) as u64;
        let rows = (self.next..self.next + count).map(|row| (row % self.rows, self.value.clone()));
        let begun = Instant::now();
        store.apply(rows.collect()).await?;
        let took = begun.elapsed();
        self.next += count;
        if self.next > self.rows {
            store.node().sleep(PAUSE).await;
        }
        Ok(took)
    }
}
