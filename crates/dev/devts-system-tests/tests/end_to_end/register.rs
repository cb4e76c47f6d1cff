//! Tests the `register` example with a writer, readers, a file writer and a late joiner, including the
//! replacement of a killed writer. Also checks that crashes and graceful leaves are reported correctly.

use crate::process::{Process, Runtime, free_port};
use devts_harness::{Directory, wait_until};
use std::path::Path;

/// A port on which nothing listens. A process with this seed founds a new cluster on an ephemeral port.
const CLOSED_PORT: &str = "1";

fn register(runtime: Runtime, port: &str, directory: &Directory) -> Process {
    Process::start(runtime, "register", &[port], directory.path())
}

fn writer(runtime: Runtime, port: &str, directory: &Directory) -> Process {
    Process::start(runtime, "register", &[port, "w"], directory.path())
}

/// All processes run the same command: one binds the port, and the others join through it.
#[test]
fn processes_with_one_port_form_one_cluster() {
    let directory = Directory::new("one-port");
    let port = free_port().to_string();
    let nodes =
        [Runtime::Tokio, Runtime::Smol, Runtime::Tokio].map(|runtime| register(runtime, &port, &directory));
    let ports: Vec<String> = nodes.iter().map(Process::port).collect();
    assert_eq!(ports.iter().filter(|bound| **bound == port).count(), 1, "{ports:?}");
    for (index, node) in nodes.iter().enumerate() {
        for (_, port) in ports.iter().enumerate().filter(|(other, _)| *other != index) {
            joined(node, port);
        }
    }
}

fn joined(process: &Process, port: &str) {
    process.wait_log(&format!("joined: register 127.0.0.1:{port}"));
}

#[test]
fn a_new_writer_continues_from_the_value_of_a_killed_one() {
    let directory = Directory::new("scenario");
    let mut first = writer(Runtime::Tokio, CLOSED_PORT, &directory);
    let first_port = first.port();
    let mut reader = register(Runtime::Smol, &first_port, &directory);
    let reader_port = reader.port();
    joined(&first, &reader_port);
    let mut file = Process::start(Runtime::Tokio, "register_writer", &[&first_port], directory.path());
    reader.wait_log(&format!("joined: register-writer 127.0.0.1:{}", file.port()));
    let seen = reader.wait_value(3);

    // A later node joins through the second one, and starts with the current value.
    let mut late = register(Runtime::Smol, &reader_port, &directory);
    joined(&late, &first_port);
    joined(&late, &reader_port);
    late.wait_value(seen);
    assert!(late.values()[0] >= seen, "{:?} starts below the restored value {seen}", late.values());

    first.kill();
    for survivor in [&reader, &late, &file] {
        survivor.wait_log(&failed(&first_port));
    }
    let last_value = reader.wait_value(seen);
    late.wait_value(last_value);

    let mut second = writer(Runtime::Smol, &late.port(), &directory);
    joined(&reader, &second.port());
    let last = reader.wait_value(last_value + 3);
    assert!(second.values()[0] >= last_value, "{:?} continues from {last_value}", second.values());
    assert_monotonic(&reader.values());
    assert_monotonic(&late.values());
    assert_file_follows(&directory.path().join("register.txt"), last);

    for process in [&mut second, &mut reader, &mut late, &mut file] {
        assert!(process.terminate().success());
    }
}

/// The scenario from the README: the writer is stopped and restarted on its port, where it is initially
/// alone.
#[test]
fn restarted_writer_continues_from_the_readers_value() {
    let directory = Directory::new("register-again");
    let port = free_port().to_string();
    let mut first = writer(Runtime::Tokio, &port, &directory);
    first.wait_value(1);
    let reader = register(Runtime::Smol, &port, &directory);
    let last = reader.wait_value(4);
    assert!(first.terminate().success());
    let second = writer(Runtime::Tokio, &port, &directory);
    second.wait_value(last + 1);
    reader.wait_value(last + 1);
    assert_monotonic(&reader.values());
}

#[test]
fn value_with_data_directory_survives_killing_all_processes() {
    let directory = Directory::new("register-data");
    let start = || Process::start(Runtime::Tokio, "register", &[CLOSED_PORT, "w", "data"], directory.path());
    let mut first = start();
    // Take the value from the reader. An event is persisted before it is sent, whereas the writer may print a
    // value that is not on disk yet.
    let mut reader = register(Runtime::Smol, &first.port(), &directory);
    let last = reader.wait_value(3);
    reader.kill();
    first.kill();
    let second = start();
    second.wait_value(last);
    assert!(second.values()[0] >= last, "{:?} does not continue from {last}", second.values());
}

/// Returns the end of the log line that reports a failed node, which follows the list of observers.
fn failed(port: &str) -> String {
    format!("heard by no member; 127.0.0.1:{port}")
}

fn assert_monotonic(values: &[i64]) {
    assert!(values.is_sorted(), "{values:?} is not monotonic");
}

/// Asserts that the file contains consecutive values, and waits until it reaches `last`.
fn assert_file_follows(path: &Path, last: i64) {
    let has_reached = || {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let lines: Vec<i64> = text.lines().map(|line| line.parse().unwrap()).collect();
        assert!(lines.windows(2).all(|pair| pair[1] == pair[0] + 1), "{lines:?} has duplicates or gaps");
        lines.last().is_some_and(|value| *value >= last)
    };
    wait_until(&format!("{last} in the file"), has_reached)
        .unwrap_or_else(|error| panic!("{error}: {:?}", std::fs::read_to_string(path)));
}

/// Kills one of nine processes. Its port refuses connections immediately, which speeds up detection.
#[test]
fn all_members_report_a_killed_process() {
    let directory = Directory::new("kill");
    let runtime = |number: usize| if number.is_multiple_of(2) { Runtime::Tokio } else { Runtime::Smol };
    let mut nodes = vec![register(runtime(0), CLOSED_PORT, &directory)];
    let seed = nodes[0].port();
    nodes.extend((1..9).map(|number| register(runtime(number), &seed, &directory)));
    let ports: Vec<String> = nodes.iter().map(Process::port).collect();
    for (index, node) in nodes.iter().enumerate() {
        for (_, port) in ports.iter().enumerate().filter(|(other, _)| *other != index) {
            joined(node, port);
        }
    }
    let mut killed = nodes.remove(4);
    killed.kill();
    for node in &nodes {
        node.wait_log(&failed(&ports[4]));
    }
    for node in &nodes {
        // A failure is logged once for the member, and once more for its instance.
        let is_failure = |line: &String| line.contains(": member ") && line.contains(" failed: ");
        let failures: Vec<String> = node.logged().into_iter().filter(is_failure).collect();
        assert_eq!(failures.len(), 1, "one process was killed: {failures:?}");
    }
}

#[test]
fn a_terminated_process_leaves_and_does_not_fail() {
    let directory = Directory::new("leave");
    let one = register(Runtime::Tokio, CLOSED_PORT, &directory);
    let mut two = register(Runtime::Smol, &one.port(), &directory);
    let mut three = register(Runtime::Tokio, &two.port(), &directory);
    for other in [&two, &three] {
        joined(&one, &other.port());
    }
    joined(&two, &three.port());
    let port = three.port();
    assert!(three.terminate().success());
    for node in [&one, &two] {
        node.wait_log(&format!("left: register 127.0.0.1:{port}"));
    }
    let port = two.port();
    assert!(two.terminate().success());
    one.wait_log(&format!("left: register 127.0.0.1:{port}"));
    assert!(!one.logged().iter().any(|line| line.contains(" failed: ")), "{:?}", one.logged());
}
