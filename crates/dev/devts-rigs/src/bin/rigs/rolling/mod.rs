//! `rolling [OLD_BINARY]`: a rolling upgrade from three ports per instance to one, and the rollback.
//!
//! Three instances each run a `Store`, a `Kv` and a third node, and write to both maps all the time. One
//! after another they are replaced by a `Process` with the same directories, and then replaced again by the
//! old binary. The exit code is 0 if, after every step, all instances can write and have every acknowledged
//! write.
//!
//! `.ci/upgrade` builds the old binary from this same source, which may therefore use only the API of the
//! release.
//!
//! ```sh
//! cargo run -p devts-rigs -- rolling   # this version with three ports stands in for the old binary
//! .ci/upgrade                          # the old binary is built from a release
//! ```

mod instance;
mod three_ports;

use crate::{Rig, TIMEOUT};
use devts::security::Keyring;
use devts::{Error, Process, Result};
use devts_examples::say;
use devts_harness::free_ports;
use devts_nodes::Kv;
use devts_nodes::store::Store;
use instance::Instance;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Termination};
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "rolling", arguments: "[OLD_BINARY]", main: || main().report() };

const INSTANCES: usize = 3;
const NODES_PER_INSTANCE: usize = 3;
/// How many more writes each instance must complete on each map after every step.
const PROGRESS: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Version {
    ThreePorts,
    OnePort,
}

fn main() -> Result {
    let argument = std::env::args().nth(2);
    match argument.as_deref() {
        Some("--three-ports") => three_ports::main(),
        Some("--one-port") => one_port(),
        _ => upgrade_and_roll_back(argument.map(PathBuf::from)),
    }
}

fn one_port() -> Result {
    three_ports::init_logging();
    devts::block_on(async {
        let process = Process::from_env()?;
        let store = process.join(Store::open(process.path("store")?)?).await?;
        let kv = process.join(Kv::default()).data(process.path("kv")?).await?;
        process.join(three_ports::Chat).await?;
        process.run_until(three_ports::work(store, kv)).await
    })
}

fn upgrade_and_roll_back(old_binary: Option<PathBuf>) -> Result {
    let directory = std::env::temp_dir().join(format!("devts-rolling-{}", std::process::id()));
    std::fs::create_dir(&directory)?;
    say(format_args!("the data and logs are in {}", directory.display()));
    let first_port = free_ports(INSTANCES * NODES_PER_INSTANCE)?;
    let deployment = Deployment { directory, old_binary, first_port, keys: Keyring::generate()? };
    let mut acknowledged = BTreeSet::new();
    let mut versions = [Version::ThreePorts; INSTANCES];
    let instances = (0..INSTANCES).map(|index| deployment.start(index, Version::ThreePorts, 0));
    let mut instances = instances.collect::<Result<Vec<_>>>()?;
    settle(&mut instances, &versions, &mut acknowledged)?;

    for (generation, version) in [(1, Version::OnePort), (2, Version::ThreePorts)] {
        for index in 0..INSTANCES {
            instances[index].stop(&mut acknowledged)?;
            instances[index] = deployment.start(index, version, generation)?;
            versions[index] = version;
            settle(&mut instances, &versions, &mut acknowledged)?;
        }
    }
    drop(instances);
    Ok(std::fs::remove_dir_all(&deployment.directory)?)
}

/// Waits until every instance sees all nodes, has all writes that were acknowledged before this call, and has
/// completed new writes to both maps.
fn settle(instances: &mut [Instance], versions: &[Version], acknowledged: &mut BTreeSet<String>) -> Result {
    for instance in &mut *instances {
        instance.report(acknowledged)?; // collects the writes up to now
    }
    let expected = acknowledged.clone();
    let ports_of = |version: &Version| if *version == Version::OnePort { 1 } else { NODES_PER_INSTANCE };
    let ports: usize = versions.iter().map(ports_of).sum();
    let deadline = Instant::now() + TIMEOUT;
    for instance in instances {
        while let Some(problem) = find_problem(instance, ports, &expected, acknowledged)? {
            if Instant::now() > deadline {
                return Err(Error::msg(format!("with {versions:?}, {} {problem}", instance.name())));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    say(format_args!("{versions:?}: {ports} ports, all {} acknowledged writes are present", expected.len()));
    Ok(())
}

/// Returns why the instance has not settled yet, if it has not.
fn find_problem(
    instance: &mut Instance,
    ports: usize,
    expected: &BTreeSet<String>,
    acknowledged: &mut BTreeSet<String>,
) -> Result<Option<String>> {
    let report = instance.report(acknowledged)?;
    if report.members != INSTANCES * NODES_PER_INSTANCE || report.ports != ports {
        return Ok(Some(format!("sees {} members on {} ports", report.members, report.ports)));
    }
    if let Some(key) = expected.difference(&report.keys).next() {
        return Ok(Some(format!("is missing the acknowledged write {key}")));
    }
    let is_stalled = |map: &&str| {
        let prefix = format!("{map}/{}/", instance.name());
        acknowledged.difference(expected).filter(|key| key.starts_with(&prefix)).count() < PROGRESS
    };
    Ok(["store", "kv"].into_iter().find(is_stalled).map(|map| format!("cannot write to the {map}")))
}

/// The settings that all processes of a run share.
struct Deployment {
    directory: PathBuf,
    old_binary: Option<PathBuf>,
    /// Each instance has three consecutive ports from here on. A `Process` uses only the first of them.
    first_port: u16,
    keys: String,
}

impl Deployment {
    fn address(&self, index: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.first_port) + index * NODES_PER_INSTANCE)
    }

    fn start(&self, index: usize, version: Version, generation: u32) -> Result<Instance> {
        let name = format!("instance-{index}.{generation}");
        let old_binary = self.old_binary.clone().filter(|_| version == Version::ThreePorts);
        let mut command = Command::new(old_binary.map_or_else(std::env::current_exe, Ok)?);
        let seeds: Vec<String> = (0..INSTANCES).map(|index| self.address(index)).collect();
        command
            .arg(RIG.name)
            .arg(if version == Version::OnePort { "--one-port" } else { "--three-ports" })
            .env("DEVTS_SEEDS", seeds.join(","))
            .env("DEVTS_EXPECT", INSTANCES.to_string())
            .env("DEVTS_BIND", self.address(index))
            .env("DEVTS_KEYS", &self.keys)
            .env("DEVTS_DATA", self.directory.join(format!("data-{index}")));
        let log = File::create(self.directory.join(format!("{name}.log")))?;
        Instance::start(command, name, log)
    }
}
