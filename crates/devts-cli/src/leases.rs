//! `devts leases`: which node has which lease of a `Store`, what became of its scheduled runs, and how to forget one.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::map::{Kind, explain, missing, store};
use crate::nodes::Nodes;
use crate::output::{BAD, DOUBTFUL, json, line, note, one_line, span};
use crate::table::{Cell, table};
use devts_nodes::Stamp;
use devts_nodes::store::{
    CurrentRun, LeaseInfo, Leases as Known, RunOutcome, RunRecord, Runs, StoreError, leases_of,
};
use serde::Serialize;
use std::time::Duration;

/// The pause before the nodes are asked again.
const RETRY: Duration = Duration::from_millis(100);

/// A command that may take longer says so.
const LONG: Duration = Duration::from_secs(15);
/// The least time for `--forget`. A leader of an earlier release does not know the duration of the lease.
const LEAST: Duration = Duration::from_secs(60);

/// Lists the leases of a cluster with `Store` nodes, who has them, and the outcomes of their scheduled runs
#[derive(clap::Args, Debug)]
pub(crate) struct Leases {
    #[command(flatten)]
    access: Access,
    /// Remove a lease that is not used any more, with its last number. Takes up to its duration if the last owner has failed
    #[arg(long, value_name = "LEASE")]
    forget: Option<String>,
    /// Let the numbers of a job begin anew, also while it runs: after a clock was ahead, or if it counts hours in place of minutes now
    #[arg(long, value_name = "LEASE", conflicts_with = "forget")]
    renumber: Option<String>,
}

/// A lease as JSON. Times are in milliseconds since the Unix epoch, by the clock of the holder.
#[derive(Serialize)]
struct Lease {
    name: String,
    node: Option<String>,
    /// The last known address of the node, and whether it is a member.
    address: Option<String>,
    member: Option<bool>,
    fence: u64,
    /// The greatest number of `Lease::once`.
    last: Option<u64>,
    /// The due times of its schedule: that of the last run that has succeeded, and the next one, whose work may already run.
    last_run: Option<u64>,
    next_run: Option<u64>,
    since: u64,
    until: u64,
    runs: Option<RunsJson>,
}

/// The number of due times with each outcome, the unfinished run, and the latest records, oldest first.
#[derive(Serialize)]
struct RunsJson {
    completed: u64,
    failed: u64,
    interrupted: u64,
    skipped: u64,
    current: Option<CurrentJson>,
    recent: Vec<RecordJson>,
}

#[derive(Serialize)]
struct CurrentJson {
    due: u64,
    attempt: u32,
    node: Option<String>,
    awaits_retry: bool,
    /// Why the last attempt did not complete.
    cause: Option<String>,
}

#[derive(Serialize)]
struct RecordJson {
    outcome: String,
    due: u64,
    last_due: u64,
    count: u64,
    attempts: u32,
    node: Option<String>,
    cause: String,
}

impl Leases {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let command = async |guest: &Guest| match (&self.forget, &self.renumber) {
            (Some(name), _) => self.forget(guest, name).await,
            (_, Some(name)) => self.renumber(guest, name).await,
            _ => self.show(guest).await,
        };
        self.access.visit(command).await
    }

    async fn lease(&self, guest: &Guest, name: &str) -> Result<LeaseInfo, Failure> {
        let found = find(guest, self.access.timeout()).await?.into_iter().find(|lease| lease.name == name);
        found.ok_or_else(|| Failure::not_found(format!("there is no lease {name:?}")))
    }

    async fn renumber(&self, guest: &Guest, name: &str) -> Result<(), Failure> {
        self.lease(guest, name).await?;
        match store(guest, self.access.timeout()).await?.renumber_lease(name).await.map_err(explain)? {
            true => Ok(()),
            false => Err(Failure::other("the asked node runs an earlier release: ask one with this release")),
        }
    }

    async fn forget(&self, guest: &Guest, name: &str) -> Result<(), Failure> {
        let lease = self.lease(guest, name).await?;
        let time = (lease.duration + lease.duration / 4).max(LEAST) + self.access.timeout();
        if lease.node.is_some() && lease.duration > LONG {
            let most = span(lease.duration.as_secs_f64());
            note(format!("a node had the lease last: this takes up to {most}, if it no longer renews it"));
        }
        let store = store(guest, self.access.timeout()).await?.within(time);
        match store.forget_lease(name).await.map_err(explain)? {
            true => Ok(()),
            false => Err(Failure::other(format!("a node has the lease {name:?}, so it stays"))),
        }
    }

    async fn show(&self, guest: &Guest) -> Result<(), Failure> {
        let nodes = Nodes::of(guest).await?;
        let found = find(guest, self.access.timeout()).await?;
        if self.access.json {
            return json(&found.into_iter().map(|lease| Lease::new(lease, &nodes)).collect::<Vec<_>>());
        }
        let row = |lease: &LeaseInfo| {
            let (node, until) = match lease.node {
                Some(node) => (nodes.name(node), lease.until.to_string()),
                None => ("nobody".into(), String::new()),
            };
            let run = |run: Option<Stamp>| run.map(|run| run.to_string()).unwrap_or_default();
            let last = match lease.last {
                Some(last) if lease.next_run.is_none() => last.to_string(),
                _ => run(lease.last_run),
            };
            let address = match lease.node.map(|node| nodes.get(node)) {
                Some(Some(node)) if Nodes::is_member(node) => node.address.to_string(),
                Some(Some(node)) => format!("{}, {}", node.address, nodes.state(node)),
                Some(None) => "no member".into(),
                None => String::new(),
            };
            let (name, fence, since) =
                (one_line(&lease.name), lease.fence.to_string(), lease.since.to_string());
            [name, node, fence, last, run(lease.next_run), since, until, address].map(Into::into)
        };
        line(table(
            ["lease", "node", "fence", "last", "next run", "since", "until, if not renewed", "address"],
            found.iter().map(row),
        ))?;
        show_runs(&found, &nodes)
    }
}

/// Prints the totals of each schedule, then the recent runs that did not complete, newest first.
fn show_runs(leases: &[LeaseInfo], nodes: &Nodes) -> Result<(), Failure> {
    let mut totals = Vec::new();
    let mut problems = Vec::new();
    for lease in leases {
        let Some(runs) = &lease.runs else { continue };
        let current = runs.current.as_ref().map(|run| describe(run, nodes)).unwrap_or_default();
        let [completed, failed, interrupted, skipped] =
            [runs.completed, runs.failed, runs.interrupted, runs.skipped].map(Cell::from);
        totals.push([(&lease.name).into(), completed, failed, interrupted, skipped, current.into()]);
        let records = runs.recent.iter().rev().filter(|record| record.outcome != RunOutcome::Completed);
        problems.extend(records.map(|record| problem_row(&lease.name, record, nodes)));
    }
    if !totals.is_empty() {
        let head = ["schedule", "completed", "failed", "interrupted", "skipped", "current run"];
        line(format_args!("\n{}", table(head, totals)))?;
    }
    if !problems.is_empty() {
        line(format_args!("\n{}", table(["schedule", "due", "outcome", "node", "cause"], problems)))?;
    }
    Ok(())
}

fn describe(run: &CurrentRun, nodes: &Nodes) -> String {
    let CurrentRun { due, attempt, .. } = run;
    let node = run.node.map(|node| format!(" on {}", nodes.name(node))).unwrap_or_default();
    match &run.awaits_retry {
        None => format!("due {due}, attempt {attempt} is running{node}"),
        Some((outcome, cause)) => {
            format!("due {due}, awaits a retry; attempt {attempt}{node} {outcome}: {cause}")
        }
    }
}

fn problem_row(name: &str, record: &RunRecord, nodes: &Nodes) -> [Cell; 5] {
    let RunRecord { outcome, due, last_due, count, attempts, cause, .. } = record;
    let style = if *outcome == RunOutcome::Skipped { DOUBTFUL } else { BAD };
    let cause = match (count, attempts) {
        (2.., _) => format!("{count} times, until {last_due}: {cause}"),
        (_, 2..) => format!("attempt {attempts}: {cause}"),
        _ => cause.clone(),
    };
    let node = record.node.map(|node| nodes.name(node)).unwrap_or_default();
    [name.into(), due.into(), Cell::styled(outcome, style), node.into(), cause.into()]
}

/// The leases as the node that leads knows them. The nodes may be about to elect one.
async fn find(guest: &Guest, time: Duration) -> Result<Vec<LeaseInfo>, Failure> {
    let (until, kind) = (guest.now() + time, Kind::Store.meant(guest).await?);
    loop {
        match leases_of(guest, &kind).await {
            Ok(Some(Known::Current(leases))) => return Ok(leases),
            Ok(None) => return Err(missing(true)),
            Ok(Some(Known::LastKnown(_))) | Err(_) => {}
        }
        if guest.now() > until {
            return Err(Failure::other(format!(
                "nobody can know now which node has a lease: {}. `devts members` shows which nodes are down",
                StoreError::NoMajority
            )));
        }
        guest.sleep(RETRY).await;
    }
}

impl Lease {
    fn new(lease: LeaseInfo, nodes: &Nodes) -> Lease {
        let owner = lease.node.map(|node| nodes.get(node));
        let (since, until) = (lease.since.millis(), lease.until.millis());
        Lease {
            name: lease.name,
            node: lease.node.map(|node| node.to_string()),
            address: owner.flatten().map(|node| node.address.to_string()),
            member: owner.map(|node| node.is_some_and(Nodes::is_member)),
            fence: lease.fence,
            last: lease.last,
            last_run: lease.last_run.map(Stamp::millis),
            next_run: lease.next_run.map(Stamp::millis),
            since,
            until,
            runs: lease.runs.map(RunsJson::from),
        }
    }
}

impl From<Runs> for RunsJson {
    fn from(runs: Runs) -> RunsJson {
        let Runs { completed, failed, interrupted, skipped, current, recent, .. } = runs;
        let current = current.map(|run| CurrentJson {
            due: run.due.millis(),
            attempt: run.attempt,
            node: run.node.map(|node| node.to_string()),
            awaits_retry: run.awaits_retry.is_some(),
            cause: run.awaits_retry.map(|(_, cause)| cause),
        });
        let recent = recent.into_iter().map(|record| RecordJson {
            outcome: record.outcome.to_string(),
            due: record.due.millis(),
            last_due: record.last_due.millis(),
            count: record.count,
            attempts: record.attempts,
            node: record.node.map(|node| node.to_string()),
            cause: record.cause,
        });
        RunsJson { completed, failed, interrupted, skipped, current, recent: recent.collect() }
    }
}
