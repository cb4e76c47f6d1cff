//! The figures of a run, and their table.

use super::cpu::CpuTime;
use super::protocol::{Encoding, Progress};
use crate::place::MEMBERS;
use std::collections::BTreeSet;
use std::time::Duration;

/// The thread that runs compactions, if the state has at least [`STATE_THREAD_BYTES`]. Smaller states are
/// compacted on the threads that also write to the disk, so their CPU time cannot be told apart.
const STATE_THREAD: &str = "devts-state";
const STATE_THREAD_BYTES: u64 = 32 << 20;

pub(super) struct Figures {
    pub(super) records: u64,
    pub(super) load: Load,
    pub(super) restart: Restart,
    pub(super) floor: Encoding,
}

/// A period at full load. The peaks are those of the member with the highest, in bytes, and the rest are sums
/// over all members.
#[derive(Default)]
pub(super) struct Load {
    pub(super) duration: Duration,
    pub(super) progress: Progress,
    pub(super) cpu: CpuTime,
    pub(super) peak_memory: u64,
    pub(super) peak_disk: u64,
}

pub(super) struct Restart {
    pub(super) duration: Duration,
    pub(super) peak_memory: u64,
}

impl Figures {
    fn seconds(&self) -> f64 {
        self.load.duration.as_secs_f64()
    }

    /// Converts the CPU time of all members into microseconds per command and member.
    fn per_command(&self, cpu_seconds: f64) -> f64 {
        cpu_seconds * 1e6 / MEMBERS as f64 / self.load.progress.writes as f64
    }

    fn thread_seconds(&self, name: &str) -> f64 {
        self.load.cpu.by_thread_name.get(name).copied().unwrap_or_default()
    }

    fn unattributed_seconds(&self) -> f64 {
        (self.load.cpu.total - self.load.cpu.by_thread_name.values().sum::<f64>()).max(0.0)
    }

    /// Returns NaN if the CPU time of the compactions is unknown.
    fn compaction_seconds(&self) -> f64 {
        if self.floor.bytes >= STATE_THREAD_BYTES { self.thread_seconds(STATE_THREAD) } else { f64::NAN }
    }

    fn seconds_per_compaction(&self) -> f64 {
        self.compaction_seconds() / self.load.progress.compactions as f64
    }
}

/// Prints a table with a column for each named run. All figures but the writes are per member.
pub(super) fn print(title: &str, runs: &[(&str, Figures)]) {
    let row = |label: &str, decimals: usize, figure: &dyn Fn(&Figures) -> f64| {
        let cell = |value: f64| if value.is_finite() { format!("{value:.decimals$}") } else { "-".into() };
        let cells = Vec::from_iter(runs.iter().map(|(_, run)| cell(figure(run))));
        println!("| {label} | {} |", cells.join(" | "));
    };
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let thread_names =
        BTreeSet::from_iter(runs.iter().flat_map(|(_, run)| run.load.cpu.by_thread_name.keys()));

    println!("| {title} | {} |", Vec::from_iter(runs.iter().map(|(name, _)| *name)).join(" | "));
    println!("|---|{}", "---:|".repeat(runs.len()));
    row("Records", 0, &|run| run.records as f64);
    row("Encoded state, MB", 1, &|run| run.floor.bytes as f64 / 1e6);
    row("Measured for, s", 1, &Figures::seconds);
    row("Compactions per member", 1, &|run| run.load.progress.compactions as f64 / MEMBERS as f64);
    row("Writes per second", 0, &|run| run.load.progress.writes as f64 / run.seconds());
    row("Slowest write, ms", 0, &|run| run.load.progress.slowest_write.as_secs_f64() * 1e3);
    row("Retries", 0, &|run| run.load.progress.retries as f64);
    row("CPU time per command and member, µs", 1, &|run| run.per_command(run.load.cpu.total));
    for name in thread_names {
        row(&format!("of that on `{name}`"), 1, &|run| run.per_command(run.thread_seconds(name)));
    }
    row("of that not attributed to a thread", 1, &|run| run.per_command(run.unattributed_seconds()));
    row("Compaction's share of the CPU time, %", 0, &|run| {
        100.0 * run.compaction_seconds() / run.load.cpu.total
    });
    row("CPU time per compaction with its replay, s", 2, &Figures::seconds_per_compaction);
    row("The floor: one plain encoding, s", 3, &|run| run.floor.duration.as_secs_f64());
    row("Peak memory of a member, MiB", 0, &|run| mib(run.load.peak_memory));
    row("Peak disk space of a member, MiB", 0, &|run| mib(run.load.peak_disk));
    row("Restart, s", 1, &|run| run.restart.duration.as_secs_f64());
    row("Peak memory of the restart, MiB", 0, &|run| mib(run.restart.peak_memory));
    println!();
}
