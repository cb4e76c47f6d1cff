//! Measures the CPU time of processes, by the names of their threads.

use crate::Result;
use crate::meter::{Stat, TICKS};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// CPU time in seconds, summed over the processes.
#[derive(Default)]
pub(super) struct CpuTime {
    /// This exceeds the sum of the threads by what exited threads have used after their last sample.
    pub(super) total: f64,
    pub(super) by_thread_name: BTreeMap<String, f64>,
}

/// Accumulates CPU time from its creation on. A thread vanishes from `/proc` when it exits, as the idle
/// threads of a pool do, so the meter needs frequent samples.
pub(super) struct CpuMeter {
    processes: Vec<u32>,
    total_at_start: f64,
    /// The ticks of each thread at the previous sample, by its directory in `/proc`.
    previous: BTreeMap<PathBuf, u64>,
    by_thread_name: BTreeMap<String, f64>,
}

impl CpuMeter {
    pub(super) fn start(processes: Vec<u32>) -> Result<CpuMeter> {
        let previous = threads(&processes)?.into_iter().map(|(thread, stat)| (thread, stat.ticks)).collect();
        let total_at_start = total(&processes)?;
        Ok(CpuMeter { processes, total_at_start, previous, by_thread_name: BTreeMap::new() })
    }

    pub(super) fn sample(&mut self) -> Result {
        for (thread, Stat { name, ticks }) in threads(&self.processes)? {
            let previous = self.previous.insert(thread, ticks).unwrap_or(0);
            if ticks > previous {
                *self.by_thread_name.entry(name).or_default() += (ticks - previous) as f64 / TICKS;
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<CpuTime> {
        self.sample()?;
        Ok(CpuTime {
            total: total(&self.processes)? - self.total_at_start,
            by_thread_name: self.by_thread_name,
        })
    }
}

/// Returns the CPU time that the processes have used since they started, in seconds.
pub(super) fn total(processes: &[u32]) -> Result<f64> {
    let ticks: Option<u64> = processes.iter().map(|process| Some(Stat::of_process(*process)?.ticks)).sum();
    Ok(ticks.ok_or("cannot read the CPU time of a member from /proc")? as f64 / TICKS)
}

fn threads(processes: &[u32]) -> Result<Vec<(PathBuf, Stat)>> {
    let mut threads = Vec::new();
    for process in processes {
        let directories = std::fs::read_dir(format!("/proc/{process}/task"))?.flatten();
        // A thread may exit between the listing and the read.
        threads.extend(directories.filter_map(|entry| Some((entry.path(), Stat::read(&entry.path())?))));
    }
    Ok(threads)
}
