//! Measures the CPU time of the current thread.

use std::time::Instant;

/// Measures this thread's CPU time where the kernel reports it, and wall-clock time elsewhere.
pub(crate) struct CpuTimer {
    started: Instant,
    cpu_at_start: Option<f64>,
}

impl CpuTimer {
    pub(crate) fn start() -> CpuTimer {
        CpuTimer { started: Instant::now(), cpu_at_start: cpu_seconds() }
    }

    pub(crate) fn seconds(&self) -> f64 {
        match (self.cpu_at_start, cpu_seconds()) {
            (Some(start), Some(now)) => now - start,
            _ => self.started.elapsed().as_secs_f64(),
        }
    }
}

fn cpu_seconds() -> Option<f64> {
    let schedstat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(schedstat.split(' ').next()?.parse::<f64>().ok()? / 1e9)
}
