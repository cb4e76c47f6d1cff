//! Compares devts with length-prefixed postcard over plain TCP. It measures events and requests between
//! processes on loopback, on each runtime, alternating between the two transports, and prints the results as
//! Markdown tables.
//!
//! ```sh
//! cargo run --release -p devts-bench              # five pairs of runs per size and runtime (minutes)
//! cargo run --release -p devts-bench -- --quick   # two pairs of short runs
//! cargo run --release -p devts-bench -- --help    # the options, and the other benchmarks
//! ```
#![expect(clippy::print_stdout, reason = "the result is a table on stdout")]

mod channels;
mod child;
mod cluster;
mod compaction;
mod core;
mod disk;
mod flags;
mod framed;
mod host;
mod idle;
mod lines;
mod meter;
mod options;
mod others;
mod pair;
mod payload;
mod place;
mod raw;
mod rounds;
mod state;
mod store;
mod stress;
mod table;
mod trio;
#[cfg(feature = "redis")]
mod web;

use flags::{Flags, Subcommand};
use options::Options;
use std::error::Error;
use std::process::ExitCode;
use std::time::Instant;

/// The benchmark's result type. Any error aborts the run.
type Result<T = (), E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

/// The benchmark that runs without a subcommand.
const EVENTS: Subcommand = Subcommand { name: "", arguments: "", help: options::HELP, run: measure };

const SUBCOMMANDS: &[Subcommand] = &[
    child::SUBCOMMAND,
    channels::SUBCOMMAND,
    disk::SUBCOMMAND,
    disk::FILLER,
    store::SUBCOMMAND,
    store::member::SUBCOMMAND,
    state::SUBCOMMAND,
    trio::SUBCOMMAND,
    compaction::SUBCOMMAND,
    compaction::member::SUBCOMMAND,
    stress::overload::SUBCOMMAND,
    stress::slow_nodes::SUBCOMMAND,
    stress::member::SUBCOMMAND,
];

/// The subcommands that need the feature `redis`.
const WEB_NAMES: [&str; 4] = ["http", "restart", "traffic", "web"];

fn main() -> ExitCode {
    match run(&Vec::from_iter(std::env::args().skip(1))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("devts-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[String]) -> Result {
    let all = SUBCOMMANDS.iter();
    #[cfg(feature = "redis")]
    let all = all.chain(web::SUBCOMMANDS);
    let name = words.first().map_or("", String::as_str);
    let (subcommand, words) = match all.clone().find(|subcommand| subcommand.name == name) {
        Some(subcommand) => (subcommand, &words[1..]),
        None if WEB_NAMES.contains(&name) => {
            return Err(format!("{name} needs a build with `--features redis`").into());
        }
        None => (&EVENTS, words),
    };
    if !words.iter().any(|word| word == "--help" || word == "-h") {
        return (subcommand.run)(&subcommand.parse(words)?);
    }
    println!("{}", subcommand.usage());
    if subcommand.name == EVENTS.name {
        println!("\nEach subcommand has its own --help. Those of web services need `--features redis`.");
        for other in all.filter(|other| !other.help.is_empty()) {
            println!("{}", other.usage().lines().next().unwrap_or_default());
        }
    }
    Ok(())
}

fn measure(flags: &Flags) -> Result {
    let options = Options::read(flags)?;
    let start = Instant::now();
    let mut wait_budget = options.wait_budget;
    let cells = rounds::run(&options, &options.pair_loads(), &mut wait_budget)?;
    let fans = rounds::run(&options, &options.fan_loads(), &mut wait_budget)?;
    let idle = idle::run(&options)?;
    print!("{}", table::markdown(options.transports, &cells, &fans, &idle));
    if let Some(path) = &options.svg {
        std::fs::write(path, table::plot(&cells))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}
