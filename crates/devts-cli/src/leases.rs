//! `devts leases`: lists the leases of the stores and the outcomes of their scheduled runs, and removes or
//! resets a lease.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::map::{no_nodes_error, store, store_kinds};
use crate::nodes::Nodes;
use crate::output::{BAD, BOLD, WARNING, format_duration, json, line, note, one_line};
use crate::table::{Cell, table};
use devts_nodes::Stamp;
use devts_nodes::store::__private::leases_of;
use devts_nodes::store::{
    CurrentRun, LeaseInfo, Leases as LeaseList, RunOutcome, RunRecord, Runs, StoreError,
};
use serde::Serialize;
use std::time::Duration;

/// The delay before retrying while the store has no leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// `--forget` warns that it may take a while if the lease duration is longer than this.
const WARN_ABOVE: Duration = Duration::from_secs(15);

/// List the leases of a cluster with `Store` nodes, their holders, and the outcomes of scheduled runs
#[derive(clap::Args, Debug)]
pub(crate) struct Leases {
    #[command(flatten)]
    access: Access,
    /// Remove an unused lease, including its last job number. If the last holder has failed, this can take as
    /// long as the lease duration
    #[arg(long, value_name = "LEASE")]
    forget: Option<String>,
    /// Reset the job number of a lease, even while the lease is held. Use this after a clock ran ahead, or
    /// when the numbering changes, for example from minutes to hours
    #[arg(long, value_name = "LEASE", conflicts_with = "forget")]
    renumber: Option<String>,
}

/// The JSON form of a lease. Times are milliseconds since the Unix epoch, according to the holder's clock.
#[derive(Serialize)]
struct Lease {
    name: String,
    /// The node kind of the lease's store.
    store: String,
    node: Option<String>,
    /// The holder's last known address, and whether the holder is currently a member.
    address: Option<String>,
    member: Option<bool>,
    fence: u64,
    /// The highest number recorded by `Lease::once`.
    last: Option<u64>,
    /// The due times of the last successful run and of the next run, which may already be in progress.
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
    /// Whether the attempt's node is down or has restarted, and no node has taken over yet.
    awaits_takeover: bool,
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
        self.access.run_as_guest(command).await
    }

    /// Returns the lease with this name, and the kind of its store.
    async fn lease(&self, guest: &Guest, name: &str) -> Result<(String, LeaseInfo), Failure> {
        let mut found = Vec::new();
        for kind in store_kinds(guest).await? {
            let leases = find(guest, &kind, self.access.timeout()).await?;
            found.extend(leases.into_iter().find(|lease| lease.name == name).map(|lease| (kind, lease)));
        }
        if found.len() > 1 {
            let kinds = found.into_iter().map(|(kind, _)| kind).collect::<Vec<_>>().join("`, `");
            let text =
                format!("several stores (`{kinds}`) have a lease {name:?}; select one with `--via KIND`");
            return Err(Failure::other(text));
        }
        found.pop().ok_or_else(|| Failure::not_found(format!("lease {name:?} not found")))
    }

    async fn renumber(&self, guest: &Guest, name: &str) -> Result<(), Failure> {
        let (kind, _) = self.lease(guest, name).await?;
        store(guest, &kind, self.access.timeout()).await?.renumber_lease(name).await?;
        Ok(())
    }

    async fn forget(&self, guest: &Guest, name: &str) -> Result<(), Failure> {
        let (kind, lease) = self.lease(guest, name).await?;
        let time = lease.duration + lease.duration / 4 + self.access.timeout();
        if lease.node.is_some() && lease.duration > WARN_ABOVE {
            let max_wait = format_duration(lease.duration.as_secs_f64());
            note(format!(
                "the lease was not released; waiting up to {max_wait} to see whether its holder still renews it"
            ));
        }
        let store = store(guest, &kind, self.access.timeout()).await?.within(time);
        match store.forget_lease(name).await? {
            true => Ok(()),
            false => Err(Failure::other(format!("cannot remove lease {name:?}: it is held by a node"))),
        }
    }

    /// Prints the leases of the stores that respond, and then fails if one did not.
    async fn show(&self, guest: &Guest) -> Result<(), Failure> {
        let nodes = Nodes::of(guest).await?;
        let kinds = store_kinds(guest).await?;
        let mut stores = Vec::new();
        let mut outcome = Ok(());
        for kind in &kinds {
            match find(guest, kind, self.access.timeout()).await {
                Ok(leases) => stores.push((kind, leases)),
                Err(failure) if kinds.len() == 1 => return Err(failure),
                Err(failure) => outcome = Err(failure.context(kind)),
            }
        }
        if self.access.json {
            let leases =
                stores.iter().flat_map(|(kind, leases)| leases.iter().map(move |lease| (kind, lease)));
            json(&leases.map(|(kind, lease)| Lease::new(kind, lease.clone(), &nodes)).collect::<Vec<_>>())?;
            return outcome;
        }
        stores.retain(|(_, leases)| !leases.is_empty());
        if stores.is_empty() {
            return outcome.and_then(|()| show_leases(&[], &nodes));
        }
        for (position, (kind, leases)) in stores.iter().enumerate() {
            if kinds.len() > 1 {
                let gap = if position == 0 { "" } else { "\n" };
                line(format_args!("{gap}{BOLD}{}{BOLD:#}", one_line(kind)))?;
            }
            show_leases(leases, &nodes)?;
        }
        outcome
    }
}

fn show_leases(found: &[LeaseInfo], nodes: &Nodes) -> Result<(), Failure> {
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
        let name = one_line(&lease.name);
        let fence = lease.fence.to_string();
        let since = lease.since.to_string();
        [name, node, fence, last, run(lease.next_run), since, until, address].map(Into::into)
    };
    line(table(
        ["lease", "node", "fence", "last", "next run", "since", "until, if not renewed", "address"],
        found.iter().map(row),
    ))?;
    show_runs(found, nodes)
}

/// Prints the totals of each schedule, then the recent runs that did not complete, newest first.
fn show_runs(leases: &[LeaseInfo], nodes: &Nodes) -> Result<(), Failure> {
    let mut totals = Vec::new();
    let mut problems = Vec::new();
    for lease in leases {
        let Some(runs) = &lease.runs else { continue };
        let current = runs.current.as_ref().map(|run| describe(lease, run, nodes)).unwrap_or_default();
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

fn describe(lease: &LeaseInfo, run: &CurrentRun, nodes: &Nodes) -> String {
    let CurrentRun { due, attempt, .. } = run;
    let node = run.node.map(|node| format!(" on {}", nodes.name(node))).unwrap_or_default();
    match (&run.awaits_retry, lost_node(lease, nodes)) {
        (Some((outcome, cause)), _) => {
            format!("due {due}, awaits a retry; attempt {attempt}{node} {outcome}: {cause}")
        }
        (None, Some(state)) => {
            format!("due {due}, awaits a takeover; attempt {attempt} started{node}, which {state}")
        }
        (None, None) => format!("due {due}, attempt {attempt} is running{node}"),
    }
}

/// Describes what happened to the node of a lease's unfinished attempt, if that node is no longer running.
///
/// The store records the interruption only when the next holder takes over. Until then the outcome is
/// unknown, because a node that is down for its peers may be partitioned and still working.
fn lost_node(lease: &LeaseInfo, nodes: &Nodes) -> Option<String> {
    let run = lease.runs.as_ref()?.current.as_ref().filter(|run| run.awaits_retry.is_none())?;
    let Some(node) = nodes.get(run.node?) else { return Some("is not a member".into()) };
    if !Nodes::is_member(node) {
        return Some(format!("is {}", nodes.state(node)));
    }
    // A node with a fixed id is a member again right after a restart. Its boot number is its start time in
    // microseconds, on the same clock as `since`.
    let has_restarted = lease.node == run.node && node.boot / 1000 > lease.since.millis();
    has_restarted.then(|| "has restarted".into())
}

fn problem_row(name: &str, record: &RunRecord, nodes: &Nodes) -> [Cell; 5] {
    let RunRecord { outcome, due, last_due, count, attempts, cause, .. } = record;
    let style = if *outcome == RunOutcome::Skipped { WARNING } else { BAD };
    let cause = match (count, attempts) {
        (2.., _) => format!("{count} times, until {last_due}: {cause}"),
        (_, 2..) => format!("attempt {attempts}: {cause}"),
        _ => cause.clone(),
    };
    let node = record.node.map(|node| nodes.name(node)).unwrap_or_default();
    [name.into(), due.into(), Cell::styled(outcome, style), node.into(), cause.into()]
}

/// Fetches the leases from the Raft leader. Retries until `time` has elapsed, since an election may be in
/// progress.
async fn find(guest: &Guest, kind: &str, time: Duration) -> Result<Vec<LeaseInfo>, Failure> {
    let until = guest.now() + time;
    loop {
        match leases_of(guest, kind).await {
            Ok(Some(LeaseList::Current(leases))) => return Ok(leases),
            Ok(None) => return Err(no_nodes_error(true)),
            Ok(Some(LeaseList::LastKnown(_))) | Err(_) => {}
        }
        if guest.now() > until {
            return Err(Failure::other(format!(
                "cannot determine the lease holders: {}. Run `devts members` to see which nodes are down",
                StoreError::NoMajority
            )));
        }
        guest.sleep(RETRY_DELAY).await;
    }
}

impl Lease {
    fn new(store: &str, lease: LeaseInfo, nodes: &Nodes) -> Lease {
        let owner = lease.node.map(|node| nodes.get(node));
        let awaits_takeover = lost_node(&lease, nodes).is_some();
        let since = lease.since.millis();
        let until = lease.until.millis();
        Lease {
            name: lease.name,
            store: store.into(),
            node: lease.node.map(|node| node.to_string()),
            address: owner.flatten().map(|node| node.address.to_string()),
            member: owner.map(|node| node.is_some_and(Nodes::is_member)),
            fence: lease.fence,
            last: lease.last,
            last_run: lease.last_run.map(Stamp::millis),
            next_run: lease.next_run.map(Stamp::millis),
            since,
            until,
            runs: lease.runs.map(|runs| RunsJson::new(runs, awaits_takeover)),
        }
    }
}

impl RunsJson {
    fn new(runs: Runs, awaits_takeover: bool) -> RunsJson {
        let Runs { completed, failed, interrupted, skipped, current, recent, .. } = runs;
        let current = current.map(|run| CurrentJson {
            due: run.due.millis(),
            attempt: run.attempt,
            node: run.node.map(|node| node.to_string()),
            awaits_retry: run.awaits_retry.is_some(),
            awaits_takeover,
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
