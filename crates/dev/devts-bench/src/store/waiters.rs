//! The cost of a command beside many tasks that wait for changes, as a multiple of its cost without them.

use super::cluster::{Cluster, Delays, Place};
use super::protocol::{Load, Sample, Side, Waiters, median};
use crate::Result;
use crate::rounds::Spread;
use std::path::Path;

/// The first row is the base of the others.
type Rows = [(&'static str, Waiters)];

const ON_DISK: &Rows = &[
    ("none", Waiters::None),
    ("`applied_after`, idle", Waiters::LaterIndexes),
    ("`applied_after`, all wake", Waiters::NextIndex),
    ("Tokio's `watch` channel, all wake", Waiters::Floor),
    ("`watch_leader`, idle", Waiters::Leader),
    ("`subscribe`, 10 000 idle", Waiters::OtherKeysOfEvents),
    ("`subscribe`, all wake", Waiters::KeyOfEvents),
];
const IN_MEMORY: &Rows = &[
    ("none", Waiters::None),
    ("`observe`, idle", Waiters::Constant),
    ("`observe`, all wake", Waiters::State),
    ("`observe_key`, idle", Waiters::OtherKeysOfState),
    ("`observe_key`, all wake", Waiters::KeyOfState),
    ("`subscribe`, 10 000 idle", Waiters::OtherKeysOfEvents),
    ("`subscribe`, all wake", Waiters::KeyOfEvents),
];
const OF_MAP: &Rows = &[
    ("none", Waiters::None),
    ("`watch`, idle", Waiters::OtherKeysOfMap),
    ("`watch`, all wake", Waiters::KeyOfMap),
];

pub(super) fn measure(directory: &Path, rounds: usize) -> Result {
    println!("| Side | Waiters | Median, µs | Ratio | CPU, µs | Ratio of CPU | Wake-ups per command |");
    println!("|---|---|---:|---:|---:|---:|---:|");
    for (side, rows) in [(Side::DiskMachine, ON_DISK), (Side::Machine, IN_MEMORY), (Side::Map, OF_MAP)] {
        compare(&Cluster::start(side, directory, Delays::default())?, rows, rounds)?;
    }
    Ok(())
}

fn compare(cluster: &Cluster, rows: &Rows, rounds: usize) -> Result {
    let side = cluster.side.name();
    let mut all: Vec<Vec<Sample>> = rows.iter().map(|_| Vec::new()).collect();
    for round in 1..=rounds {
        eprintln!("{round}/{rounds}  {side} with waiters");
        for ((_, waiters), samples) in rows.iter().zip(&mut all) {
            samples.push(cluster.run(Load::WriterBeside(*waiters), Place::Leader)?);
        }
    }
    for ((name, _), samples) in rows.iter().zip(&all) {
        let cells = |figure: fn(&Sample) -> f64| {
            let ratios = samples.iter().zip(&all[0]).map(|(sample, base)| figure(sample) / figure(base));
            format!("{:.0} | {:.2}", median(samples, figure), Spread::of(ratios).median)
        };
        let time = cells(|sample| sample.median_micros);
        let cpu = cells(|sample| sample.cpu_micros);
        println!("| {side} | {name} | {time} | {cpu} | {:.0} |", median(samples, |sample| sample.wake_ups));
    }
    Ok(())
}
