//! The benchmarks of web services. [`http`], [`restart`] and [`traffic`] measure a whole service.
//!
//! The subcommand `web`, in this file, compares single nodes with Redis. This process is then a member of a
//! devts cluster of three processes, and a client of Redis servers that it starts on loopback. Every workload
//! checks its results on both sides.

mod client;
mod http;
mod instances;
mod jobs;
mod memory;
mod report;
mod restart;
mod role;
mod rounds;
mod server;
mod service;
mod streams;
mod traffic;

use crate::Result;
use crate::flags::{Flags, Subcommand};
use devts_harness::Directory;
use report::Report;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Instant;

pub(crate) const SUBCOMMANDS: &[Subcommand] = &[
    http::SUBCOMMAND,
    restart::SUBCOMMAND,
    traffic::SUBCOMMAND,
    Subcommand { name: "web", arguments: "", help: HELP, run },
    service::SUBCOMMAND,
    jobs::MEMBER,
    memory::MEMBER,
    streams::MEMBER,
];

const HELP: &str = "\
compares single nodes with Redis, without HTTP

It needs redis-server in PATH.

--quick         run three short rounds per workload instead of five longer ones
--sessions N    number of sessions for `memory` [default: 200000]
--only A,B      run only these workloads [default: memory,queue,streams]
--dir PATH      where to keep the data of queues and streams. Choose a real disk [default: the temporary directory]
--svg PATH      also plot the ratios";

/// The options that `http`, `restart` and `web` have in common.
struct Options {
    quick: bool,
    sessions: u64,
    /// A new directory for all data.
    scratch: Directory,
    svg: Option<PathBuf>,
}

impl Options {
    fn read(flags: &Flags, default_sessions: u64) -> Result<Options> {
        Ok(Options {
            quick: flags.has("--quick"),
            sessions: flags.get("--sessions")?.map_or(default_sessions, NonZeroU64::get),
            svg: flags.get("--svg")?,
            scratch: Directory::within(&flags.get("--dir")?.unwrap_or_else(std::env::temp_dir), "web")?,
        })
    }

    fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// Returns how often `web` measures each side of a workload.
    fn rounds(&self) -> u64 {
        if self.quick { 3 } else { 5 }
    }
}

#[derive(Clone, Copy, Debug)]
enum Workload {
    Memory,
    Queue,
    Streams,
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(name: &str) -> Result<Workload, String> {
        match name {
            "memory" => Ok(Workload::Memory),
            "queue" => Ok(Workload::Queue),
            "streams" => Ok(Workload::Streams),
            _ => Err(format!("unknown workload {name}, see --help")),
        }
    }
}

fn run(flags: &Flags) -> Result {
    let options = Options::read(flags, 200_000)?;
    let workloads: Vec<Workload> = flags.list("--only", "memory,queue,streams")?;
    let start = Instant::now();
    println!("{} sessions, {}\n", options.sessions, server::version()?);
    let mut report = Report::default();
    let measured = devts_tokio::block_on(measure(&workloads, &options, &mut report))?;
    // The workloads that completed are worth printing even if a later one failed.
    print!("{report}");
    measured?;
    if let Some(path) = &options.svg {
        std::fs::write(path, report::plot(&report.rows))?;
    }
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Each workload starts and stops its own processes, so that it cannot disturb the next one.
async fn measure(workloads: &[Workload], options: &Options, report: &mut Report) -> Result {
    for workload in workloads {
        match workload {
            Workload::Memory => memory::measure(options, report).await?,
            Workload::Queue => jobs::measure(options, report).await?,
            Workload::Streams => streams::measure(options, report).await?,
        }
    }
    Ok(())
}
