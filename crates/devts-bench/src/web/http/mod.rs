//! Compares the [service](super::service) on devts with the same service on Redis, under load from wrk.

mod wrk;

use super::instances::{self, INSTANCES, Instance};
use super::options::Options;
use super::plot;
use super::report::{Pair, Row, Unit};
use super::server::{self, Redis, Scratch};
use crate::Result;
use crate::rounds::Spread;
use std::path::PathBuf;
use std::time::Instant;
use wrk::Wrk;

/// The subcommand for this benchmark.
pub(crate) const SUBCOMMAND: &str = "http";

const HELP: &str = "\
devts-bench http: compares an axum service on `Services` with the same service on Redis, in three
processes each. It needs redis-server and wrk in PATH, and takes three minutes

--quick         run one short round per route instead of five
--sessions N    number of sessions that the requests use [default: 3000]
--dir PATH      where to keep the data of both sides. Choose a real disk [default: the temporary directory]
--svg PATH      also plot the ratios";

/// Logins come last, because they leave many sessions behind.
const ROUTES: [(&str, &str); 6] = [
    ("/plain", "No session"),
    ("/read", "Read the session"),
    ("/sliding", "Read it, with sliding expiry"),
    ("/limited", "Read it, and check a rate limit"),
    ("/change", "Change the session"),
    ("/login", "Log in"),
];
/// The connections to each instance when the throughput is measured.
const CONNECTIONS: usize = 21;
const BASELINE: &str = "Redis";

/// Runs `http [OPTIONS]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let Some(options) = Options::parse(arguments, HELP, 3_000)? else { return Ok(()) };
    if options.sessions < INSTANCES as u64 {
        return Err(format!("invalid --sessions: each of the {INSTANCES} instances needs a session").into());
    }
    let start = Instant::now();
    let version = server::version()?;
    let scratch = Scratch::create(&options.directory)?;
    let wrk = Wrk::prepare(&scratch)?;
    let settings = ["--appendonly", "yes", "--appendfsync", "everysec"];
    let redis = devts_tokio::block_on(Redis::replicated(&scratch, &settings))??;
    eprintln!("starting the instances, and creating {} sessions on each side", options.sessions);
    let devts = Side::fill(instances::on_devts(&scratch, None)?, &scratch, options.sessions)?;
    let baseline = Side::fill(instances::on_redis(&redis.url)?, &scratch, options.sessions)?;

    println!("{} sessions. devts has a cluster key and data directories.", options.sessions);
    println!("{version} has two asynchronous replicas and `appendfsync everysec`, without encryption.\n");
    println!("| Route | devts | Redis | Ratio | Range of the ratio | Median latency with one connection |");
    println!("|---|---:|---:|---:|---:|---|");
    let mut rows = Vec::new();
    for route in ROUTES {
        let [rate, latency] = compare(&options, &wrk, route, [&devts, &baseline])?;
        print_row(&rate, &latency);
        rows.extend([rate, latency]);
    }
    if let Some(path) = &options.svg {
        std::fs::write(path, plot::svg(&rows))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Measures the throughput and the latency of a route, alternating between the sides.
fn compare(
    options: &Options,
    wrk: &Wrk,
    route: (&str, &str),
    [devts, baseline]: [&Side; 2],
) -> Result<[Row; 2]> {
    let (path, name) = route;
    let rounds = if options.quick { 1 } else { 5 };
    let seconds = if options.quick { 1 } else { 2 };
    let mut rate = Row::new(name, BASELINE, Unit::PerSecond);
    let mut latency = Row::new(name, BASELINE, Unit::Microseconds);
    for _ in 0..rounds {
        rate.push(Pair {
            devts: devts.rate(wrk, path, seconds)?,
            baseline: baseline.rate(wrk, path, seconds)?,
        });
        latency.push(Pair { devts: devts.latency(wrk, path)?, baseline: baseline.latency(wrk, path)? });
    }
    Ok([rate, latency])
}

fn print_row(rate: &Row, latency: &Row) {
    let Spread { median, least, most } = rate.ratio();
    println!(
        "| {} | {} | {} | **{median:.2}** | {least:.2} - {most:.2} | {} against {} |",
        rate.workload,
        rate.median(|pair| pair.devts),
        rate.median(|pair| pair.baseline),
        latency.median(|pair| pair.devts),
        latency.median(|pair| pair.baseline),
    );
}

/// The instances of one side, each with the file of the cookies that its requests carry.
struct Side(Vec<(Instance, PathBuf)>);

impl Side {
    fn fill(instances: Vec<Instance>, scratch: &Scratch, sessions: u64) -> Result<Side> {
        let mut shares = instances::fill(&instances, sessions)?;
        // Without sticky sessions, an instance mostly serves sessions that it has not created.
        shares.rotate_left(1);
        let instances = instances.into_iter().zip(shares).map(|(instance, cookies)| {
            let file = scratch.path(&format!("cookies-{}", instance.port));
            std::fs::write(&file, cookies.join("\n"))?;
            Ok((instance, file))
        });
        Ok(Side(instances.collect::<Result<_>>()?))
    }

    /// Returns the requests per second of all instances together.
    fn rate(&self, wrk: &Wrk, path: &str, seconds: u32) -> Result<f64> {
        let runs = (0..INSTANCES).map(|index| self.start_load(wrk, index, path, CONNECTIONS, seconds));
        runs.collect::<Result<Vec<_>>>()?.into_iter().map(|run| Ok(run.finish()?.rate)).sum()
    }

    /// Returns the median latency on a single connection, in microseconds.
    fn latency(&self, wrk: &Wrk, path: &str) -> Result<f64> {
        Ok(self.start_load(wrk, 0, path, 1, 1)?.finish()?.median_latency)
    }

    fn start_load(
        &self,
        wrk: &Wrk,
        index: usize,
        path: &str,
        connections: usize,
        seconds: u32,
    ) -> Result<wrk::Run> {
        let (instance, cookies) = &self.0[index];
        // With a cookie, a login would change an existing session.
        let cookies = (path != "/login").then_some(cookies.as_path());
        wrk.start(format!("http://127.0.0.1:{}{path}", instance.port), cookies, connections, seconds)
    }
}
