//! Measures the CPU load of unrelated processes, which would distort the results. The load is read from
//! `/proc`, and is assumed to be zero if that is unavailable.

use crate::meter::{Stat, TICKS};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum background load, in cores, at which the machine counts as idle.
pub(crate) const QUIET: f64 = 0.1;
/// The time over which the load is measured.
const INTERVAL: Duration = Duration::from_millis(300);

/// Waits until the machine is idle or `wait_budget` is used up, and subtracts the time spent from the budget.
pub(crate) fn wait(wait_budget: &mut Duration) {
    while *wait_budget >= INTERVAL {
        let others = Others::start();
        thread::sleep(INTERVAL);
        if others.read(&[]) <= QUIET {
            return;
        }
        *wait_budget -= INTERVAL;
    }
}

/// Measures the background load from the moment it is created.
#[derive(Debug)]
pub(crate) struct Others {
    busy: Option<u64>,
    start: Instant,
}

impl Others {
    pub(crate) fn start() -> Others {
        Others { busy: busy(), start: Instant::now() }
    }

    /// Returns the average load of all processes except `ours`, in cores. Our processes may have exited, but
    /// must not have been reaped yet.
    pub(crate) fn read(&self, ours: &[u32]) -> f64 {
        let (Some(before), Some(now)) = (self.busy, busy()) else { return 0.0 };
        let own: u64 = ours.iter().filter_map(|process| used(*process)).sum();
        (now - before).saturating_sub(own) as f64 / TICKS / self.start.elapsed().as_secs_f64()
    }
}

/// Returns the total ticks that all CPUs spent in user mode, in the kernel, or stolen by a hypervisor.
fn busy() -> Option<u64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let ticks: Vec<u64> =
        stat.lines().next()?.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [user, nice, system, _idle, _wait, _irq, _softirq, steal, ..] = ticks[..] else { return None };
    Some(user + nice + system + steal)
}

/// Returns the ticks used by one process. The kernel rounds user and system time down, so one tick is added
/// to keep the rounding errors of many processes from looking like background load.
fn used(process: u32) -> Option<u64> {
    Some(Stat::of_process(process)?.ticks + 1)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::{Others, busy, used};

    #[test]
    fn own_cpu_time_is_part_of_the_total_and_load_is_not_negative() {
        let own = std::process::id();
        assert!(busy().unwrap() + 1 >= used(own).unwrap());
        assert!(Others::start().read(&[own]) >= 0.0);
    }
}
