//! Counts the CPU instructions per event, per request, per `Kv` operation, per call of a `Store` and per
//! record of a compaction, and the allocations per command. Fails if a count exceeds its reference or its
//! baseline in `kept.md`.
//!
//! The nodes run a deterministic workload in the simulator. valgrind counts for N and for 2N operations,
//! so that the difference excludes setup costs. The counts include the simulated network.
//!
//! The counts depend on the profile, the features and the rustc version, so use exactly these commands. They
//! do not depend on the machine as long as it has AVX2, because valgrind emulates a fixed CPU. valgrind
//! counts each byte of a long memory copy as one instruction.
//!
//! ```sh
//! cargo run --release -p devts-instructions            # compare with both
//! cargo run --release -p devts-instructions -- --write # update the baseline
//! ```

#![allow(clippy::print_stdout, reason = "this program reports its results on stdout")]

mod compaction;
mod kept;
mod kv;
mod store;
mod valgrind;

use devts::{Bytes, Error, Event, Node, Result};
use devts_sim::{Mode, Settings, World};
use futures_util::future::try_join_all;
use kept::Kept;
use serde::{Deserialize, Serialize};
use std::process::Command;
use std::time::Duration;
use valgrind::{Measurement, Unit};

/// The file with the reference and the baseline.
const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/kept.md");

/// The name of each workload and its number of operations per run.
const LOADS: [(&str, u64); 13] = [
    ("emit of 16 bytes, without another node", 20_000),
    ("event of 16 bytes to one node", 20_000),
    ("event of 4 KiB to one node", 2_000),
    ("request of 16 bytes", 1_000),
    ("request of 16 bytes, 64 at a time", 10_000),
    ("Kv read of 200 bytes", 2_000),
    ("Kv write of 200 bytes with a TTL, to one replica", 1_000),
    ("command of 128 bytes on three nodes", 500),
    ("command of 128 bytes on three nodes, 1024 at a time", 20 * 1024),
    ("read on three nodes", 500),
    ("read on three nodes, 1024 at a time", 20 * 1024),
    ("local read", 20_000),
    ("record of 250 bytes in a compaction", compaction::RECORDS),
];

/// The counts of allocations, each with the index of its workload of commands in [`LOADS`].
const ALLOCATIONS: [(&str, usize); 2] =
    [("allocations of a command", 7), ("allocations of a command, 1024 at a time", 8)];

fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [] => compare(false),
        [write] if write == "--write" => compare(true),
        [load, count] => play(load.parse()?, count.parse()?),
        _ => Err(Error::msg("usage: instructions [--write]")),
    }
}

/// Compares all counts with the reference and with the baseline. With `write`, the counts replace the
/// baseline.
fn compare(write: bool) -> Result {
    let mut kept: Kept = std::fs::read_to_string(KEPT)?.parse()?;
    let rustc = rustc()?;
    if !kept.is_from(&rustc) {
        let problem = format!("the counts are not those of {rustc}: {KEPT} says how to update them");
        if write {
            return Err(Error::msg(format!("cannot update the baseline, because {problem}")));
        }
        println!("SKIPPED: {problem}");
        return Ok(());
    }
    let mut regressions = String::new();
    // Start all runs in parallel, because valgrind takes seconds to start.
    let instructions =
        LOADS.into_iter().enumerate().map(|(load, (name, _))| (name, load, Unit::Instructions));
    let allocations = ALLOCATIONS.map(|(name, load)| (name, load, Unit::Allocations));
    let start =
        |(name, load, unit): (_, usize, _)| Ok((name, Measurement::start(unit, load, LOADS[load].1)?));
    for (name, measurement) in instructions.chain(allocations).map(start).collect::<Result<Vec<_>>>()? {
        let now = measurement.per_operation()?;
        let row = kept.row(name)?;
        println!("{}", row.describe(now));
        if write {
            row.baseline = now;
        }
        regressions.extend(row.regression(now).map(|regression| format!("\n{regression}")));
    }
    if write {
        std::fs::write(KEPT, kept.to_string())?;
    }
    if regressions.is_empty() {
        Ok(())
    } else {
        Err(Error::msg(format!("counts have regressed:{regressions}")))
    }
}

fn rustc() -> Result<String> {
    let output = Command::new("rustc").arg("--version").output()?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Runs a workload between nodes whose latency resembles that of loopback.
fn play(load: usize, count: u64) -> Result {
    let mut settings = Settings::default();
    settings.tick = Duration::from_micros(10);
    (settings.latency, settings.jitter) = (Duration::from_micros(20), Duration::ZERO);
    let world = World::with(1, settings, Mode::Hash);
    let [here, there] = ["n1", "n2"].map(|name| world.machine(name));
    world.block_on(async {
        match load {
            5 => return kv::read(here, there, count).await,
            6 => return kv::write(here, there, count).await,
            7 => return store::apply(&world, 1, count).await,
            8 => return store::apply(&world, 1024, count).await,
            9 => return store::read(&world, 1, count).await,
            10 => return store::read(&world, 1024, count).await,
            11 => return store::read_local(&world, count).await,
            12 => return compaction::compact(&world, count).await,
            _ => {}
        }
        let (done, ended) = async_channel::bounded(1);
        let node = devts::join((), Counter { left: 0, done: done.clone() }).runtime(here).await?;
        if load == 0 {
            for number in 0..count {
                node.emit(Small(number, 0.5)).await?;
            }
            return Ok(());
        }
        let other =
            devts::join(node.address(), Counter { left: count, done }).runtime(there).must_join().await?;
        let large = Bytes::from(vec![7; 4096]);
        let at_once = if load == 3 { 1 } else { 64 };
        let ask_in_turn = async |first| {
            for number in (first..count).step_by(at_once) {
                node.request(other.id(), Ask(number, 0.5)).await?;
            }
            Result::<()>::Ok(())
        };
        match load {
            1 => {
                for number in 0..count {
                    node.emit(Small(number, 0.5)).await?;
                }
            }
            2 => {
                for _ in 0..count {
                    node.emit(Large(large.clone())).await?;
                }
            }
            _ => return try_join_all((0..at_once as u64).map(ask_in_turn)).await.map(drop),
        }
        Ok(ended.recv().await?)
    })?
}

#[derive(Serialize, Deserialize, Event)]
#[event("small")]
struct Small(u64, f64);

#[derive(Serialize, Deserialize, Event)]
#[event("large")]
struct Large(Bytes);

#[derive(Serialize, Deserialize, Event)]
#[event("ask", reply = Small)]
struct Ask(u64, f64);

/// A node that counts events and responds to requests.
struct Counter {
    left: u64,
    done: async_channel::Sender<()>,
}

impl Counter {
    /// Always inlined, because the cost of a call would otherwise come and go with the partitioning of this
    /// program into codegen units, and look like a change in devts.
    #[inline(always)]
    fn count(&mut self) -> Result {
        self.left -= 1;
        if self.left == 0 { self.finish() } else { Ok(()) }
    }

    #[cold]
    #[inline(never)]
    fn finish(&self) -> Result {
        Ok(self.done.try_send(())?)
    }
}

#[devts::node("counter")]
impl Node for Counter {
    #[on]
    fn small(&mut self, _: Small) -> Result {
        self.count()
    }

    #[on]
    fn large(&mut self, _: Large) -> Result {
        self.count()
    }

    #[on]
    fn ask(&mut self, Ask(number, value): Ask) -> Small {
        Small(number, value)
    }
}
