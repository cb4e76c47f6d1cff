//! Tests stop signals: the first one stops the node gracefully, even during a join, and the second one exits
//! the process immediately.

use crate::member::Member;
#[cfg(target_os = "linux")]
use crate::process::program;
use crate::process::{Process, Runtime, free_address};
use devts_harness::Directory;
use std::net::{Ipv4Addr, TcpListener};

/// Starts a process whose join hangs, because its seed never responds.
fn joining(runtime: Runtime, mute: &TcpListener, directory: &Directory) -> Process {
    let port = mute.local_addr().unwrap().port().to_string();
    let process = Process::start(runtime, "register", &[&port], directory.path());
    process.wait_log("cluster port");
    process
}

#[test]
fn a_signal_during_a_join_stops_the_node() {
    let directory = Directory::new("signal");
    for runtime in [Runtime::Tokio, Runtime::Smol] {
        let mute = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut process = joining(runtime, &mute, &directory);
        process.signal("TERM");
        drop(mute); // the join completes once the seed's port is closed
        assert!(process.wait_exit().success());
    }
}

/// The kernel drops the signals for which process 1 has no handler.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs namespaces"]
fn a_signal_during_the_start_of_process_1_ends_it() {
    let namespace = || {
        let mut command = std::process::Command::new("unshare");
        command.args(["--map-root-user", "--pid", "--fork", "--kill-child"]);
        command
    };
    if !devts_harness::run(namespace().arg("true")).is_ok_and(|output| output.status.success()) {
        return crate::partition::skipped("a signal to process 1", "cannot create a PID namespace");
    }
    let directory = Directory::new("process-1");
    let [own, absent, http] = [(); 3].map(|()| free_address());
    let mut command = namespace();
    command.arg(program("three")).arg("serve").env("DEVTS_DATA", directory.path()).env("HTTP_ADDRESS", http);
    command.env("DEVTS_SEEDS", format!("{own},{absent}")).env("DEVTS_BIND", own).env("DEVTS_EXPECT", "3");
    let mut process = Process::run(Runtime::Tokio, command, "three as process 1");
    process.wait_log("cluster port");
    process.signal_child("TERM");
    process.wait_exit();
    process.wait_log("received a stop signal while starting");
    process.wait_log("the node was stopped before it had joined");
}

#[test]
fn second_signal_exits_the_process_immediately() {
    let directory = Directory::new("second-signal");
    let mute = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    for runtime in [Runtime::Tokio, Runtime::Smol] {
        let mut process = joining(runtime, &mute, &directory);
        assert_eq!(process.interrupt_until_exit(), Some(128 + 2));
    }
}

#[test]
fn second_signal_exits_a_process_with_a_blocked_handler() {
    for id in [1, 2] {
        let mut member = Member::start(id, &[], &free_address(), "1"); // no node listens there
        member.process.type_line("block");
        member.process.wait_out("blocked");
        assert_eq!(member.process.interrupt_until_exit(), Some(128 + 2));
    }
}
