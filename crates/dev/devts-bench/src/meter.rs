//! Measures the CPU time and the memory usage of a process.

use std::path::Path;
use std::time::Duration;

/// The number of clock ticks per second, which is the unit of CPU time in `/proc`.
pub(crate) const TICKS: f64 = 100.0;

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

/// Returns the total and the anonymous resident memory of a process, in bytes.
pub(crate) fn memory_of(process: u32) -> crate::Result<(u64, u64)> {
    Ok((status_bytes(process, "VmRSS:")?, status_bytes(process, "RssAnon:")?))
}

/// Returns the peak resident memory of a process in bytes, since its start or [`reset_peak_memory`].
pub(crate) fn peak_memory(process: u32) -> crate::Result<u64> {
    status_bytes(process, "VmHWM:")
}

/// Lowers the peak resident memory of a process to the current one, which is command 5 of `clear_refs`.
pub(crate) fn reset_peak_memory(process: u32) -> crate::Result {
    let path = format!("/proc/{process}/clear_refs");
    std::fs::write(&path, "5")
        .map_err(|error| format!("cannot reset the peak memory in {path}: {error}").into())
}

/// Returns an amount of memory from the status of a process.
fn status_bytes(process: u32, field: &str) -> crate::Result<u64> {
    let path = format!("/proc/{process}/status");
    let status = std::fs::read_to_string(&path)?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let line = line.ok_or_else(|| format!("missing field {field} in {path}"))?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? * 1024)
}
