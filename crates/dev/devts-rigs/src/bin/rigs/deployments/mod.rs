//! `deployments ROUNDS BURNERS`: upgrades and replaces three busy instances of `Services` with streams, while
//! `BURNERS` threads saturate the CPU.
//!
//! Each round starts a cluster, upgrades one instance after another to a release with a new machine command,
//! replaces all three at once by instances with empty disks, and stops the cluster. Like a platform, the rig
//! waits only for `can_serve()`. The exit code is 0 if every instance exits successfully, on request and
//! within 30 s, and if after each deployment every store has a quorum and all acknowledged data.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- deployments 10 $((2 * $(nproc)))
//! ```

mod instance;
mod releases;

use crate::Rig;
use crate::parent::{call_until_ok, require, require_writes, retry, secure, with_fleet};
use devts::Result;
use devts_examples::{argument, say};
use devts_harness::Fleet;
use releases::{First, Release, Second};
use std::process::Termination;
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig =
    Rig { name: "deployments", arguments: "ROUNDS BURNERS", main: || main().report() };

const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [3, 4, 5];
/// When a supervisor would kill a stopping instance.
const KILL_AFTER: Duration = Duration::from_secs(30);

fn main() -> Result {
    match std::env::args().nth(2).as_deref() {
        Some(First::FLAG) => instance::run::<First>(),
        Some(Second::FLAG) => instance::run::<Second>(),
        _ => run_rounds(argument(2, "the number of rounds")?, argument(3, "the number of CPU burners")?),
    }
}

fn run_rounds(rounds: usize, burners: usize) -> Result {
    for _ in 0..burners {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop()
            }
        });
    }
    for round in 1..=rounds {
        let summary = with_fleet(RIG.name, OLD.len() + NEW.len(), upgrade_and_replace)?;
        say(format_args!("round {round}: {summary}"));
    }
    Ok(())
}

/// Runs one round, and returns its summary.
fn upgrade_and_replace(fleet: Fleet) -> Result<String> {
    let fleet = &mut secure(fleet)?;
    start::<First>(fleet, &OLD)?;
    check(fleet)?;
    for index in OLD {
        stop(fleet, &[index])?;
        start::<Second>(fleet, &[index])?;
    }
    check(fleet)?;
    start::<Second>(fleet, &NEW)?;
    let replacement = stop(fleet, &OLD)?;
    let writes = check(fleet)?;
    let shutdown = stop(fleet, &NEW)?;
    Ok(format!(
        "all {writes} acknowledged writes are kept; the replaced instances stopped in {replacement:.1?}, and the \
         whole cluster in {shutdown:.1?}"
    ))
}

/// Starts instances together, with each other and the running ones as seeds, and waits until they can serve.
fn start<R: Release>(fleet: &mut Fleet, indexes: &[usize]) -> Result {
    let seeds = [&fleet.running(), indexes].concat();
    let seeds = Vec::from_iter(seeds.into_iter().map(|index| fleet.address(index).to_string()));
    fleet.set_for_all("DEVTS_SEEDS", &seeds.join(","));
    for &index in indexes {
        fleet.start(index, std::env::current_exe()?, &[RIG.name, R::FLAG])?;
    }
    probe(fleet, indexes)
}

fn probe(fleet: &mut Fleet, indexes: &[usize]) -> Result {
    indexes.iter().try_for_each(|index| call_until_ok(fleet, *index, "probe").map(drop))
}

/// Stops instances together, and returns how long that took.
fn stop(fleet: &mut Fleet, indexes: &[usize]) -> Result<Duration> {
    // This detects an instance that has exited by itself, even with code 0.
    probe(fleet, indexes)?;
    let started = Instant::now();
    indexes.iter().for_each(|index| fleet[*index].close_stdin());
    indexes.iter().try_for_each(|index| fleet.stop(*index))?;
    let took = started.elapsed();
    require(took < KILL_AFTER, format!("the instances {indexes:?} took {took:.1?} to stop"))?;
    Ok(took)
}

/// Checks that every instance can write to all stores and has all acknowledged writes, and that all
/// acknowledged jobs run. Returns the number of writes and jobs.
fn check(fleet: &mut Fleet) -> Result<usize> {
    // All must serve in the same sweep, and not merely one after the other.
    retry(|| Ok(fleet.running().into_iter().try_for_each(|index| fleet.call(index, "probe").map(drop))?))?;
    let expected = fleet.reports("wrote").clone();
    retry(|| {
        // A job may have run on any instance, so all must report before the first comparison.
        let mut listings = Vec::new();
        for index in fleet.running() {
            listings.push((index, fleet.call(index, "list")?));
        }
        let writes = || expected.difference(fleet.reports("ran"));
        listings.iter().try_for_each(|(index, listing)| require_writes(*index, listing, writes()))
    })?;
    Ok(expected.len())
}
