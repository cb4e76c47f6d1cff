//! Measures how many jobs per second pass through a job queue of three processes.
//!
//! This process pushes the jobs, each with a call of its own, and all three run workers. A round lasts from
//! the first push until the completion of the last job is committed. Each process counts the runs of its
//! handler, and the benchmark fails unless they add up to the jobs that were pushed.

use crate::Result;
use crate::child::end_with_parent;
use crate::disk::{count_syncs, print};
use crate::host::Host;
use crate::process::{start_child, three_ports};
use bytes::Bytes;
use devts::Cluster;
use devts_harness::Child;
use devts_nodes::queue::{Queue, Queues, QueuesHandle};
use devts_nodes::store::{Store, status};
use devts_rt::Runtime;
use futures_util::future::try_join_all;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The subcommand for this benchmark.
pub(crate) const SUBCOMMAND: &str = "queue";
/// The subcommand that starts one of the other members.
pub(crate) const MEMBER_SUBCOMMAND: &str = "queue-member";

const ROUNDS: usize = 5;
const DEFAULT_JOBS: u64 = 30_000;
/// The load of this subcommand.
pub(crate) const BUSY: Load = Load { pushers: 64, workers: 64 };
pub(crate) static JOB: [u8; 128] = [7; 128];
/// A round fails if the queue has not drained this long after the last push.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The gauge with which each process reports the runs of its handler.
const RUNS_GAUGE: &str = "bench_runs";
const RUNS_INTERVAL: Duration = Duration::from_millis(200);
static RUNS: AtomicU64 = AtomicU64::new(0);

/// How many jobs are pushed and run at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) pushers: u64,
    /// The concurrency of the workers in each process.
    pub(crate) workers: usize,
}

/// Runs `queue DIRECTORY [JOBS]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let parent = PathBuf::from(arguments.first().ok_or("queue requires a directory, see --help")?);
    let jobs = arguments.get(1).map_or(Ok(DEFAULT_JOBS), |jobs| jobs.parse())?;
    let directory = parent.join("devts");
    std::fs::create_dir_all(&parent)?;
    std::fs::create_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let cluster = directory.clone();
    let measured = Host::TokioMulti.run(async move |runtime| measure(&runtime, &cluster, jobs).await);
    std::fs::remove_dir_all(directory)?;
    measured
}

/// Runs `queue-member DIRECTORY WORKERS PORT PORT PORT`, where the first port is this member's own.
pub(crate) fn run_member(arguments: &[String]) -> Result {
    let [directory, workers, ports @ ..] = arguments else {
        return Err("a member needs a directory and a number of workers".into());
    };
    let workers = workers.parse()?;
    let directory = PathBuf::from(directory);
    let ports = ports.to_vec();
    end_with_parent()?;
    Host::TokioMulti.run(async move |runtime| {
        let (queues, _) = start(&runtime, &directory, workers, &ports).await?;
        Ok(queues.store().node().stopped().await?)
    })
}

/// The member in this process, and the processes of the other two.
pub(crate) struct Members {
    pub(crate) queues: QueuesHandle,
    pub(crate) queue: Queue<Bytes>,
    _others: [Child; 2],
}

impl Members {
    pub(crate) async fn start(runtime: &Arc<dyn Runtime>, directory: &Path, load: Load) -> Result<Members> {
        let ports = three_ports()?;
        let spawn = |member: usize| {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg(MEMBER_SUBCOMMAND).arg(directory.join(member.to_string()));
            command.arg(load.workers.to_string()).args(ports.iter().cycle().skip(member).take(3));
            start_child(command)
        };
        let _others = [spawn(1)?, spawn(2)?];
        let (queues, queue) = start(runtime, &directory.join("0"), load.workers, &ports).await?;
        round(runtime, &queue, load, load.pushers).await?; // waits for the first election
        Ok(Members { queues, queue, _others })
    }
}

async fn start(
    runtime: &Arc<dyn Runtime>,
    directory: &Path,
    workers: usize,
    ports: &[String],
) -> Result<(QueuesHandle, Queue<Bytes>)> {
    let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let node = devts::join(addresses.join(","), Store::open(directory)?.machine::<Queues>());
    let queues = QueuesHandle::from(node.expect(3).bind(&*addresses[0]).runtime(runtime.clone()).await?);
    let queue = queues.queue::<Bytes>("bench");
    queue.workers(workers, async |job| {
        RUNS.fetch_add(1, Relaxed);
        if job == JOB[..] { Ok(()) } else { Err("the job is corrupt") }
    });
    let node = queues.store().node();
    node.spawn(publish_runs(Cluster::clone(node)));
    Ok((queues, queue))
}

async fn publish_runs(node: Cluster) {
    loop {
        node.set_gauge(RUNS_GAUGE, "jobs that this process has run", RUNS.load(Relaxed));
        node.sleep(RUNS_INTERVAL).await;
    }
}

/// Returns the runs of each process, starting with this one, once they add up to `jobs`.
async fn runs_by_process(node: &Cluster, jobs: u64) -> Result<Vec<u64>> {
    let mut members: Vec<_> = node.view().iter().map(|member| member.id).collect();
    members.sort_by_key(|member| *member != node.id());
    let mut runs = Vec::new();
    for _ in 0..25 {
        node.sleep(RUNS_INTERVAL).await;
        runs.clear();
        for member in &members {
            runs.push(node.stats_of(*member).await?.gauges.get(RUNS_GAUGE).copied().unwrap_or_default());
        }
        if runs.len() == 3 && runs.iter().sum::<u64>() == jobs {
            return Ok(runs);
        }
    }
    Err(format!("three processes should have run {jobs} jobs, but their runs are {runs:?}").into())
}

/// Returns the number of Raft log entries that this process has applied, and whether it is the leader.
async fn raft_status(node: &Cluster) -> Result<(u64, bool)> {
    let found = status(node).await.into_iter().find(|(id, _)| *id == node.id());
    let status = found.ok_or("this member is missing from its own view")?.1?;
    Ok((status.applied, status.leads))
}

async fn measure(runtime: &Arc<dyn Runtime>, directory: &Path, jobs: u64) -> Result {
    let members = Members::start(runtime, directory, BUSY).await?;
    let node = members.queues.store().node();
    let (applied_before, _) = raft_status(node).await?;
    let mut syncs = Vec::new();
    let mut rates = Vec::new();
    for number in 1..=ROUNDS {
        syncs.push(count_syncs(&directory.join("syncs"))?);
        rates.push(round(runtime, &members.queue, BUSY, jobs).await?);
        eprintln!("{number}/{ROUNDS}  {:.0} jobs/s", rates[number - 1]);
    }
    let total = ROUNDS as u64 * jobs;
    let (applied, leads) = raft_status(node).await?;
    let Load { pushers, workers } = BUSY;
    let runs = runs_by_process(node, pushers + total).await?;
    println!("| per second | median | min - max |\n|---|---:|---:|");
    print("fsyncs", syncs);
    print(&format!("jobs of {} B, {pushers} pushers, 3 × {workers} workers", JOB.len()), rates);
    println!("\nThe pushers ran on {}.", if leads { "the leader" } else { "a follower" });
    println!("Jobs run by each process, starting with that of the pushers: {runs:?}");
    println!("Raft log entries per job: {:.3}", (applied - applied_before) as f64 / total as f64);
    Ok(node.stop().await?)
}

/// Passes `jobs` jobs through the queue, and returns their rate.
pub(crate) async fn round(
    runtime: &Arc<dyn Runtime>,
    queue: &Queue<Bytes>,
    load: Load,
    jobs: u64,
) -> Result<f64> {
    let expected = queue.stats().await?.completed + jobs;
    let begun = Instant::now();
    let pusher = async |first: u64| -> Result {
        for _ in (first..jobs).step_by(load.pushers as usize) {
            queue.push(Bytes::from_static(&JOB)).await?;
        }
        Ok(())
    };
    try_join_all((0..load.pushers).map(pusher)).await?;
    let pushed = Instant::now();
    loop {
        let stats = queue.stats().await?;
        if stats.failures > 0 || pushed.elapsed() > DRAIN_TIMEOUT {
            return Err(format!("jobs have failed or did not complete: {stats:?}").into());
        }
        if stats.completed == expected {
            return Ok(jobs as f64 / begun.elapsed().as_secs_f64());
        }
        runtime.sleep(Duration::from_millis(5)).await;
    }
}
