//! Runs `web` briefly. Its workloads verify their own results, and fail the run otherwise. Performance is not
//! checked. These tests need `--features redis` and redis-server.

use std::process::Command;

#[test]
fn short_run_reports_and_plots_every_workload_and_removes_its_files() {
    let directory = std::env::temp_dir().join(format!("devts-bench-test-{}", std::process::id()));
    let plot = directory.join("web.svg");
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    command.args(["web", "--quick", "--sessions", "5000", "--dir"]).arg(&directory).arg("--svg").arg(&plot);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let table = String::from_utf8_lossy(&output.stdout);
    let rows = table.lines().filter(|line| line.contains("**")).count();
    assert_eq!(rows, 7 * 2 + 2 + 1 + 2, "calls with 1 and 64 tasks, memory, jobs, subscribers:\n{table}");
    assert_eq!(std::fs::read_to_string(&plot).unwrap().matches("<rect").count(), rows + 1);
    std::fs::remove_file(plot).unwrap();
    std::fs::remove_dir(directory).unwrap();
}

#[test]
fn missing_redis_server_is_reported_with_a_remedy() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    let output = command.arg("web").env("PATH", "/nonexistent").output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("not in PATH: install it"));
}
