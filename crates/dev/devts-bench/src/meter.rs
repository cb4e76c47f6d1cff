//! Measures the CPU time, memory usage and allocations of a process.

use crate::ALLOCATOR;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
use std::path::Path;
use std::time::Duration;

/// The number of clock ticks per second, which is the unit of CPU time in `/proc`.
pub(crate) const TICKS: f64 = 100.0;

/// Whether the counting allocator is installed. All allocation counts are zero otherwise.
pub(crate) const COUNTS_ALLOCATIONS: bool = cfg!(feature = "allocations");

/// The resources used during a measurement.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Used {
    /// The number of allocations and reallocations.
    pub(crate) allocations: u64,
    /// The CPU time of all threads, in nanoseconds.
    pub(crate) cpu: u64,
}

impl AddAssign for Used {
    fn add_assign(&mut self, other: Used) {
        self.allocations += other.allocations;
        self.cpu += other.cpu;
    }
}

/// Measures resource usage from the moment it is created.
#[derive(Debug)]
pub(crate) struct Meter(Used);

impl Meter {
    pub(crate) fn start() -> Meter {
        Meter(now())
    }

    /// Returns the resources used since the meter was started.
    pub(crate) fn read(&self) -> Used {
        let now = now();
        Used { allocations: now.allocations - self.0.allocations, cpu: now.cpu - self.0.cpu }
    }
}

fn now() -> Used {
    let counted = ALLOCATOR.stats();
    Used { allocations: (counted.allocations + counted.reallocations) as u64, cpu: cpu().as_nanos() as u64 }
}

/// Returns the total CPU time of this process.
#[cfg(unix)]
pub(crate) fn cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns zero, because CPU time is measured only on Unix.
#[cfg(not(unix))]
pub(crate) fn cpu() -> Duration {
    Duration::ZERO
}

/// The name and the CPU time of a process or a thread.
pub(crate) struct Stat {
    pub(crate) name: String,
    /// The time in user mode and in the kernel. That of a process includes its threads that have exited.
    pub(crate) ticks: u64,
}

impl Stat {
    pub(crate) fn of_process(process: u32) -> Option<Stat> {
        Stat::read(format!("/proc/{process}").as_ref())
    }

    /// Reads the file `stat` in the directory that `/proc` has for a process or a thread.
    pub(crate) fn read(directory: &Path) -> Option<Stat> {
        let stat = std::fs::read_to_string(directory.join("stat")).ok()?;
        // The second field is the name, which can contain spaces and parentheses.
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        let mut fields = fields.split_whitespace().skip(11).map(|word| word.parse::<u64>().ok());
        Some(Stat { name: name.into(), ticks: fields.next()?? + fields.next()?? })
    }
}

/// Returns the total and the anonymous resident memory of this process, in bytes.
pub(crate) fn memory() -> crate::Result<(u64, u64)> {
    memory_of(std::process::id())
}

/// Returns the total and the anonymous resident memory of a process, in bytes.
pub(crate) fn memory_of(process: u32) -> crate::Result<(u64, u64)> {
    Ok((status_bytes(process, "VmRSS:")?, status_bytes(process, "RssAnon:")?))
}

/// Returns an amount of memory from the status of a process.
pub(crate) fn status_bytes(process: u32, field: &str) -> crate::Result<u64> {
    let path = format!("/proc/{process}/status");
    let status = std::fs::read_to_string(&path)?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let line = line.ok_or_else(|| format!("missing field {field} in {path}"))?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? * 1024)
}
