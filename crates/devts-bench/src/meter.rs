//! Measures the CPU time, memory usage and allocations of a process.

use crate::ALLOCATOR;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
use std::time::Duration;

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
