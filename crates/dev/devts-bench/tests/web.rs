//! Runs the benchmarks of web services briefly. They verify their own results, and fail the run otherwise.
//! Performance is not checked. These tests need `--features redis`, redis-server and wrk.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The longest wait for a benchmark, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Runs a command line that must succeed, and returns its table. `DIR` and `SVG` stand for a directory, which
/// the run must leave empty, and for a plot, which is returned too.
fn run(line: &str) -> (String, String) {
    let name = line.split(' ').next().expect("the line starts with a subcommand");
    let directory = std::env::temp_dir().join(format!("devts-bench-test-{name}-{}", std::process::id()));
    std::fs::create_dir(&directory).expect("the directory is new");
    let path = directory.join("plot.svg");
    let arguments = line.split(' ').map(|argument| match argument {
        "DIR" => directory.clone(),
        "SVG" => path.clone(),
        _ => PathBuf::from(argument),
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    let output = devts_harness::run_with(command.args(arguments), b"", TIMEOUT).expect("the run completes");
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{table}{}", String::from_utf8_lossy(&output.stderr));
    let plot = std::fs::read_to_string(&path).unwrap_or_default();
    let _ = std::fs::remove_file(path);
    std::fs::remove_dir(directory).expect("the run has removed its files");
    (table, plot)
}

/// Returns the cells of the row that starts with `name`.
fn cells<'a>(table: &'a str, name: &str) -> Vec<&'a str> {
    let row = table.lines().find_map(|line| line.strip_prefix(&format!("| {name} |")));
    row.unwrap_or_else(|| panic!("no row {name} in:\n{table}")).split('|').map(str::trim).collect()
}

#[test]
fn web_reports_and_plots_every_workload() {
    let (table, plot) = run("web --quick --sessions 5000 --dir DIR --svg SVG");
    let rows = table.lines().filter(|line| line.contains("**")).count();
    assert_eq!(rows, 1 + 3 + 2 * 2, "memory, jobs, appends in two roles with 1 and 64 tasks:\n{table}");
    assert_eq!(plot.matches("<rect").count(), rows + 1);
}

#[test]
#[ignore = "slow"]
fn http_reports_and_plots_every_route() {
    let (table, plot) = run("http --quick --sessions 300 --dir DIR --svg SVG");
    assert_eq!(table.lines().filter(|line| line.contains("**")).count(), 9, "{table}");
    assert_eq!(plot.matches("<rect").count(), 9 * 2 + 1, "a rate and a latency for each route");
}

#[test]
#[ignore = "slow"]
fn rolling_restart_fails_no_request() {
    let (table, _) = run("restart --sessions 1000 --dir DIR");
    for instance in 1..=3 {
        let [requests, failed, ..] = cells(&table, &format!("Restart of instance {instance}"))[..] else {
            panic!("{table}");
        };
        assert!(requests != "0" && failed == "0", "{table}");
    }
}

#[test]
#[ignore = "slow"]
fn traffic_counts_at_least_the_replicated_sessions() {
    let (table, plot) = run("traffic --instances 2 --svg SVG");
    let bytes: u64 = cells(&table, "2")[0].replace([' ', 'B'], "").parse().unwrap();
    assert!(bytes >= 200, "{table}");
    assert_eq!(plot.matches("<circle").count(), 2 * 2, "two panels with two series each");
}

#[test]
fn option_of_another_subcommand_is_refused() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    let output = devts_harness::run(command.args(["restart", "--quick"])).unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("unknown option --quick"));
}

#[test]
fn missing_redis_server_is_reported_with_a_remedy() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    let output = devts_harness::run(command.arg("web").env("PATH", "/nonexistent")).unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("Install it, for example with"));
}
