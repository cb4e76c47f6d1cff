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

use crate::Rig;
use crate::parent::{require, require_writes, retry, secure, with_fleet};
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Fleet, free_ports};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Termination;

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
    let current = std::env::current_exe()?;
    match std::env::args().nth(2).as_deref() {
        Some("--three-ports") => instance::three_ports(),
        Some("--one-port") => instance::one_port(),
        old => with_fleet(RIG.name, INSTANCES, |fleet| {
            upgrade_and_roll_back(&mut secure(fleet)?, &old.map_or(current.clone(), PathBuf::from), &current)
        }),
    }
}

fn upgrade_and_roll_back(fleet: &mut Fleet, old: &Path, current: &Path) -> Result {
    let start = |fleet: &mut Fleet, index, version| match version {
        Version::ThreePorts => fleet.start(index, old, &[RIG.name, "--three-ports"]),
        Version::OnePort => fleet.start(index, current, &[RIG.name, "--one-port"]),
    };
    for index in 0..INSTANCES {
        fleet.set(index, instance::SECOND_PORT, free_ports(NODES_PER_INSTANCE - 1)?.to_string());
        start(fleet, index, Version::ThreePorts)?;
    }
    let mut versions = [Version::ThreePorts; INSTANCES];
    settle(fleet, &versions)?;

    for version in [Version::OnePort, Version::ThreePorts] {
        for index in 0..INSTANCES {
            fleet.stop(index)?;
            start(fleet, index, version)?;
            versions[index] = version;
            settle(fleet, &versions)?;
        }
    }
    Ok(())
}

/// Waits until every instance sees all nodes, has all writes that were acknowledged before this call, and has
/// completed new writes to both maps.
fn settle(fleet: &mut Fleet, versions: &[Version]) -> Result {
    for index in 0..INSTANCES {
        fleet.call(index, "view")?; // collects the writes up to now
    }
    let expected = fleet.reports("wrote").clone();
    let ports_of = |version: &Version| if *version == Version::OnePort { 1 } else { NODES_PER_INSTANCE };
    let ports: usize = versions.iter().map(ports_of).sum();
    retry(|| (0..INSTANCES).try_for_each(|index| check(fleet, index, ports, &expected)))
        .map_err(|error| Error::msg(format!("with {versions:?}, {error}")))?;
    say(format_args!("{versions:?}: {ports} ports, all {} acknowledged writes are present", expected.len()));
    Ok(fleet.check_reports(&["wrote"])?)
}

fn check(fleet: &mut Fleet, index: usize, ports: usize, expected: &BTreeSet<String>) -> Result {
    let view = fleet.call(index, "view")?;
    let members = INSTANCES * NODES_PER_INSTANCE;
    require(view == format!("{members} members on {ports} ports"), format!("instance {index} sees {view}"))?;
    require_writes(index, &fleet.call(index, "keys")?, expected)?;
    for map in ["store", "kv"] {
        let prefix = format!("{map}/{}/", fleet[index].name());
        let writes = fleet.reports("wrote").difference(expected).filter(|key| key.starts_with(&prefix));
        require(writes.count() >= PROGRESS, format!("instance {index} cannot write to the {map}"))?;
    }
    Ok(())
}
