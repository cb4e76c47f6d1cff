//! Standby duties for a schedule whose lease another node holds: preserving the quorum during shutdown, and
//! detecting conflicting schedules.

use crate::store::client::Client;
use crate::store::lease::{LeaseClient, RETRY_DELAY};
use crate::store::lease_state::grant::Grant;
use crate::store::lease_state::jobs::Job;
use crate::store::lease_state::ledger::{self, Ledger};
use crate::store::server::Server;
use crate::store::storage::map::Map;
use devts::{Cluster, Event, NodeId, RequestError};
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest sleep before the wall clock is read again.
const POLL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Queries whether a node is running a scheduled job, and whether it is about to stop.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.activity", codec = "cbor", reply = Activity)]
pub(crate) struct AskActivity {}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Activity {
    is_running: bool,
    is_stopping: bool,
}

impl Activity {
    pub(crate) fn of(server: &mut Server, node: &Cluster) -> Activity {
        let is_stopping = node.stop_requested().now_or_never().is_some();
        Activity { is_running: server.jobs().is_running(), is_stopping }
    }
}

/// Keeps a stopping node alive while a run on another node depends on its vote.
///
/// When all instances are stopped at once, the holder would otherwise lose quorum, and with it the lease and
/// the ability to record an outcome. A node reports that it is stopping before it queries its peers, so two
/// nodes cannot both leave on the assumption that the other one stays.
pub(super) async fn support_runs(store: &Client) {
    // The local map cannot tell whether a run is in progress: its start may not be committed yet.
    while is_vote_needed(store).await {
        store.node().sleep(RETRY_DELAY).await;
    }
}

async fn is_vote_needed(store: &Client) -> bool {
    let node = store.node();
    let Ok(peers) = node.with(|server, _| server.members().nodes().collect::<Vec<_>>()).await else {
        return false;
    };
    let ask = async |peer: NodeId| match node.request(peer, AskActivity {}).timeout(TIMEOUT).await {
        Ok(activity) => Some((peer, activity)),
        Err(RequestError::NoHandler { .. }) => Some((peer, Activity::default())), // the previous version
        Err(_) => None,
    };
    let answers = join_all(peers.into_iter().filter(|peer| *peer != node.id()).map(ask)).await;
    let answers: Vec<(NodeId, Activity)> = answers.into_iter().flatten().collect();
    if !answers.iter().any(|(_, activity)| activity.is_running) {
        return false;
    }
    let staying = answers.iter().filter(|(_, activity)| activity.is_running || !activity.is_stopping);
    let staying: BTreeSet<NodeId> = staying.map(|(peer, _)| *peer).collect();
    node.with(move |server, _| server.is_vote_needed(&staying)).await.unwrap_or(false)
}

/// Warns at each due time at which the holder of the lease does not have this schedule. Never returns.
///
/// Such a difference cannot be an error, because it is normal while a deployment changes an expression.
pub(super) async fn watch_owner(lease: &LeaseClient, job: &Job) {
    let node = lease.store.node();
    while let Some(due) = job.times.after(node.wall().as_secs()) {
        node.sleep(due.wall().saturating_sub(node.wall()).min(POLL)).await;
        if node.wall() < due.wall() {
            continue;
        }
        let name = lease.name();
        let schedule = &job.times.description;
        let find = {
            let name = name.to_owned();
            let schedule = schedule.clone();
            move |server: &mut Server, _: &mut _| other_work(server.map_at(0)?, &name, &schedule)
        };
        if let Ok(Some(work)) = node.with(find).await {
            let text = format!(
                "the schedule {schedule:?} does not run at {due}, because the lease {name:?} is held for {work}. \
                 Unless a deployment is changing the job, give each job its own lease"
            );
            lease.warn("conflict", text);
        }
    }
    std::future::pending().await
}

/// Describes the work that the lease is held for, if that is known not to include `schedule`.
fn other_work(map: &Map, name: &str, schedule: &String) -> Option<String> {
    let grant = Grant::read(map.get(&ledger::grant_key(name))?).ok()?;
    // Before its first renewal, a holder has not published its plan.
    if grant.is_free() || grant.fence == 0 {
        return None;
    }
    let ledger = map.get(&ledger::key(name)).and_then(|value| Ledger::decode(value).ok());
    match ledger.filter(|ledger| ledger.fence == grant.fence) {
        Some(ledger) if ledger.schedules.contains(schedule) => None,
        Some(ledger) => Some(format!("the schedules {:?}", ledger.schedules)),
        None => (grant.plan.next == 0).then(|| "work without a schedule".into()),
    }
}
