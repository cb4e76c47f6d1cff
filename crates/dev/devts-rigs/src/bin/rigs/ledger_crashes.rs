//! `ledger-crashes KILLS`: tests that the `ledger` example loses no acknowledged write when its nodes crash.
//!
//! While a client writes ledger entries, the three nodes are killed with SIGKILL at random moments, including
//! during startup. Every twentieth time, all three are killed at once. The exit code is 0 if every node has
//! every acknowledged entry at the end.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- ledger-crashes 100
//! ```

#[path = "../../../../../../examples/ledger.rs"]
mod ledger;

use crate::{RIG_VARIABLE, Rig};
use devts::{Builder, Node, NodeHandle, NodeId, Result};
use devts_examples::{argument, run, say};
use devts_harness::{Child, free_ports};
use ledger::{Book, Booked, Numbers};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "ledger-crashes", arguments: "KILLS", main };

fn main() -> ExitCode {
    // The rig starts each node by running itself with the example's three arguments.
    if std::env::var_os(RIG_VARIABLE).is_some() {
        return ledger::main();
    }
    run(async |runtime| {
        let first = free_ports(3)?;
        let seeds = [0, 1, 2].map(|node| format!("127.0.0.1:{}", first + node)).join(",");
        let client = devts::join(&*seeds, Client).runtime(runtime).guest();
        storm(argument(2, "KILLS")?, &seeds, client).await
    })
}

struct Client;

#[devts::node("client")]
impl Node for Client {
    #[on]
    fn booked(&mut self, _: Booked) {}
}

/// Returns a random number, using `RandomState` to avoid a dependency.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

async fn storm(kills: u32, seeds: &str, client: Builder<Client>) -> Result {
    let directory = std::env::temp_dir().join(format!("devts-ledger-{}", std::process::id()));
    std::fs::create_dir_all(&directory)?;
    let mut nodes = Vec::new();
    for address in seeds.split(',') {
        nodes.push(Process::start(address, &directory, seeds)?);
    }
    let client = client.await?;
    let mut booked = BTreeSet::new();
    let mut number = 0;
    for kill in 1..=kills {
        let all = kill % 20 == 0;
        let pause = Duration::from_millis(random() % if all { 3000 } else { 300 });
        let until = Instant::now() + pause;
        while Instant::now() < until {
            number += 1;
            if book(&client, number).await {
                booked.insert(number);
            }
        }
        let victim = random() as usize % nodes.len();
        let victims = nodes.iter_mut().enumerate().filter(|(at, _)| all || *at == victim);
        victims.map(|(_, node)| node).try_for_each(Process::restart)?;
        if kill % 20 == 0 {
            say(format_args!("{kill} kills, {} lines acknowledged", booked.len()));
        }
    }
    compare(&client, &booked).await?;
    client.stop().await?;
    drop(nodes);
    Ok(std::fs::remove_dir_all(directory)?)
}

fn ledgers(client: &NodeHandle<Client>) -> Vec<NodeId> {
    client.view().iter().filter(|member| member.kind == "ledger").map(|member| member.id).collect()
}

/// Writes an entry to one of the nodes, chosen round-robin. Returns whether the write was acknowledged.
async fn book(client: &NodeHandle<Client>, number: u64) -> bool {
    let nodes = ledgers(client);
    match nodes.get(number as usize % nodes.len().max(1)) {
        Some(node) => client.request(*node, Book(number, format!("line {number}"))).await.is_ok(),
        None => {
            client.sleep(Duration::from_millis(10)).await;
            false
        }
    }
}

/// Waits until all three nodes have every acknowledged entry.
async fn compare(client: &NodeHandle<Client>, booked: &BTreeSet<u64>) -> Result {
    let mut missing = BTreeMap::new();
    for _ in 0..300 {
        missing.clear();
        for node in ledgers(client) {
            let lost = match client.request(node, Numbers).await {
                Ok(numbers) => booked.difference(&numbers).count(),
                Err(_) => booked.len(),
            };
            missing.insert(node, lost);
        }
        if missing.len() == 3 && missing.values().all(|lost| *lost == 0) {
            say(format_args!("{} lines acknowledged, 0 lost", booked.len()));
            return Ok(());
        }
        client.sleep(Duration::from_millis(100)).await;
    }
    Err(devts::Error::msg(format!(
        "acknowledged lines were lost: {} in total, missing per node: {missing:?}",
        booked.len()
    )))
}

/// A ledger node that runs in a child process.
struct Process {
    command: Command,
    child: Child,
}

impl Process {
    fn start(address: &str, directory: &Path, seeds: &str) -> Result<Process> {
        let data_dir = directory.join(address.replace(['.', ':'], "-"));
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(address).arg(&data_dir).arg(seeds).stderr(File::create(data_dir.with_extension("log"))?);
        command.env(RIG_VARIABLE, RIG.name);
        let child = Child::adopt(address, command.spawn()?);
        Ok(Process { command, child })
    }

    /// Kills and restarts the process. Half of the time, it is killed a second time during startup.
    fn restart(&mut self) -> Result {
        let id = self.child.id();
        let pauses = [0, id % 50];
        let pauses = if id.is_multiple_of(2) { &pauses[..] } else { &pauses[..1] };
        for pause in pauses {
            std::thread::sleep(Duration::from_millis(u64::from(*pause)));
            self.child.kill();
            self.child = Child::adopt(self.child.name(), self.command.spawn()?);
        }
        Ok(())
    }
}
