//! Tests the `chaos` example: a short complete run, and an interrupted one.

use crate::process::{Process, Runtime};
use devts_harness::Directory;

#[test]
#[ignore = "slow"]
fn kills_pauses_and_partitions_lose_no_events() {
    let directory = Directory::new("chaos");
    let mut chaos = Process::start(Runtime::Tokio, "chaos", &["8s", "2"], directory.path());
    chaos.wait_out("live page: http://localhost:");
    chaos.wait_out("no more faults");
    let status = chaos.wait_exit();
    chaos.wait_out("correct: ");
    let printed = chaos.printed().join("\n");
    assert!(status.success() && printed.contains(" 0 lost, 0 twice"), "{printed}");
    for fault in ["kill ", "pause ", "cut ", "heal "] {
        assert!(printed.contains(fault), "{fault}: {printed}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn an_interrupt_leaves_no_process_behind() {
    let directory = Directory::new("chaos-interrupted");
    let mut chaos = Process::start(Runtime::Smol, "chaos", &["5m"], directory.path());
    chaos.wait_out("five processes run");
    let children = chaos.children();
    assert!(children.len() >= 4, "at most one process is being restarted: {children:?}");
    chaos.signal("INT");
    assert!(!chaos.wait_exit().success());
    let left = children.iter().filter(|id| std::fs::exists(format!("/proc/{id}")).unwrap());
    assert_eq!(left.count(), 0);
}
