//! Runs `compaction` with a tiny state. The benchmark itself fails if a member is missing records, also after
//! its restart. Performance is not checked.
#![cfg(target_os = "linux")]

use devts_harness::Directory;
use std::process::Command;
use std::time::Duration;

const PROGRAM: &str = env!("CARGO_BIN_EXE_devts-bench");
/// The longest wait for the benchmark, allowing for a busy host.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the table of a run with 1 MB.
fn measure(options: &[&str]) -> String {
    let directory = Directory::new("compaction");
    let mut command = Command::new(PROGRAM);
    command.arg("compaction").arg(directory.path()).args(["--mb", "1", "--seconds", "1"]).args(options);
    let output = devts_harness::run_with(&mut command, b"", TIMEOUT).expect("the benchmark completes");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into()
}

/// Returns the figures in the row whose label starts with `label`.
fn row(table: &str, label: &str) -> Vec<f64> {
    let line = table.lines().find(|line| line.starts_with(&format!("| {label}"))).unwrap_or_default();
    line.split('|').filter_map(|cell| cell.trim().parse().ok()).collect()
}

#[test]
#[ignore = "slow"]
fn run_covers_a_compaction_and_reports_its_costs() {
    let table = measure(&["--maps", "hash", "--compactions", "1"]);
    assert_eq!(row(&table, "Encoded state"), [1.0], "{table}");
    for label in
        ["Compactions", "Writes", "Slowest write", "CPU time per command", "Peak memory", "Peak disk"]
    {
        assert!(matches!(row(&table, label)[..], [figure] if figure >= 1.0), "{label}:\n{table}");
    }
}

#[test]
#[ignore = "slow"]
fn baseline_gets_its_own_column() {
    let table = measure(&["--maps", "btree", "--compactions", "0", "--baseline", PROGRAM]);
    assert_eq!(row(&table, "Records"), [4000.0, 4000.0], "{table}");
}
