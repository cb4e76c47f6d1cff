//! Durable commits, as a share of what a bare replicated log achieves.

use super::cluster::{Cluster, Delays, Place};
use super::protocol::{Call, Load, Sample, Side, median, ratio};
use crate::Result;
use std::path::Path;

/// The number of writers, and the size of their commands.
const LOADS: [(usize, usize); 4] = [(1, 128), BUSY, (1024, 128), (8, 16_000)];
/// The load that also runs at a follower.
const BUSY: (usize, usize) = (64, 128);

/// The rounds of one load on one side.
#[derive(Default)]
struct Samples {
    at_leader: Vec<Sample>,
    at_follower: Vec<Sample>,
}

pub(super) fn measure(directory: &Path, rounds: usize) -> Result {
    let start = |side| Cluster::start(side, directory, Delays::default());
    let clusters = Side::ALL.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    println!("| Writers | Bytes | Side | Per second | Share | Of | Median, µs | p99, µs |");
    println!("|---:|---:|---|---:|---:|---|---:|---:|");
    for (writers, bytes) in LOADS {
        let load = Load::Callers(writers, Call::Write { bytes });
        let mut samples = Side::ALL.map(|_| Samples::default());
        for round in 1..=rounds {
            eprintln!("{round}/{rounds}  {writers} writers with {bytes} bytes");
            for (cluster, samples) in clusters.iter().zip(&mut samples) {
                samples.at_leader.push(cluster.run(load, Place::Leader)?);
                if (writers, bytes) == BUSY && cluster.side != Side::Floor {
                    samples.at_follower.push(cluster.run(load, Place::Follower)?);
                }
            }
        }
        for (side, Samples { at_leader, at_follower }) in Side::ALL.iter().zip(&samples) {
            let head = format!("{writers} | {bytes} | {}", side.name());
            print_row(&head, at_leader, "the floor", &samples[0].at_leader);
            if !at_follower.is_empty() {
                print_row(&format!("{head}, at a follower"), at_follower, "its leader", at_leader);
            }
        }
    }
    Ok(())
}

fn print_row(head: &str, samples: &[Sample], base_name: &str, base: &[Sample]) {
    println!(
        "| {head} | {:.0} | {:.2} | {base_name} | {:.0} | {:.0} |",
        median(samples, |sample| sample.rate),
        ratio(samples, base),
        median(samples, |sample| sample.median_micros),
        median(samples, |sample| sample.p99_micros),
    );
}
