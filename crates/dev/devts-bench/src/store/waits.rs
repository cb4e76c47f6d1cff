//! The latency of calls on slow disks and links, beside the fsyncs and round trips that they need.

use super::cluster::Place::{Follower, Leader};
use super::cluster::{Cluster, Delays, Place};
use super::protocol::{Call, Load, Side, WRITE, median};
use crate::Result;
use std::path::Path;
use std::time::Duration;

struct Row {
    name: &'static str,
    load: Load,
    place: Place,
    /// The load at the other follower.
    beside: Option<Load>,
    limit_millis: u32,
}

const READS: Load = Load::Rate(200, Call::Read);
const WRITES: Load = Load::Rate(200, WRITE);

const fn row(name: &'static str, load: Load, place: Place, limit_millis: u32) -> Row {
    Row { name, load, place, beside: None, limit_millis }
}

const NETWORK_DISKS: Delays = Delays { fsync: Duration::from_millis(10), round_trip: Duration::ZERO };
/// A write needs half of the running fsync, and its own.
const ON_NETWORK_DISKS: [Row; 4] = [
    Row { beside: Some(WRITES), ..row("read beside writes, at the leader", READS, Leader, 0) },
    Row { beside: Some(WRITES), ..row("read beside writes, at a follower", READS, Follower, 0) },
    row("500 writes a second, at the leader", Load::Rate(500, WRITE), Leader, 15),
    row("500 writes a second, at a follower", Load::Rate(500, WRITE), Follower, 15),
];

const DISTANCE: Delays = Delays { fsync: Duration::from_millis(2), round_trip: Duration::from_millis(40) };
const AT_A_DISTANCE: [Row; 4] = [
    row("read at the leader", READS, Leader, 40),
    row("read at a follower", READS, Follower, 40),
    row("200 writes a second, at the leader", WRITES, Leader, 42),
    row("200 writes a second, at a follower", WRITES, Follower, 42),
];

pub(super) fn measure(directory: &Path, rounds: usize) -> Result {
    println!("| Fsync | Round trip | Call | Limit, ms | Machine, ms | DiskMachine, ms |");
    println!("|---:|---:|---|---:|---:|---:|");
    for (delays, rows) in [(NETWORK_DISKS, ON_NETWORK_DISKS), (DISTANCE, AT_A_DISTANCE)] {
        let start = |side| Cluster::start(side, directory, delays);
        let clusters = [start(Side::Machine)?, start(Side::DiskMachine)?];
        for Row { name, load, place, beside, limit_millis } in rows {
            let mut all = [Vec::new(), Vec::new()];
            for round in 1..=rounds {
                eprintln!("{round}/{rounds}  {name}");
                for (cluster, samples) in clusters.iter().zip(&mut all) {
                    samples.push(cluster.run_beside(load, place, beside)?);
                }
            }
            let [in_memory, on_disk] =
                all.map(|samples| median(&samples, |sample| sample.median_micros) / 1e3);
            let [fsync, round_trip] = [delays.fsync, delays.round_trip].map(|delay| delay.as_millis());
            println!(
                "| {fsync} ms | {round_trip} ms | {name} | {limit_millis} | {in_memory:.1} | {on_disk:.1} |"
            );
        }
    }
    Ok(())
}
