//! `devts queue push`: its arguments, and the push of a single job.

use super::bulk::{Bulk, failure};
use super::connect;
use super::input::{Chunk, Format, InvalidLine, read_stdin};
use crate::access::{Access, Guest, with_default_ports};
use crate::duration;
use crate::failure::Failure;
use crate::output::{json, line, note};
use devts::__private::validate_seeds;
use devts::process::seeds_from_env;
use devts_nodes::queue::RemoteQueues;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// The number of existing queues that the warning about an unknown one lists.
const MAX_LISTED: usize = 10;

// The parser takes the first word for ADDR, whatever it is. `Push::resolve` moves it if it is the queue.
#[derive(clap::Args, Debug)]
#[command(
    override_usage = "devts queue push [OPTIONS] [ADDR] <QUEUE> [JSON]",
    mut_arg("address", |address| address
        .index(1)
        .required(false)
        .default_value("")
        .hide_default_value(true)
        .value_parser(clap::value_parser!(String))
        .help("Address of a member: `host:port`, or only the port if it runs on this machine. Defaults to \
               DEVTS_SEEDS"))
)]
pub(super) struct Push {
    #[command(flatten)]
    access: Access,
    /// Name of the queue
    #[arg(index = 2)]
    queue: Option<String>,
    /// The job, for example '{"to": "ada"}'. Without it, or with `-`, each line of standard input is a job
    #[arg(index = 3, value_name = "JSON", allow_negative_numbers = true)]
    job: Option<String>,
    /// Take each job as a plain string instead of as JSON
    #[arg(long)]
    string: bool,
    /// Run the job no earlier than after this time, such as 90s, 15m, 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "0s")]
    delay: Duration,
    /// Discard the job if the queue has a waiting or running job with this key
    #[arg(long, value_name = "KEY")]
    dedup_key: Option<String>,
    /// Replace the job with this key
    #[arg(long, value_name = "KEY", conflicts_with = "dedup_key")]
    replace_key: Option<String>,
    /// Count the job towards the queue's concurrency limit for this key
    #[arg(long, value_name = "KEY")]
    concurrency_key: Option<String>,
    /// The number of jobs that the queue may hold, if the service does not use the default
    #[arg(long, value_name = "JOBS", value_parser = clap::value_parser!(u64).range(1..))]
    capacity: Option<u64>,
    /// How long a job from standard input waits for space in a full queue
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "5m")]
    wait: Duration,
}

impl Push {
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        // With fewer arguments, a host without a port cannot be told from the name of a queue.
        if self.job.is_some() {
            self.access.address = with_default_ports(&self.access.address);
        }
        let has_address = validate_seeds(&self.access.address).is_ok();
        let queue = self.resolve()?;
        let job = self.single_job()?;
        let command = async |guest: &Guest| {
            let mut queues = connect(guest, self.access.timeout()).await?;
            if let Some(jobs) = self.capacity {
                queues = queues.capacity(jobs);
            }
            let ambiguous_job = self.job.as_deref().filter(|_| !has_address);
            check_name(&queues, &queue, ambiguous_job).await?;
            if let Some(job) = &job {
                return self.push_one(guest, &queues, &queue, job).await;
            }
            let bulk = Bulk {
                guest,
                queues: &queues,
                queue: &queue,
                delay: self.delay,
                concurrency_key: self.concurrency_key.as_deref(),
                wait: self.wait,
            };
            bulk.push(&self.read_stdin(), self.access.json).await
        };
        self.access.run_as_guest(command).await
    }

    /// Takes the address from the environment if the arguments have none. Returns the name of the queue.
    fn resolve(&mut self) -> Result<String, Failure> {
        let first = self.access.address.clone();
        let why = match validate_seeds(&first) {
            Ok(()) if first.trim().is_empty() => {
                return Err(Failure::usage("the name of the queue is missing, or the address is empty"));
            }
            Ok(()) => {
                let missing =
                    || Failure::usage(format!("the name of the queue is missing after the address {first}"));
                return self.queue.take().ok_or_else(missing);
            }
            Err(why) if self.job.is_some() => return Err(Failure::usage(format!("invalid address: {why}"))),
            Err(why) => why,
        };
        let seeds = seeds_from_env()?;
        if seeds.is_empty() {
            return Err(Failure::usage(format!(
                "DEVTS_SEEDS is not set, so the first argument must be the address of an instance, but {why}"
            )));
        }
        self.access.address = seeds.join(",");
        self.job = self.queue.take();
        Ok(first)
    }

    fn format(&self) -> Format {
        if self.string { Format::String } else { Format::Json }
    }

    fn read_stdin(&self) -> Receiver<Chunk> {
        if std::io::stdin().is_terminal() {
            note("reading one job per line from standard input; finish with Ctrl-D");
        }
        read_stdin(self.format())
    }

    /// Returns the job if there is only one: in an argument, or on standard input with a key that names it.
    fn single_job(&self) -> Result<Option<Value>, Failure> {
        if let Some(text) = self.job.as_deref().filter(|text| *text != "-") {
            return self.format().parse(text).map(Some).map_err(Failure::usage);
        }
        if self.dedup_key.is_none() && self.replace_key.is_none() {
            return Ok(None);
        }
        let mut lines = Vec::new();
        for chunk in self.read_stdin() {
            let invalid = |InvalidLine { number, why }| Failure::other(format!("line {number}: {why}"));
            lines.extend(chunk.map_err(invalid)?);
            if lines.len() > 1 {
                return Err(Failure::usage(
                    "nothing was pushed: standard input has several jobs, and with the same --dedup-key or \
                     --replace-key only one of them would run",
                ));
            }
        }
        let line =
            lines.pop().ok_or_else(|| Failure::other("nothing was pushed: standard input has no job"))?;
        Ok(Some(line.job))
    }

    async fn push_one(
        &self,
        guest: &Guest,
        queues: &RemoteQueues,
        queue: &str,
        job: &Value,
    ) -> Result<(), Failure> {
        let mut push = queues.push(queue, job).delay(self.delay);
        if let Some(key) = &self.dedup_key {
            push = push.dedup_key(key);
        }
        if let Some(key) = &self.replace_key {
            push = push.replace_key(key);
        }
        if let Some(key) = &self.concurrency_key {
            push = push.concurrency_key(key);
        }
        let pushed = push.await.map_err(|error| failure(guest, &error))?;
        match (self.access.json, pushed.is_duplicate) {
            (true, duplicate) => json(&json!({ "id": pushed.id.to_string(), "duplicate": duplicate })),
            (false, true) => line(format_args!("discarded as a duplicate of job {}", pushed.id)),
            (false, false) => line(format_args!("pushed job {}", pushed.id)),
        }
    }
}

/// Warns if the queue is new. A queue exists as soon as a job is pushed to it, so that is not an error.
///
/// `ambiguous_job` is the second of two arguments. If it names a queue and the first does not, the first is
/// probably an address without its port, and the job would go to the wrong queue of the wrong cluster.
async fn check_name(queues: &RemoteQueues, name: &str, ambiguous_job: Option<&str>) -> Result<(), Failure> {
    let known = queues.stats().await.map_err(|error| Failure::from(error).context("nothing was pushed"))?;
    let exists = |name: &str| known.iter().any(|queue| queue.name == name);
    if exists(name) {
        return Ok(());
    }
    if let Some(job) = ambiguous_job.filter(|job| exists(job)) {
        return Err(Failure::usage(format!(
            "nothing was pushed: {job:?} is a queue, and {name:?} is not. If {name:?} is an address, add its \
             port. If it is a new queue, pass the job on standard input"
        )));
    }
    let names: Vec<String> = known.iter().take(MAX_LISTED).map(|queue| format!("{:?}", queue.name)).collect();
    let others =
        if names.is_empty() { String::new() } else { format!(" Other queues: {}", names.join(", ")) };
    note(format!("warning: queue {name:?} is new, so check that a worker uses this name.{others}"));
    Ok(())
}
