//! Linearizable reads against the writes of the same store, and local reads against a plain mutex.

use super::cluster::{Cluster, Delays, Place};
use super::protocol::{Call, Load, Sample, Side, WRITE, median, ratio};
use crate::Result;
use std::path::Path;

/// The calls of a row. The first row is the base of the others.
type Rows = [(&'static str, Call, Place)];

const LINEARIZABLE: &Rows = &[
    ("write at the leader", WRITE, Place::Leader),
    ("read at the leader", Call::Read, Place::Leader),
    ("read at a follower", Call::Read, Place::Follower),
];
const LOCAL: &Rows =
    &[("plain mutex", Call::ReadMutex, Place::Follower), ("read_local", Call::ReadLocal, Place::Follower)];

pub(super) fn measure(directory: &Path, rounds: usize) -> Result {
    println!("| Side | Callers | Call | Per second | Ratio | Median, µs |");
    println!("|---|---:|---|---:|---:|---:|");
    for side in [Side::Machine, Side::DiskMachine, Side::Map] {
        let cluster = Cluster::start(side, directory, Delays::default())?;
        for callers in [1, 64, 1024] {
            compare(&cluster, callers, LINEARIZABLE, rounds)?;
        }
        if side == Side::Machine {
            compare(&cluster, 1, LOCAL, rounds)?;
            compare(&cluster, 64, LOCAL, rounds)?;
        }
    }
    Ok(())
}

fn compare(cluster: &Cluster, callers: usize, rows: &Rows, rounds: usize) -> Result {
    let side = cluster.side.name();
    let mut all: Vec<Vec<Sample>> = rows.iter().map(|_| Vec::new()).collect();
    for round in 1..=rounds {
        eprintln!("{round}/{rounds}  {side} with {callers} callers");
        for ((_, call, place), samples) in rows.iter().zip(&mut all) {
            samples.push(cluster.run(Load::Callers(callers, *call), *place)?);
        }
    }
    for ((name, ..), samples) in rows.iter().zip(&all) {
        let rate = median(samples, |sample| sample.rate);
        let micros = median(samples, |sample| sample.median_micros);
        println!(
            "| {side} | {callers} | {name} | {rate:.0} | {:.2} | {micros:.2} |",
            ratio(samples, &all[0])
        );
    }
    Ok(())
}
