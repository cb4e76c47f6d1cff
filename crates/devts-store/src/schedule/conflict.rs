//! Detects a schedule that never runs, because its lease is held for other work.

use crate::lease::LeaseClient;
use crate::lease_state::grant::Grant;
use crate::lease_state::jobs::ScheduledJob;
use crate::lease_state::ledger::{self, Ledger};
use crate::server::Server;
use crate::storage::map::Map;
use std::time::Duration;

/// The longest sleep before the wall clock is read again.
const POLL: Duration = Duration::from_secs(60);

/// Warns at each due time at which the holder of the lease does not have this schedule. Never returns.
///
/// Such a difference cannot be an error, because it is normal while a deployment changes an expression.
pub(super) async fn watch_owner(lease: &LeaseClient, job: &ScheduledJob) {
    let node = lease.store.node();
    while let Some(due) = job.cron.after(node.wall().as_secs()) {
        node.sleep(due.wall().saturating_sub(node.wall()).min(POLL)).await;
        if node.wall() < due.wall() {
            continue;
        }
        let name = lease.name();
        let schedule = &job.cron.description;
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
