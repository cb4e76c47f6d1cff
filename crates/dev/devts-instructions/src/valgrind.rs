//! Runs a workload under valgrind, and reads its counts.

use devts::{Error, Result};
use std::process::{Child, Command, Stdio};

/// What valgrind counts.
#[derive(Clone, Copy)]
pub(crate) enum Unit {
    Instructions,
    Allocations,
}

impl Unit {
    fn options(self) -> [&'static str; 3] {
        match self {
            Unit::Instructions => ["--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"],
            Unit::Allocations => ["--tool=dhat", "--num-callers=1", "--dhat-out-file=/dev/null"],
        }
    }

    /// Returns the count, if this line of valgrind's summary has it.
    fn find_in(self, line: &str) -> Option<&str> {
        match self {
            Unit::Instructions => Some(line.split_once("refs:")?.1),
            Unit::Allocations => {
                line.split_once("Total:")?.1.split_once("bytes in")?.1.strip_suffix("blocks")
            }
        }
    }

    /// Allocations keep a decimal, because rounding a small count would exceed the tolerance.
    fn round(self, count: f64) -> f64 {
        match self {
            Unit::Instructions => count.round(),
            Unit::Allocations => (count * 10.0).round() / 10.0,
        }
    }
}

/// Two running processes, of which the second performs twice as many operations as the first.
pub(crate) struct Measurement {
    unit: Unit,
    operations: u64,
    processes: [Child; 2],
}

impl Measurement {
    pub(crate) fn start(unit: Unit, load: usize, operations: u64) -> Result<Measurement> {
        let processes = [spawn(unit, load, operations)?, spawn(unit, load, 2 * operations)?];
        Ok(Measurement { unit, operations, processes })
    }

    /// Waits for both processes, and returns the count of one operation.
    pub(crate) fn per_operation(self) -> Result<f64> {
        let [once, twice] = self.processes.map(|process| total(self.unit, process));
        Ok(self.unit.round((twice? - once?) / self.operations as f64))
    }
}

fn spawn(unit: Unit, load: usize, operations: u64) -> Result<Child> {
    let mut valgrind = Command::new("valgrind");
    valgrind.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    valgrind.args(unit.options());
    valgrind.arg(std::env::current_exe()?).args([load.to_string(), operations.to_string()]);
    let started = valgrind.stderr(Stdio::piped()).spawn();
    started.map_err(|error| Error::msg(format!("cannot run valgrind: {error}; install it")))
}

fn total(unit: Unit, process: Child) -> Result<f64> {
    let output = process.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    let count = text.lines().find_map(|line| unit.find_in(line)).filter(|_| output.status.success());
    let count = count.ok_or_else(|| Error::msg(format!("valgrind reported no count:\n{text}")))?;
    Ok(count.replace([',', ' '], "").parse()?)
}
