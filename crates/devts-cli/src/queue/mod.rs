//! `devts queue`: lists the job queues, shows their dead letters, and pushes, retries and deletes jobs.

mod bulk;
mod input;
mod push;

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::output::{BAD, format_duration, json, line, note};
use crate::table::{Cell, table, truncate};
use clap::Subcommand;
use devts::Node;
use devts_nodes::Stamp;
use devts_nodes::queue::{DeadJob, JobId, QueueStats, Queues, RemoteQueues, Selection};
use devts_nodes::store::{RemoteStore, Store};
use serde::Serialize;
use serde_json::Value;
use std::time::Duration;

/// The polling interval while waiting for a node to become ready.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The width at which the table cuts off a job. `--json` has all of it.
const JOB_WIDTH: usize = 60;

/// Push jobs, list the job queues, and show, retry or delete their dead letters
#[derive(clap::Args, Debug)]
pub(crate) struct Queue {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Add a job to a queue, or one job for each line of standard input
    ///
    /// A job is the JSON that serde would write for the type of the queue's workers.
    Push(push::Push),
    #[command(flatten)]
    Operate(Operation),
}

#[derive(Subcommand, Debug)]
enum Operation {
    /// Print the depth, age and failures of each queue
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Print the dead letters of a queue: the jobs that are no longer retried automatically
    Dead {
        #[command(flatten)]
        access: Access,
        queue: String,
        /// Print at most this many, starting with the job that was pushed first
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,
    },
    /// Run dead letters again with a fresh count of attempts, or run waiting jobs now
    Retry(Target),
    /// Delete dead letters or waiting jobs
    Delete(Target),
}

#[derive(clap::Args, Debug)]
struct Target {
    #[command(flatten)]
    access: Access,
    queue: String,
    /// The id of the job, as shown by `devts queue dead` or returned by the push
    #[arg(required_unless_present = "all")]
    job: Option<JobId>,
    /// Select all dead letters of the queue, or all its waiting jobs
    #[arg(long, conflicts_with = "job")]
    all: bool,
    /// Select among the waiting jobs, both ready and delayed, instead of the dead letters
    #[arg(long)]
    waiting: bool,
}

#[derive(Serialize)]
struct QueueJson<'a> {
    name: &'a str,
    ready: u64,
    delayed: u64,
    running: u64,
    dead: u64,
    /// The dead letters that were removed because of their age or number.
    dead_removed: u64,
    /// How long the oldest ready job has been due.
    age_seconds: f64,
    /// How long the oldest running job has been running.
    running_age_seconds: f64,
    completed: u64,
    failures: u64,
    bytes: u64,
}

/// The JSON form of a dead letter. Times are milliseconds since the Unix epoch.
#[derive(Serialize)]
struct DeadJson<'a> {
    id: String,
    pushed: u64,
    died: u64,
    attempts: u32,
    error: &'a str,
    /// `None` if JSON cannot represent the job.
    job: Option<Value>,
    /// The stored encoding, in hexadecimal.
    cbor: String,
}

#[derive(Serialize)]
struct CountJson {
    count: u64,
}

impl Queue {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Push(push) => push.run().await,
            Verb::Operate(operation) => operation.run().await,
        }
    }
}

impl Operation {
    async fn run(self) -> Result<(), Failure> {
        let (Operation::List { access }
        | Operation::Dead { access, .. }
        | Operation::Retry(Target { access, .. })
        | Operation::Delete(Target { access, .. })) = &self;
        let command = async |guest: &Guest| {
            let queues = connect(guest, access.timeout()).await?;
            match &self {
                Operation::List { .. } => list(&queues.stats().await?, access.json),
                Operation::Dead { queue, limit, .. } => {
                    show_dead(&dead(&queues, queue, *limit).await?, access.json)
                }
                Operation::Retry(target) => {
                    find(&queues, &target.queue).await?;
                    let count = match target.waiting {
                        true => queues.retry_waiting(&target.queue, target.selection()).await?,
                        false => queues.retry_dead(&target.queue, target.selection()).await?,
                    };
                    target.report("retried", count)
                }
                Operation::Delete(target) => {
                    find(&queues, &target.queue).await?;
                    let count = match target.waiting {
                        true => queues.delete_waiting(&target.queue, target.selection()).await?,
                        false => queues.delete_dead(&target.queue, target.selection()).await?,
                    };
                    target.report("deleted", count)
                }
            }
        };
        access.run_as_guest(command).await
    }
}

impl Target {
    fn selection(&self) -> Selection {
        self.job.map_or(Selection::All, Selection::One)
    }

    fn report(&self, action: &str, count: u64) -> Result<(), Failure> {
        let what = if self.waiting { "waiting job" } else { "dead letter" };
        match self.job {
            Some(job) if count == 0 => {
                Err(Failure::not_found(format!("queue {:?} has no {what} with the id {job}", self.queue)))
            }
            _ if self.access.json => json(&CountJson { count }),
            _ => line(format_args!("{action} {count} {what}{}", if count == 1 { "" } else { "s" })),
        }
    }
}

/// Returns the kind of the queues' store: the one that `--via` selects, or else the one without a name.
async fn store_kind(guest: &Guest) -> Result<&str, Failure> {
    let unnamed = <Store<Queues> as Node>::kind();
    let is_named = |kind: &&str| kind.strip_prefix(unnamed).is_some_and(|name| name.starts_with('#'));
    if let Some(kind) = guest.via.as_deref().filter(is_named) {
        return Ok(kind);
    }
    let nodes = Nodes::of(guest).await?;
    let mut kinds = nodes.list.iter().map(|node| node.kind.as_str());
    if kinds.clone().any(|kind| kind == unnamed) {
        return Ok(unnamed);
    }
    Err(Failure::not_found(match kinds.find(is_named) {
        Some(kind) => format!("the cluster's job queues have a name: select them with `--via '{kind}'`"),
        None => format!("the cluster has no job queues: none of its members has the kind `{unnamed}`"),
    }))
}

/// Returns a client for the queues' store, and waits up to `time` for one of its nodes to be ready.
async fn connect(guest: &Guest, time: Duration) -> Result<RemoteQueues, Failure> {
    let kind = store_kind(guest).await?;
    let until = guest.now() + time;
    loop {
        if guest.find_node(|member| member.kind == kind && member.ready).is_some() {
            return Ok(RemoteStore::of_kind(guest, kind).within(time).into());
        }
        if guest.now() > until {
            return Err(Failure::other(format!(
                "no node of the kind `{kind}` is ready; run `devts why` for details"
            )));
        }
        guest.sleep(RETRY_DELAY).await;
    }
}

/// Fails for an unknown queue, so that a misspelt name does not look like a queue without dead letters.
async fn find(queues: &RemoteQueues, name: &str) -> Result<QueueStats, Failure> {
    let found = queues.stats().await?.into_iter().find(|queue| queue.name == name);
    found.ok_or_else(|| Failure::not_found(format!("queue {name:?} not found; see `devts queue list`")))
}

fn list(queues: &[QueueStats], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return json(&queues.iter().map(QueueJson::from).collect::<Vec<_>>());
    }
    let row = |queue: &QueueStats| {
        let age = oldest(queue.ready, queue.age);
        let running_age = oldest(queue.running, queue.running_age);
        let dead = if queue.dead == 0 { Cell::from(0) } else { Cell::styled(queue.dead, BAD) };
        let [ready, delayed, running, completed, failures] =
            [queue.ready, queue.delayed, queue.running, queue.completed, queue.failures].map(Cell::from);
        let removed = queue.dead_removed.into();
        [(&queue.name).into(), ready, delayed, running, age, running_age, completed, failures, dead, removed]
    };
    let head = [
        "queue",
        "ready",
        "delayed",
        "running",
        "age",
        "running age",
        "completed",
        "failures",
        "dead",
        "dead removed",
    ];
    line(table(head, queues.iter().map(row)))
}

/// Returns the age of the oldest of `jobs` jobs, or an empty cell if there are none.
fn oldest(jobs: u64, age: Duration) -> Cell {
    if jobs == 0 { String::new() } else { format_duration(age.as_secs_f64()) }.into()
}

async fn dead(queues: &RemoteQueues, name: &str, limit: usize) -> Result<Vec<DeadJob>, Failure> {
    let total = find(queues, name).await?.dead;
    let mut jobs: Vec<DeadJob> = Vec::new();
    while jobs.len() < limit {
        let page = queues.dead_jobs(name, jobs.last().map(|job| job.id)).await?;
        if page.is_empty() {
            break;
        }
        jobs.extend(page);
    }
    jobs.truncate(limit);
    if total > limit as u64 {
        note(format!("showing {limit} of {total} dead letters; raise --limit to see more"));
    }
    Ok(jobs)
}

fn show_dead(jobs: &[DeadJob], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return json(&jobs.iter().map(DeadJson::from).collect::<Vec<_>>());
    }
    let row = |job: &DeadJob| {
        let size = |_| format!("{} bytes of CBOR", job.payload.len());
        let text = job.decode::<Value>().map_or_else(size, |value| value.to_string());
        let shown = truncate(&text, JOB_WIDTH);
        let shown = if shown.len() < text.len() { format!("{shown}…") } else { text };
        [job.id.into(), Stamp::at(job.died).into(), job.attempts.into(), shown.into(), (&job.error).into()]
    };
    line(table(["id", "died", "attempts", "job", "error"], jobs.iter().map(row)))
}

impl<'a> From<&'a QueueStats> for QueueJson<'a> {
    fn from(queue: &'a QueueStats) -> QueueJson<'a> {
        let QueueStats { ready, delayed, running, dead, age, completed, failures, bytes, .. } = *queue;
        let age_seconds = age.as_secs_f64();
        QueueJson {
            name: &queue.name,
            ready,
            delayed,
            running,
            dead,
            dead_removed: queue.dead_removed,
            age_seconds,
            running_age_seconds: queue.running_age.as_secs_f64(),
            completed,
            failures,
            bytes,
        }
    }
}

impl<'a> From<&'a DeadJob> for DeadJson<'a> {
    fn from(job: &'a DeadJob) -> DeadJson<'a> {
        DeadJson {
            id: job.id.to_string(),
            pushed: Stamp::at(job.pushed).millis(),
            died: Stamp::at(job.died).millis(),
            attempts: job.attempts,
            error: &job.error,
            job: job.decode().ok(),
            cbor: job.payload.iter().map(|byte| format!("{byte:02x}")).collect(),
        }
    }
}
