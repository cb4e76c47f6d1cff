//! Compares the writes of the SQLite example with those of hiqlite, which is SQLite on openraft.
//!
//! Each side is a cluster of three processes on loopback, without encryption and with its data in `TMPDIR`.
//! The writers run in the leader's process. All clusters stay up, and the sides take turns.
//!
//! ```sh
//! cargo run --release --manifest-path examples/sqlite/compare/Cargo.toml
//! ```

mod cluster;
mod limit;
mod replica;
mod table;

/// The state machine of the example, whose modules refer to each other through the crate's root.
#[path = "../../src"]
#[expect(dead_code, reason = "the comparison runs no queries")]
mod example {
    pub(crate) mod checkpoints;
    pub(crate) mod contents;
    pub(crate) mod damage;
    pub(crate) mod files;
    pub(crate) mod functions;
    pub(crate) mod import;
    pub(crate) mod machine;
    pub(crate) mod pages;
    pub(crate) mod prepared;
    pub(crate) mod request;
    pub(crate) mod rules;
    pub(crate) mod schema;
    pub(crate) mod session;
    pub(crate) mod sql;
    pub(crate) mod statement;
    pub(crate) mod values;
}

use cluster::Cluster;
use devts::Result;
use example::{
    checkpoints, contents, damage, files, functions, import, pages, prepared, request, rules, schema,
    session, sql, statement, values,
};
use replica::{Load, Outcome};
use std::path::Path;
use table::Side;

const ROUNDS: usize = 5;
const SMALL_ROW: usize = 128;
const LARGE_ROW: usize = 16_000;

struct Workload {
    name: &'static str,
    load: Load,
    figure: fn(Outcome) -> f64,
}

const WORKLOADS: [Workload; 3] = [
    Workload {
        name: "One writer, median latency in µs",
        load: Load { writers: 1, row_bytes: SMALL_ROW },
        figure: |outcome| outcome.median_micros,
    },
    Workload {
        name: "64 writers, per second",
        load: Load { writers: 64, row_bytes: SMALL_ROW },
        figure: |outcome| outcome.per_second,
    },
    Workload {
        name: "Filling with rows of 16 kB, MB/s",
        load: Load { writers: 8, row_bytes: LARGE_ROW },
        figure: |outcome| outcome.per_second * LARGE_ROW as f64 / 1e6,
    },
];

fn main() -> Result {
    if let Some(settings) = std::env::args().nth(1) {
        return replica::run(serde_json::from_str(&settings)?);
    }
    let directory = std::env::temp_dir().join(format!("devts-compare-{}", std::process::id()));
    std::fs::create_dir(&directory)?;
    let compared = compare(&directory);
    std::fs::remove_dir_all(&directory)?;
    compared
}

fn compare(directory: &Path) -> Result {
    let sides = [Side::Devts, Side::HiqliteWithFsync, Side::HiqliteByDefault];
    let mut clusters =
        sides.map(|side| Cluster::start(side, directory)).into_iter().collect::<Result<Vec<_>>>()?;
    let fsync = limit::fsync(directory)?;
    let round_trip = limit::round_trip()?;
    println!("An append with its fsync takes {fsync:.0} µs, and a round trip {round_trip:.0} µs.\n");
    println!("| | devts | hiqlite with fsync | Ratio | hiqlite by default | Ratio |");
    println!("|---|---:|---:|---:|---:|---:|");
    for Workload { name, load, figure } in WORKLOADS {
        let mut rounds: Vec<Vec<f64>> = Vec::new();
        for round in 1..=ROUNDS {
            eprint!("round {round} of {ROUNDS}\r");
            let figures = clusters.iter_mut().map(|cluster| cluster.run(load).map(figure));
            rounds.push(figures.collect::<Result<_>>()?);
        }
        let of = |side: usize| median(rounds.iter().map(|round| round[side]).collect());
        let ratio = |side: usize| median(rounds.iter().map(|round| round[0] / round[side]).collect());
        println!(
            "| {name} | {:.0} | {:.0} | {:.2} | {:.0} | {:.2} |",
            of(0),
            of(1),
            ratio(1),
            of(2),
            ratio(2)
        );
    }
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
