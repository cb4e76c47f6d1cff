//! `power-failures ROUNDS`: tests that no acknowledged write is lost when real file systems lose power.
//!
//! Three instances write to each [`Kind`] of node, each on a [`Volume`](volume::Volume) of its own. In every
//! round, their power fails at each [`Moment`]. The rounds run on ext4, and then on XFS. The rig needs root
//! and `xfsprogs`, and prints `SKIPPED` otherwise.
//!
//! ```sh
//! cargo build --release -p devts-rigs && sudo target/release/rigs power-failures 3
//! ```

mod hosts;
mod nodes;
mod program;
mod volume;

use crate::{Rig, child};
use devts::Result;
use devts_examples::{argument, say};
use hosts::{EVERYONE, Hosts};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::thread::sleep;
use std::time::Duration;

pub(crate) const RIG: Rig = Rig { name: "power-failures", arguments: "ROUNDS", main };

/// Is set once the rig runs in a mount namespace of its own.
const ISOLATED: &str = "RIGS_IS_ISOLATED";
/// So many writes of one kind are more than a store keeps in its Raft log.
const FAR_BEHIND: usize = (40 << 20) / nodes::PADDING;

/// A way to keep data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Machine,
    DiskMachine,
    Kv,
    Node,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Machine, Kind::DiskMachine, Kind::Kv, Kind::Node];

    /// Returns the name of its directory, which also stands for it in the output of an instance.
    fn name(self) -> &'static str {
        match self {
            Kind::Machine => "machine",
            Kind::DiskMachine => "disk-machine",
            Kind::Kv => "kv",
            Kind::Node => "node",
        }
    }
}

/// When the power of all running instances fails.
#[derive(Clone, Copy, Debug)]
enum Moment {
    Writing,
    /// While they recover from an earlier failure.
    Restart,
    /// While one of them writes a checkpoint.
    Checkpoint(Kind),
    /// While one that has been down for long takes over the snapshot of a store.
    Snapshot(Kind),
}

fn main() -> ExitCode {
    if std::env::args().nth(2).as_deref() == Some(child::FLAG) {
        program::main()
    } else if std::env::var_os(ISOLATED).is_some() {
        devts_examples::run(async |_| {
            let rounds = argument(2, "ROUNDS")?;
            ["ext4", "xfs"].into_iter().try_for_each(|file_system| run(file_system, rounds))
        })
    } else {
        run_isolated()
    }
}

/// Runs the rig again in a mount namespace, so that its volumes are unmounted however it ends.
fn run_isolated() -> ExitCode {
    if let Err(error) = volume::check_requirements() {
        say(format_args!("SKIPPED: power failures need root, loop devices and xfsprogs: {error}"));
        return ExitCode::SUCCESS;
    }
    let error = Command::new("unshare").arg("--mount").args(std::env::args_os()).env(ISOLATED, "1").exec();
    eprintln!("cannot run unshare: {error}");
    ExitCode::FAILURE
}

fn run(file_system: &str, rounds: u32) -> Result {
    let mut moments = vec![Moment::Writing, Moment::Restart];
    moments.extend(Kind::ALL.map(Moment::Checkpoint));
    moments.extend([Kind::Machine, Kind::DiskMachine].map(Moment::Snapshot));
    let mut hosts = Hosts::create(file_system)?;
    hosts.start(&EVERYONE)?;
    for round in 1..=rounds {
        for moment in &moments {
            hosts.wait_for_writes(10)?;
            cut_power_at(*moment, &mut hosts)?;
            hosts.start(&EVERYONE)?;
            let writes = hosts.check()?;
            say(format_args!(
                "{file_system}, round {round}, {moment:?}: {writes} writes acknowledged, 0 lost"
            ));
        }
    }
    Ok(())
}

fn cut_power_at(moment: Moment, hosts: &mut Hosts) -> Result {
    let random_time = |limit: u64| Duration::from_millis(random() % limit);
    match moment {
        Moment::Writing => sleep(random_time(500)),
        Moment::Restart => {
            // The nodes start one after another, so each limit reaches further into the start.
            for limit in [30, 100, 300, 1000] {
                hosts.cut_power(&EVERYONE)?;
                hosts.start(&EVERYONE)?;
                sleep(random_time(limit));
            }
        }
        Moment::Checkpoint(kind) => hosts.wait_for_checkpoint(&EVERYONE, kind)?,
        Moment::Snapshot(kind) => {
            let straggler = EVERYONE[random() as usize % EVERYONE.len()];
            hosts.cut_power(&[straggler])?;
            hosts.wait_for_writes(FAR_BEHIND)?;
            hosts.start(&[straggler])?;
            match kind {
                Kind::DiskMachine => hosts.wait_for_install(straggler)?,
                _ => {
                    hosts.wait_for_transfer()?;
                    // A machine in memory stores a snapshot as a checkpoint.
                    hosts.wait_for_checkpoint(&[straggler], kind)?;
                }
            }
        }
    }
    hosts.cut_power(&EVERYONE)
}

/// Returns a random number, using `RandomState` to avoid a dependency.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
