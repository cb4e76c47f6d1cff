//! Runs the whole benchmark briefly on each runtime. The processes verify that every event arrives intact and
//! in order, and fail the run otherwise. Performance is not checked.

use std::process::Command;
use std::time::Duration;

/// The longest wait for a benchmark, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(900);

#[test]
#[ignore = "slow"]
fn short_run_produces_all_tables_and_the_chart() {
    let picture = std::env::temp_dir().join(format!("devts-bench-{}.svg", std::process::id()));
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    command
        .args([
            "--patience",
            "0",
            "--pairs",
            "1",
            "--events",
            "300",
            "--echoes",
            "20",
            "--fan",
            "2,3",
            "--idle",
            "1",
            "--svg",
        ])
        .arg(&picture);
    let output = devts_harness::run_with(&mut command, b"", TIMEOUT).unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{progress}");
    for host in ["tokio-multi", "tokio-current", "smol"] {
        for size in [16, 256, 4096, 65536] {
            let row = format!("| {host} | {size} |");
            let tables = if size <= 256 { 4 } else { 3 };
            assert_eq!(
                table.matches(&row).count(),
                tables,
                "{row} one way, used, echo, many:\n{table}\n{progress}"
            );
        }
        for row in ["2 | 16", "2 | 4096", "3 | 16", "3 | 4096"].map(|fan| format!("| {host} | {fan} |")) {
            assert_eq!(table.matches(&row).count(), 1, "{row} to several:\n{table}\n{progress}");
        }
        let (_, idle) = table.split_once("One idle node").unwrap();
        assert!(idle.contains(&format!("| {host} |")), "{table}");
    }
    let drawn = std::fs::read_to_string(&picture).unwrap();
    std::fs::remove_file(&picture).unwrap();
    assert_eq!(drawn.matches("<rect").count(), 12 + 12 + 1, "{drawn}");
}

#[test]
#[ignore = "slow"]
fn channels_are_measured_on_each_link() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    let output = devts_harness::run_with(command.args(["channels", "smol", "1", "1"]), b"", TIMEOUT).unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && table.lines().count() == 6, "{output:?}");
}
