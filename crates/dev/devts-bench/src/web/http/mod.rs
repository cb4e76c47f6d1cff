//! Compares the [service](super::service) on devts with the same service on Redis, under load from wrk.

mod routes;
mod side;
mod wrk;

use super::Options;
use super::instances::{INSTANCES, Instances};
use super::report::{self, Pair, Row, Unit};
use super::server::{self, Redis};
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::meter::memory_of;
use crate::rounds::Spread;
use routes::{ROUTES, Route};
use side::{CONNECTIONS, Side};
use std::time::Instant;
use wrk::Wrk;

pub(crate) const SUBCOMMAND: Subcommand = Subcommand { name: "http", arguments: "", help: HELP, run };

const HELP: &str = "\
compares an axum service on `Services` with the same service on Redis

Each side has three processes. It needs redis-server and wrk in PATH, and takes seven minutes.

--quick         run one short round per route instead of five
--durable       run Redis with `appendfsync always` instead of `everysec`
--sessions N    number of sessions that are used repeatedly [default: 3000]
--dir PATH      where to keep the data of both sides. Choose a real disk [default: the temporary directory]
--svg PATH      also plot the ratios";

const BASELINE: &str = "Redis";

fn run(flags: &Flags) -> Result {
    let options = Options::read(flags, 3_000)?;
    if options.sessions < INSTANCES as u64 {
        return Err(format!("invalid --sessions: each of the {INSTANCES} instances needs a session").into());
    }
    let start = Instant::now();
    let version = server::version()?;
    let wrk = Wrk::prepare(options.scratch())?;
    let fsync = if flags.has("--durable") { "always" } else { "everysec" };
    let settings = ["--appendonly", "yes", "--appendfsync", fsync];
    let redis = devts_tokio::block_on(Redis::replicated(options.scratch(), &settings))??;
    eprintln!("starting the instances, and creating {} sessions on each side", options.sessions);
    let on_devts = Instances::on_devts(options.scratch(), None)?;
    let on_redis = Instances::on_redis(options.scratch(), &redis.url)?;
    let idle_on_devts = largest_memory(&on_devts)?;
    let idle_on_redis = largest_memory(&on_redis)?;
    let mut devts = Side::fill(on_devts, options.sessions)?;
    let mut baseline = Side::fill(on_redis, options.sessions)?;

    println!("{} sessions. devts has a cluster key and data directories.", options.sessions);
    println!("{version} has two asynchronous replicas and `appendfsync {fsync}`, without encryption.");
    println!("An empty instance takes {idle_on_devts} MiB on devts, and {idle_on_redis} MiB on Redis.\n");
    println!(
        "| Route | devts | Redis | Ratio | Range of the ratio | p99 with {} connections | Median with one connection |",
        INSTANCES * CONNECTIONS
    );
    println!("|---|---:|---:|---:|---:|---|---|");
    let mut rows = Vec::new();
    for route in ROUTES {
        let results = compare(&options, &wrk, route, &mut devts, &mut baseline)?;
        print_row(&results);
        rows.extend([results.rate, results.latency]);
    }
    if let Some(path) = &options.svg {
        std::fs::write(path, report::plot(&rows))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// The measurements of one route.
struct Results {
    rate: Row,
    /// The 99th percentile of the latency while the throughput is measured.
    loaded_p99: Row,
    /// The median latency with a single connection.
    latency: Row,
}

/// Measures a route, alternating between the sides.
fn compare(
    options: &Options,
    wrk: &Wrk,
    route: Route,
    devts: &mut Side,
    redis: &mut Side,
) -> Result<Results> {
    let rounds = if options.quick { 1 } else { 5 };
    let seconds = if options.quick { 1 } else { 2 };
    let mut rate = Row::new(route.name, BASELINE, Unit::PerSecond);
    let mut loaded_p99 = Row::new(route.name, BASELINE, Unit::Microseconds);
    let mut latency = Row::new(route.name, BASELINE, Unit::Microseconds);
    for _ in 0..rounds {
        let on_devts = devts.loaded(wrk, route, seconds)?;
        let on_redis = redis.loaded(wrk, route, seconds)?;
        rate.push(Pair { devts: on_devts.rate, baseline: on_redis.rate });
        loaded_p99.push(Pair { devts: on_devts.p99, baseline: on_redis.p99 });
        latency.push(Pair { devts: devts.latency(wrk, route)?, baseline: redis.latency(wrk, route)? });
    }
    Ok(Results { rate, loaded_p99, latency })
}

fn print_row(Results { rate, loaded_p99, latency }: &Results) {
    let Spread { median, least, most } = rate.ratio();
    let both =
        |row: &Row| format!("{} against {}", row.median(|pair| pair.devts), row.median(|pair| pair.baseline));
    println!(
        "| {} | {} | {} | **{median:.2}** | {least:.2} - {most:.2} | {} | {} |",
        rate.workload,
        rate.median(|pair| pair.devts),
        rate.median(|pair| pair.baseline),
        both(loaded_p99),
        both(latency),
    );
}

/// Returns the resident memory of the largest instance, in MiB.
fn largest_memory(instances: &Instances) -> Result<u64> {
    let sizes = instances.process_ids().map(|process| Ok(memory_of(process)?.0));
    Ok(sizes.collect::<Result<Vec<u64>>>()?.into_iter().max().unwrap_or_default() >> 20)
}
