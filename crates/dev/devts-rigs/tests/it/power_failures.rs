//! Runs one round of `power-failures`, and verifies that the rig notices an fsync that does nothing.

use std::io::Write;
use std::process::Command;

/// Returns whether the rig has skipped its work. The test harness would hide the output of `println!`.
fn pass_on_skip(text: &str) -> bool {
    text.starts_with("SKIPPED") && std::io::stderr().write_all(text.as_bytes()).is_ok()
}

#[test]
#[ignore = "needs root"]
fn acknowledged_writes_survive_power_failures_of_real_file_systems() {
    let (succeeded, text) = crate::run(crate::rig("power-failures").arg("1"));
    assert!(pass_on_skip(&text) || (succeeded && text.matches(" 0 lost\n").count() == 16), "{text}");
}

#[test]
#[ignore = "needs root"]
fn power_failure_loses_data_of_each_kind_if_fsync_does_nothing() {
    let mut command = Command::new("eatmydata");
    if devts_harness::run(Command::new("eatmydata").arg("true")).is_err() {
        pass_on_skip("SKIPPED: turning fsync off needs eatmydata\n");
        return;
    }
    let (succeeded, text) = crate::run(command.args([env!("CARGO_BIN_EXE_rigs"), "power-failures", "1"]));
    let has_lost_writes = |kind: &&str| text.contains(&format!(" {kind} on instance 0 is missing"));
    let is_noticed = !succeeded && ["Machine", "DiskMachine", "Kv", "Node"].iter().all(has_lost_writes);
    assert!(pass_on_skip(&text) || is_noticed, "{text}");
}
