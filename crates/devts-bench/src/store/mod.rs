//! Measures durable commits of a three-process `Store`, as a share of what a bare replicated log achieves.
//!
//! Each side has its own three processes, which are idle while another side is measured.

mod floor;
mod machines;
pub(crate) mod member;

use crate::Result;
use crate::process::{start_child, three_ports};
use crate::rounds::Spread;
use devts_harness::Child;
use member::{Load, Sample, Side};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The subcommand for this benchmark.
pub(crate) const SUBCOMMAND: &str = "store";

const ROUNDS: usize = 5;
/// Lets the background work of the previous side complete.
const PAUSE: Duration = Duration::from_millis(300);
const WARM_UP: Load = Load { writers: 8, bytes: 128 };

const LOADS: [Load; 4] = [
    Load { writers: 1, bytes: 128 },
    BUSY,
    Load { writers: 1024, bytes: 128 },
    Load { writers: 8, bytes: 16_000 },
];
/// The load that also runs at a follower.
const BUSY: Load = Load { writers: 64, bytes: 128 };

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Leader,
    Follower,
}

/// The rounds of one load on one side.
#[derive(Default)]
struct Samples {
    at_leader: Vec<Sample>,
    at_follower: Vec<Sample>,
}

/// Runs `store DIRECTORY [ROUNDS]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let directory = PathBuf::from(arguments.first().ok_or("store requires a directory, see --help")?);
    let rounds = arguments.get(1).map_or(Ok(ROUNDS), |rounds| rounds.parse());
    let rounds = rounds.ok().filter(|rounds| *rounds > 0).ok_or("ROUNDS must be a positive number")?;
    let directory = directory.join("devts");
    std::fs::create_dir_all(directory.parent().unwrap_or(&directory))?;
    std::fs::create_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let measured = measure(&directory, rounds);
    std::fs::remove_dir_all(directory)?;
    measured
}

fn measure(directory: &Path, rounds: usize) -> Result {
    let mut clusters =
        Side::ALL.iter().map(|side| Cluster::start(*side, directory)).collect::<Result<Vec<_>>>()?;
    println!("| Writers | Bytes | Side | Per second | Share | Of | Median, µs | p99, µs |");
    println!("|---:|---:|---|---:|---:|---|---:|---:|");
    for load in LOADS {
        let mut samples = Side::ALL.map(|_| Samples::default());
        for round in 1..=rounds {
            eprintln!("{round}/{rounds}  {} writers with {} bytes", load.writers, load.bytes);
            for (cluster, samples) in clusters.iter_mut().zip(&mut samples) {
                samples.at_leader.push(cluster.run(load, Place::Leader)?);
                if load == BUSY && cluster.side != Side::Floor {
                    samples.at_follower.push(cluster.run(load, Place::Follower)?);
                }
            }
        }
        for (side, Samples { at_leader, at_follower }) in Side::ALL.iter().zip(&samples) {
            print_row(load, side.name(), at_leader, "the floor", &samples[0].at_leader);
            if !at_follower.is_empty() {
                print_row(
                    load,
                    &format!("{}, at a follower", side.name()),
                    at_follower,
                    "its leader",
                    at_leader,
                );
            }
        }
    }
    Ok(())
}

fn print_row(
    Load { writers, bytes }: Load,
    name: &str,
    samples: &[Sample],
    base_name: &str,
    base: &[Sample],
) {
    let median = |figure: fn(&Sample) -> f64| Spread::of(samples.iter().map(figure)).median;
    let share = Spread::of(samples.iter().zip(base).map(|(sample, base)| sample.rate / base.rate)).median;
    println!(
        "| {writers} | {bytes} | {name} | {:.0} | {share:.2} | {base_name} | {:.0} | {:.0} |",
        median(|sample| sample.rate),
        median(|sample| sample.median_micros),
        median(|sample| sample.p99_micros),
    );
}

/// The three processes of one side.
struct Cluster {
    side: Side,
    members: Vec<Child>,
}

impl Cluster {
    fn start(side: Side, directory: &Path) -> Result<Cluster> {
        let ports = three_ports()?;
        let spawn = |index: usize| {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([member::SUBCOMMAND, side.name(), &index.to_string()]);
            command.arg(directory.join(format!("{}-{index}", side.name()))).args(&ports);
            start_child(command)
        };
        let members = (0..ports.len()).map(spawn).collect::<Result<Vec<_>>>()?;
        members[0].query(WARM_UP)?;
        Ok(Cluster { side, members })
    }

    fn run(&mut self, load: Load, place: Place) -> Result<Sample> {
        std::thread::sleep(PAUSE);
        for process in &self.members {
            if process.query(member::LEADS)?.parse::<bool>()? == (place == Place::Leader) {
                return process.query(load)?.parse();
            }
        }
        Err(format!("the side `{}` has lost its leader", self.side.name()).into())
    }
}
