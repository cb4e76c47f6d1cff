//! Starts the child processes of the benchmarks, reserves their ports, and measures their memory.

use crate::Result;
use crate::child::{self, Role};
use crate::host::Host;
use devts_harness::Child;
use std::process::{Command, Stdio};

/// Starts a benchmark process in the given role.
///
/// glibc's use of `rep movsb` is disabled. On some AMD processors it is up to 20 times slower for certain
/// distances between source and destination, which would make results depend on memory layout.
pub(crate) fn start_role(host: Host, role: Role) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(child::arguments(host, role))
        .env("GLIBC_TUNABLES", "glibc.cpu.x86_rep_movsb_threshold=100000000");
    start_child(command)
}

/// Starts a process whose errors and progress appear on this process's stderr.
pub(crate) fn start_child(mut command: Command) -> Result<Child> {
    // The environment is left out of the name, because it may hold a cluster key.
    let name = format!("{:?} {:?}", command.get_program(), Vec::from_iter(command.get_args()));
    Ok(Child::start_with_stderr(name, &mut command, Stdio::inherit())?)
}

/// Reads the next line of a child's output as a port number.
pub(crate) fn read_port(child: &Child) -> Result<u16> {
    Ok(child.stdout().next_line()?.parse()?)
}

/// Reserves three TCP ports, and returns them as command line arguments.
pub(crate) fn three_ports() -> Result<[String; 3]> {
    let first = devts_harness::free_ports(3)?;
    Ok([0, 1, 2].map(|offset| (first + offset).to_string()))
}

/// Returns the peak resident memory of this process in bytes. It is only available on Linux.
pub(crate) fn peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}
