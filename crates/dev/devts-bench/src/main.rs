//! Compares devts with length-prefixed postcard over plain TCP. It measures events and requests between
//! processes on loopback, on each runtime, alternating between the two transports, and prints the results as
//! Markdown tables.
//!
//! ```sh
//! cargo run --release -p devts-bench              # five pairs of runs per size and runtime (minutes)
//! cargo run --release -p devts-bench -- --quick   # two pairs of short runs
//! cargo run --release -p devts-bench -- channels  # channels on slow and long links, against a TCP stream
//! cargo run --release -p devts-bench -- disk DIR  # persistent `Kv`: put throughput and startup time
//! cargo run --release -p devts-bench -- store DIR # commits and reads of a `Store`, against their limits
//! cargo run --release -p devts-bench -- state DIR # 1 GiB `Store` state: checkpoints and disk loss
//! cargo run --release -p devts-bench -- queue DIR # jobs through a queue of three processes
//!
//! cargo run --release -p devts-bench -- compaction DIR # a `Machine` of 50 and 500 MB at full load
//!
//! cargo run -p devts-bench -- overload   # successful calls against the offered load
//! cargo run -p devts-bench -- slow-nodes # a store with one slow replica
//!
//! cargo run --release -p devts-bench --features redis -- http    # an axum service, against Redis
//! cargo run --release -p devts-bench --features redis -- restart # a rolling restart of that service
//! cargo run --release -p devts-bench --features redis -- traffic # bytes per login, by number of instances
//! cargo run --release -p devts-bench --features redis -- web     # single nodes without HTTP, against Redis
//! ```
//!
//! With `--features allocations`, the first two commands also count the allocations of an event.
#![expect(clippy::print_stdout, reason = "the result is a table on stdout")]

mod bars;
mod channels;
mod chart;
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
mod plot;
mod process;
mod queue;
mod raw;
mod rounds;
mod state;
mod store;
mod stress;
mod table;
mod trio;
#[cfg(feature = "redis")]
mod web;

use options::Options;
use std::alloc::System;
use std::error::Error;
use std::process::ExitCode;
use std::time::Instant;

#[cfg_attr(feature = "allocations", global_allocator)]
static ALLOCATOR: &stats_alloc::StatsAlloc<System> = &stats_alloc::INSTRUMENTED_SYSTEM;

/// The benchmark's result type. Any error aborts the run.
type Result<T = (), E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.split_first() {
        Some((first, rest)) if first == child::SUBCOMMAND => child::run(rest),
        Some((first, rest)) if first == channels::SUBCOMMAND => channels::run(rest),
        Some((first, rest)) if first == disk::SUBCOMMAND => disk::run(rest),
        Some((first, rest)) if first == store::SUBCOMMAND => store::run(rest),
        Some((first, rest)) if first == store::member::SUBCOMMAND => store::member::run(rest),
        Some((first, rest)) if first == state::SUBCOMMAND => state::run(rest),
        Some((first, rest)) if first == trio::SUBCOMMAND => trio::run(rest),
        Some((first, rest)) if first == compaction::SUBCOMMAND => compaction::run(rest),
        Some((first, rest)) if first == compaction::member::SUBCOMMAND => compaction::member::run(rest),
        Some((first, rest)) if first == queue::SUBCOMMAND => queue::run(rest),
        Some((first, rest)) if first == queue::MEMBER_SUBCOMMAND => queue::run_member(rest),
        Some((first, rest)) if first == stress::overload::SUBCOMMAND => stress::overload::run(rest),
        Some((first, rest)) if first == stress::slow_nodes::SUBCOMMAND => stress::slow_nodes::run(rest),
        Some((first, rest)) if first == stress::member::SUBCOMMAND => stress::member::run(rest),
        #[cfg(feature = "redis")]
        Some((first, rest)) if first == web::SUBCOMMAND => web::run(rest),
        #[cfg(feature = "redis")]
        Some((first, rest)) if first == web::MEMBER_SUBCOMMAND => web::run_member(rest),
        #[cfg(feature = "redis")]
        Some((first, rest)) if first == web::http::SUBCOMMAND => web::http::run(rest),
        #[cfg(feature = "redis")]
        Some((first, rest)) if first == web::restart::SUBCOMMAND => web::restart::run(rest),
        #[cfg(feature = "redis")]
        Some((first, rest)) if first == web::traffic::SUBCOMMAND => web::traffic::run(rest),
        #[cfg(feature = "redis")]
        Some((first, _)) if first == web::service::SUBCOMMAND => web::service::run(),
        #[cfg(feature = "redis")]
        Some((first, _)) if first == web::streams::MEMBER_SUBCOMMAND => web::streams::run_member(),
        #[cfg(not(feature = "redis"))]
        Some((first, _)) if ["http", "restart", "traffic", "web"].contains(&first.as_str()) => {
            Err(format!("{first} needs a build with `--features redis`").into())
        }
        _ => measure(&arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("devts-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure(arguments: &[String]) -> Result {
    let Some(options) = Options::parse(arguments)? else {
        println!("{}", options::HELP);
        return Ok(());
    };
    let start = Instant::now();
    let mut wait_budget = options.wait_budget;
    let cells = rounds::run(&options, &options.pair_loads(), &mut wait_budget)?;
    let fans = rounds::run(&options, &options.fan_loads(), &mut wait_budget)?;
    let idle = idle::run(&options)?;
    print!("{}", table::markdown(options.transports, &cells, &fans, &idle));
    if let Some(path) = &options.svg {
        std::fs::write(path, plot::svg(&cells))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}
