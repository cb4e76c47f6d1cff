//! Measures the job queue of devts against Redis's reliable queue pattern, with comparable durability.
//!
//! With devts, this process is a follower. It pushes the jobs, each with a call of its own, and all three
//! processes run workers. On both sides, a round lasts from the first push until the completion of the last
//! job is on a quorum.

use super::Options;
use super::report::{Pair, Report, Row, Unit};
use super::role::Role;
use super::rounds::{TIMEOUT, join};
use super::server::{DURABLE, QUORUM_REPLICAS, Redis, connect, replicate};
use crate::Result;
use crate::child::end_with_parent;
use crate::disk::count_syncs;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::place::{Place, start_peers};
use async_channel::Receiver;
use bytes::Bytes;
use devts_nodes::queue::{Queue, Queues, QueuesHandle};
use devts_nodes::store::Store;
use devts_rt::Runtime;
use devts_tokio::Tokio;
use futures_util::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, Direction};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The subcommand that starts one of the other members, with the concurrency of its workers.
pub(super) const MEMBER: Subcommand = Subcommand::member("queue-member", run_member);

static JOB: [u8; 128] = [7; 128];
/// The list of jobs that no worker has claimed.
const WAITING: &str = "waiting";
/// A job starts with its number, because Redis acknowledges a job by its value.
const ID_SIZE: usize = size_of::<u64>();

/// How many jobs are pushed and run at a time.
#[derive(Clone, Copy, Debug)]
struct Load {
    pushers: u64,
    /// The concurrency of the workers in each process.
    workers: usize,
}

/// Each load with the number of jobs in a round, which then takes a few seconds. The manual's examples have
/// four workers per instance.
const LOADS: [(Load, u64); 3] = [
    (Load { pushers: 1, workers: 4 }, 2_000),
    (Load { pushers: 64, workers: 4 }, 8_000),
    (Load { pushers: 64, workers: 64 }, 30_000),
];

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result {
    let syncs = count_syncs(&options.scratch().join("syncs"))?;
    for (load, jobs) in LOADS {
        let jobs = if options.quick { jobs / 30 } else { jobs };
        report.rows.push(compare(options, load, jobs).await?);
    }
    report.notes.push(format!(
        "Jobs of {} B, on a disk that completes {syncs:.0} fsyncs per second: devts fsyncs each push, claim and \
         completion on two of three processes, and fails over by itself. Redis runs with `appendfsync always` and \
         two replicas, and uses `LPUSH`, `BLMOVE` and `LREM`. Its pushes and completions `WAIT` for one replica, \
         which does not promise an fsync there. It has no failover here, and does not retry the jobs of a worker \
         that has crashed.",
        JOB.len()
    ));
    Ok(())
}

async fn compare(options: &Options, load: Load, jobs: u64) -> Result<Row> {
    let Load { pushers, workers } = load;
    let directory = options.scratch().join(format!("queue-{pushers}-{workers}"));
    let fleet = start_peers(&directory, &[MEMBER.name, &workers.to_string()])?;
    let devts = DevtsQueue::start(Place::of(&fleet, 0)?, Arc::new(Tokio::current()?), workers).await?;
    devts.round(pushers, pushers).await?; // waits for the first election
    Role::Follower.assume(devts.queues.store()).await?;
    let redis = Redis::replicated(options.scratch(), &DURABLE).await?;
    let baseline = RedisQueue::start(&redis, load).await?;
    baseline.round(pushers).await?; // devts has had such a round too

    let plural = if pushers == 1 { "" } else { "s" };
    let workload = format!("jobs, {pushers} pusher{plural}, 3 × {workers} workers");
    let mut row = Row::new(workload, "Redis lists + WAIT", Unit::PerSecond);
    for _ in 0..options.rounds() {
        row.push(Pair { devts: devts.round(pushers, jobs).await?, baseline: baseline.round(jobs).await? });
    }
    Role::Follower.check(devts.queues.store())?;
    devts.queues.store().node().stop().await?;
    Ok(row)
}

fn run_member(flags: &Flags) -> Result {
    let workers = flags.required("SETUP")?;
    end_with_parent()?;
    Host::TokioMulti.run(async move |runtime| {
        let member = DevtsQueue::start(Place::from_env()?, runtime, workers).await?;
        Ok(member.queues.store().node().stopped().await?)
    })
}

/// The member of a devts queue in this process, with its workers.
struct DevtsQueue {
    queues: QueuesHandle,
    queue: Queue<Bytes>,
}

impl DevtsQueue {
    async fn start(place: Place, runtime: Arc<dyn Runtime>, workers: usize) -> Result<DevtsQueue> {
        let store = Store::on(devts::rt::directory(&place.directory)?).machine::<Queues>();
        let queues = QueuesHandle::from(place.join(store, &runtime).await?);
        let queue = queues.queue::<Bytes>("bench");
        queue.workers(workers, async |job| if job == JOB[..] { Ok(()) } else { Err("the job is corrupt") });
        Ok(DevtsQueue { queues, queue })
    }

    /// Passes `jobs` jobs through the queue, and returns their rate.
    async fn round(&self, pushers: u64, jobs: u64) -> Result<f64> {
        let expected = self.queue.stats().await?.completed + jobs;
        let start = Instant::now();
        let pusher = async |first: u64| -> Result {
            for _ in (first..jobs).step_by(pushers as usize) {
                self.queue.push(Bytes::from_static(&JOB)).await?;
            }
            Ok(())
        };
        try_join_all((0..pushers).map(pusher)).await?;
        let pushed = Instant::now();
        loop {
            let stats = self.queue.stats().await?;
            if stats.failures > 0 || pushed.elapsed() > TIMEOUT {
                return Err(format!("jobs have failed or did not complete: {stats:?}").into());
            }
            if stats.completed == expected {
                return Ok(jobs as f64 / start.elapsed().as_secs_f64());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// The pushers and workers of a queue in Redis. Each has its own connection, because its commands block.
struct RedisQueue {
    pushers: Vec<MultiplexedConnection>,
    /// Receives the outcome of each job.
    outcomes: Receiver<Result>,
    /// Aborts the workers on drop.
    _workers: JoinSet<()>,
}

impl RedisQueue {
    async fn start(redis: &Redis, load: Load) -> Result<RedisQueue> {
        let mut pushers = Vec::new();
        for _ in 0..load.pushers {
            pushers.push(connect(&redis.client).await?);
        }
        let (sender, outcomes) = async_channel::bounded(3 * load.workers);
        let mut workers = JoinSet::new();
        for worker in 0..3 * load.workers {
            let mut connection = connect(&redis.client).await?;
            let sender = sender.clone();
            let claimed = format!("claimed/{worker}");
            workers.spawn(async move {
                while sender.send(run_job(&mut connection, &claimed).await).await.is_ok() {}
            });
        }
        Ok(RedisQueue { pushers, outcomes, _workers: workers })
    }

    /// Passes `jobs` jobs through the queue, and returns their rate.
    async fn round(&self, jobs: u64) -> Result<f64> {
        let pushers = self.pushers.len();
        let start = Instant::now();
        let mut tasks = JoinSet::new();
        for (first, mut connection) in (0..).zip(self.pushers.iter().cloned()) {
            tasks.spawn(async move {
                for number in (first..jobs).step_by(pushers) {
                    let job = [&number.to_le_bytes(), &JOB[ID_SIZE..]].concat();
                    replicate(redis::pipe().lpush(WAITING, job).ignore(), QUORUM_REPLICAS, &mut connection)
                        .await?;
                }
                Ok(())
            });
        }
        let outcomes = self.outcomes.clone();
        tasks.spawn(async move {
            for _ in 0..jobs {
                outcomes.recv().await??;
            }
            Ok(())
        });
        join(tasks).await?;
        Ok(jobs as f64 / start.elapsed().as_secs_f64())
    }
}

/// Waits for a job, moves it to the worker's own list, checks it and acknowledges it.
async fn run_job(connection: &mut MultiplexedConnection, claimed: &str) -> Result {
    let job = loop {
        // The timeout only has to be shorter than that of the connection.
        let job: Option<Vec<u8>> =
            connection.blmove(WAITING, claimed, Direction::Right, Direction::Left, 10.0).await?;
        if let Some(job) = job {
            break job;
        }
    };
    if job.get(ID_SIZE..) != Some(&JOB[ID_SIZE..]) {
        return Err("a job is corrupt".into());
    }
    replicate(redis::pipe().lrem(claimed, 1, job).ignore(), QUORUM_REPLICAS, connection).await
}
