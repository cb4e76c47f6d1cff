//! Tests the `jobs` example with three processes: the job runs in exactly one of them and fails over.

#[cfg(target_os = "linux")]
use crate::{machines::Machines, partition::skipped, process::NOT_CREATED, process::devts};

use crate::process::{Process, Runtime, free_address};
use devts_harness::{Directory, wait_for};
use std::process::Command;

struct Pods {
    directory: Directory,
    seeds: String,
    /// The command that starts each process.
    commands: [Vec<String>; 3],
    processes: Vec<Process>,
}

impl Pods {
    /// Starts the first `running` of three local processes.
    fn start(test: &str, running: usize) -> Pods {
        let addresses = [(); 3].map(|()| free_address());
        Pods::start_at(test, running, addresses, [(); 3].map(|()| vec!["env".to_owned()]))
    }

    fn start_at(test: &str, running: usize, addresses: [String; 3], commands: [Vec<String>; 3]) -> Pods {
        let directory = Directory::new(test);
        let seeds = addresses.join(",");
        let mut pods = Pods { directory, seeds, commands, processes: Vec::new() };
        pods.processes = (0..running).map(|index| pods.process(index)).collect();
        pods
    }

    fn process(&self, index: usize) -> Process {
        let address = self.seeds.split(',').nth(index).unwrap();
        let directory = format!("data-{index}");
        let runtime = [Runtime::Tokio, Runtime::Smol][index % 2];
        let [program, arguments @ ..] = &*self.commands[index] else { unreachable!() };
        let mut command = Command::new(program);
        command.args(arguments).arg(crate::process::program("jobs")).args([address, &directory, &self.seeds]);
        command.current_dir(self.directory.path());
        Process::run(runtime, command, &format!("jobs at {address}"))
    }

    fn restart(&mut self, index: usize) {
        self.processes[index] = self.process(index);
    }

    /// Waits for a report with a fencing token greater than `above`. Returns the index of the process and its
    /// token.
    fn owner(&self, above: u64) -> (usize, u64) {
        let owner = || {
            (0..self.processes.len()).find_map(|index| {
                Some((index, self.fences(index).last().copied().filter(|fence| *fence > above)?))
            })
        };
        wait_for(&format!("a fencing token above {above}"), owner).unwrap()
    }

    fn fences(&self, index: usize) -> Vec<u64> {
        let fence = |line: &String| line.rsplit(' ').next().unwrap().parse().unwrap();
        self.processes[index].printed().iter().map(fence).collect()
    }

    /// Asserts that no report appears twice in the output of the current processes.
    fn assert_reported_once(&self, fence: u64) {
        let mut reports: Vec<String> = self.processes.iter().flat_map(Process::printed).collect();
        let all = reports.len();
        reports.sort_by_key(|line| line.split(' ').nth(1).unwrap().to_owned());
        reports.dedup_by_key(|line| line.split(' ').nth(1).unwrap().to_owned());
        assert_eq!(reports.len(), all, "duplicate reports; the last fencing token is {fence}");
    }
}

#[test]
fn first_start_warns_while_only_two_of_three_nodes_are_up() {
    let mut pods = Pods::start("first-start", 2);
    let warning = pods.processes[0].wait_log("the first start of a store waits");
    assert!(warning.contains("WARN") && warning.contains("waits for 3 nodes"), "{warning}");
    assert!(warning.contains("has found 2"), "{warning}");
    pods.processes.push(pods.process(2));
    pods.owner(0);
}

#[test]
#[ignore = "slow"]
fn a_job_runs_in_one_process_when_its_owner_dies_pauses_or_stops() {
    let mut pods = Pods::start("jobs", 3);
    let (killed, fence) = pods.owner(0);
    pods.processes[killed].kill();
    let (paused, fence) = pods.owner(fence);
    assert_ne!(paused, killed);
    pods.restart(killed);

    pods.processes[paused].signal("STOP");
    let (stopped, fence) = pods.owner(fence);
    assert_ne!(stopped, paused);
    pods.processes[paused].signal("CONT");
    pods.processes[paused].wait_log("lost the lease \"report\"");

    assert!(pods.processes[stopped].terminate().success());
    let (last, fence) = pods.owner(fence);
    assert_ne!(last, stopped);

    pods.assert_reported_once(fence);
}

/// A one-way partition: the lease holder still receives everything, but all packets that it sends are
/// dropped.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs network namespaces"]
fn job_fails_over_when_owner_cannot_send() {
    let machines = match Machines::new("jobs", &["a", "b", "c"]) {
        Ok(machines) => machines,
        Err(error) => return skipped("a job on three machines", &error),
    };
    let key = format!("DEVTS_KEYS={}", devts::security::Keyring::generate().unwrap());
    let command = |index| machines.on(index).into_iter().chain(["env", &key]).map(str::to_owned).collect();
    let addresses = [1, 2, 3].map(|index| format!("10.78.0.{index}:2233"));
    let mut pods = Pods::start_at("jobs-machines", 3, addresses, [0, 1, 2].map(command));
    pods.processes.iter().for_each(|process| drop(process.wait_log(NOT_CREATED)));
    machines.run(0, &["env", &key, devts().to_str().unwrap(), "init", "10.78.0.1:2233"]).unwrap();

    let (muted, fence) = pods.owner(0);
    if let Err(error) = machines.mute(muted) {
        return skipped("a one-way partition (install nftables)", &error);
    }
    let (next, fence) = pods.owner(fence);
    assert_ne!(next, muted);
    pods.processes[muted].wait_log("lost the lease \"report\"");
    machines.unmute();

    // The unmuted node votes again, so there is still a quorum after the next owner is killed.
    pods.processes[next].kill();
    let (last, fence) = pods.owner(fence);
    assert_ne!(last, next);
    pods.assert_reported_once(fence);
}
