//! Runs the `blobs` example as five processes on both runtimes, and changes the instances during writes.

use crate::process::{Process, Runtime, free_address, free_port, program};
use devts_harness::http::Request;
use devts_harness::{Directory, wait_for, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

const MAX_MEMORY: u64 = 100 << 20;
const KEYS: usize = 60;

struct Cluster {
    directory: Directory,
    http_ports: [u16; 7],
    addresses: [String; 7],
    running: BTreeMap<usize, Process>,
    peak_memory: u64,
}

impl Cluster {
    fn start(&mut self, indexes: &[usize]) {
        for &index in indexes {
            let mut command = Command::new(program("blobs"));
            command
                .env("HTTP_BIND", format!("127.0.0.1:{}", self.http_ports[index]))
                .env("DEVTS_BIND", &self.addresses[index])
                .env("DEVTS_SEEDS", self.addresses.join(","))
                .env("DEVTS_EXPECT", "5")
                .env("DEVTS_DATA", self.directory.path().join(index.to_string()));
            let runtime = [Runtime::Smol, Runtime::Tokio][index % 2];
            self.running.insert(index, Process::run(runtime, command, &format!("blobs {index}")));
        }
        indexes.iter().for_each(|index| _ = self.running[index].wait_log("serving http"));
    }

    fn remove(&mut self, index: usize) -> Process {
        let process = self.running.remove(&index).unwrap();
        self.peak_memory = self.peak_memory.max(process.peak_bytes());
        process
    }

    /// Makes a change, and waits until each instance reports the repair, as an operator would.
    fn change(&mut self, change: impl FnOnce(&mut Cluster)) {
        let seen: BTreeMap<_, _> =
            self.running.iter().map(|(index, process)| (*index, process.logged().len())).collect();
        change(self);
        let text = format!("repaired for {} instances", self.running.len());
        for (index, process) in &self.running {
            let seen = seen.get(index).copied().unwrap_or(0);
            wait_until(&text, || process.logged()[seen..].concat().contains(&text)).unwrap();
        }
    }

    fn replace_and_restart_instances(&mut self) {
        self.change(|cluster| cluster.remove(0).kill());
        self.change(|cluster| cluster.start(&[5, 6]));
        self.change(|cluster| assert!(cluster.remove(1).terminate().success()));
        for index in 2..7 {
            assert!(self.remove(index).terminate().success());
            self.start(&[index]);
        }
    }

    fn has_three_files_of_each_key(&self) -> bool {
        let mut copies = BTreeMap::new();
        for index in self.running.keys() {
            for entry in fs::read_dir(self.directory.path().join(format!("{index}/blobs"))).unwrap() {
                *copies.entry(entry.unwrap().file_name()).or_insert(0) += 1;
            }
        }
        copies.values().all(|count| *count == 3)
    }
}

fn value(number: usize, len: usize) -> String {
    // The period is odd, so that a misplaced block shows.
    let mut value = format!("{number:08},").repeat(len.div_ceil(9));
    value.truncate(len);
    value
}

/// Retries at each instance in turn, as a client behind a load balancer would. Returns the body of the
/// response.
fn send(ports: &[u16], first: usize, request: &Request) -> String {
    let mut ports = ports.iter().cycle().skip(first % ports.len());
    let attempt = || request.clone().send(*ports.next()?).ok().filter(|response| response.status != 503);
    let response = wait_for("an available instance", attempt).unwrap();
    assert_eq!(response.status, 200, "{}", response.body);
    response.body
}

#[test]
#[ignore = "slow"]
fn blobs_survive_a_kill_an_addition_a_removal_and_a_rolling_restart() {
    let ports = [(); 7].map(|()| free_port());
    let mut cluster = Cluster {
        directory: Directory::new("blobs"),
        http_ports: ports,
        addresses: [(); 7].map(|()| free_address()),
        running: BTreeMap::new(),
        peak_memory: 0,
    };
    cluster.start(&[0, 1, 2, 3, 4]);
    let mut acknowledged = BTreeMap::new();
    let mut put = |key: String, number, len| {
        send(&ports, number, &Request::new(format!("PUT /blobs/{key}")).body(value(number, len)));
        acknowledged.insert(key, (number, len));
    };
    put("large".into(), 0, 200_000_000);
    thread::scope(|scope| {
        let changes = scope.spawn(|| cluster.replace_and_restart_instances());
        for number in (0..).take_while(|_| !changes.is_finished()) {
            // Every third key is never overwritten, since a later write would hide its loss.
            let key = if number % 3 == 0 { number } else { number % KEYS };
            put(format!("..%2F{key}"), number, [0, 100, 5000, 70_000, 1_000_000][number % 5]);
            thread::sleep(Duration::from_millis(150));
        }
    });
    wait_until("three files of each key", || cluster.has_three_files_of_each_key()).unwrap();
    for (key, &(number, len)) in &acknowledged {
        assert!(
            send(&ports[2..], number, &Request::new(format!("GET /blobs/{key}"))) == value(number, len),
            "{key}"
        );
    }
    (2..7).for_each(|index| cluster.remove(index).kill());
    eprintln!("{} keys, at most {} MiB per process", acknowledged.len(), cluster.peak_memory >> 20);
    assert!(cluster.peak_memory <= MAX_MEMORY);
}

#[test]
#[ignore = "needs `cargo build --workspace --examples`"]
fn second_process_leaves_the_files_of_a_running_one_alone() {
    let directory = Directory::new("blobs-twice");
    let start = || {
        let mut command = Command::new(program("blobs"));
        command.env("HTTP_BIND", "127.0.0.1:0").env("DEVTS_DATA", directory.path());
        Process::run(Runtime::Smol, command, "blobs")
    };
    let mut first = start();
    first.wait_log("serving http");
    let upload = directory.path().join("blobs/1.part");
    fs::write(&upload, "unfinished").unwrap();
    let second = start();
    second.wait_log("waiting for it to stop");
    assert!(upload.exists());
    first.kill();
    second.wait_log("serving http");
    assert!(!upload.exists());
}
