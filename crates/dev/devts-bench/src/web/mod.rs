//! The benchmarks of web services. [`http`], [`restart`] and [`traffic`] measure a whole service.
//!
//! The subcommand `web`, in this file, compares single nodes with Redis. This process is then a member of a
//! devts cluster of three processes, and a client of Redis servers that it starts on loopback. Every workload
//! checks its results on both sides.

mod client;
mod cluster;
pub(crate) mod http;
mod instances;
mod jobs;
mod options;
mod plot;
mod rate_limit;
mod report;
pub(crate) mod restart;
mod rounds;
mod server;
pub(crate) mod service;
mod sessions;
pub(crate) mod streams;
mod subscribers;
pub(crate) mod traffic;

pub(crate) use cluster::{MEMBER_SUBCOMMAND, run_member};

use crate::Result;
use options::{Options, Workload};
use report::Report;
use server::Scratch;
use std::time::Instant;

/// The subcommand for this benchmark.
pub(crate) const SUBCOMMAND: &str = "web";

const HELP: &str = "\
devts-bench web: compares three devts processes with Redis, on loopback. It needs redis-server in PATH

--quick         run three short rounds per workload instead of five longer ones
--sessions N    number of sessions [default: 200000]
--only A,B      run only these workloads: sliding, read, touch, login, memory, rate-limit, queue, streams,
                subscribers
--dir PATH      where to keep the data of queues and streams. Choose a real disk [default: the temporary directory]
--svg PATH      also plot the ratios";

/// Runs `web [OPTIONS]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let Some(options) = Options::parse(arguments, HELP, 200_000)? else { return Ok(()) };
    let start = Instant::now();
    println!("{} sessions, {}\n", options.sessions, server::version()?);
    let scratch = Scratch::create(&options.directory)?;
    let mut report = Report::default();
    let measured = devts_tokio::block_on(measure(&options, &scratch, &mut report))?;
    // The workloads that completed are worth printing even if a later one failed.
    print!("{report}");
    measured?;
    if let Some(path) = &options.svg {
        std::fs::write(path, plot::svg(&report.rows))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Each group of workloads starts and stops its own processes, so that it cannot disturb the next group.
async fn measure(options: &Options, scratch: &Scratch, report: &mut Report) -> Result {
    if sessions::WORKLOADS.into_iter().any(|workload| options.runs(workload)) {
        sessions::measure(options, scratch, report).await?;
    }
    if options.runs(Workload::RateLimit) {
        rate_limit::measure(options, scratch, report).await?;
    }
    if options.runs(Workload::Queue) {
        jobs::measure(options, scratch, report).await?;
    }
    if options.runs(Workload::Streams) {
        streams::measure(options, scratch, report).await?;
    }
    if options.runs(Workload::Subscribers) {
        subscribers::measure(options, report).await?;
    }
    Ok(())
}
