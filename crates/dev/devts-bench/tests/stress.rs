//! Runs short forms of `overload` and `slow-nodes`. The rates are low and the faults are gross, so that the
//! results hold on a busy host.

use devts_harness::Directory;
use std::process::Command;
use std::time::Duration;

/// The longest wait for a benchmark, allowing for a busy host.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The output of a benchmark: a table with one row.
struct Table(String);

impl Table {
    fn measure(command: &mut Command) -> Table {
        let output = devts_harness::run_with(command, b"", TIMEOUT).expect("the benchmark completes");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Table(String::from_utf8_lossy(&output.stdout).into())
    }

    /// Checks the figure below a heading. A cell that says "never" fails every condition.
    #[track_caller]
    fn assert(&self, heading: &str, condition: impl Fn(f64) -> bool) {
        let cells = |line| self.0.lines().nth(line).unwrap_or_default().split('|').map(str::trim);
        let cell = cells(0).zip(cells(2)).find(|(name, _)| *name == heading);
        assert!(
            cell.is_some_and(|(_, figure)| figure.parse().is_ok_and(condition)),
            "{heading}:\n{}",
            self.0
        );
    }
}

fn bench(arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_devts-bench"));
    command.args(arguments.split(' '));
    command
}

fn assert_refuses_the_excess(workload: &str) {
    let directory = Directory::new("overload");
    let chart = directory.path().join("chart.svg");
    let mut command = bench("overload --capacity 10 --loads 4 --attempts 1 --seconds 20");
    let table = Table::measure(command.args(["--workload", workload, "--svg"]).arg(&chart));
    table.assert("Busy, %", |percent| percent > 50.0 && percent < 100.0);
    // On a starved host, some admitted calls time out too.
    table.assert("Unknown, %", |percent| percent < 20.0);
    table.assert("Other errors, %", |percent| percent == 0.0);
    assert!(std::fs::read_to_string(chart).is_ok_and(|svg| svg.contains("<circle")));
}

#[test]
#[ignore = "slow"]
fn overloaded_store_refuses_the_excess() {
    assert_refuses_the_excess("disk-machine");
}

#[test]
#[ignore = "slow"]
fn overloaded_handlers_refuse_the_excess() {
    assert_refuses_the_excess("request");
}

#[test]
#[ignore = "slow"]
fn leader_with_a_slow_disk_hands_over() {
    let table = Table::measure(&mut bench("slow-nodes --only leader --fsyncs 800 --rate 2 --seconds 10"));
    table.assert("Hands over after, s", f64::is_finite);
    table.assert("Failed later", |calls| calls == 0.0);
}

#[test]
#[ignore = "slow"]
fn follower_with_a_slow_engine_leaves_the_load_balancer() {
    let table = Table::measure(&mut bench("slow-nodes --only follower --parts engine --rate 3 --seconds 20"));
    table.assert("Leaves after, s", f64::is_finite);
    table.assert("Failed probes of its peers", |probes| probes == 0.0);
}
