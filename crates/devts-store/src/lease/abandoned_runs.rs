//! The Raft leader closes runs whose holder has died and has no successor.
//!
//! Normally the next holder of the lease records the interruption. But the dead node may have been the only
//! one with the schedule, and its run would then appear to be in progress forever.

use crate::client::{Client, TIMEOUT};
use crate::lease::LeaseClient;
use crate::lease_state::grant::Grant;
use crate::lease_state::ledger::{self, ABANDONED, Ledger, log_attempt};
use crate::lease_state::runs::RunOutcome;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::map::Write;
use std::collections::BTreeMap;
use std::time::Duration;

/// The head start of a successor, or of a previous holder that is still recording the true outcome.
const MARGIN: Duration = Duration::from_secs(5);

/// The open runs that the leader suspects to be abandoned.
#[derive(Debug, Default)]
pub(crate) struct AbandonedRuns {
    /// For each lease with an open attempt: the versions of its ledger and of the holder's grant, and since
    /// when they have not changed. As for the lease itself, expiry is measured without comparing clocks.
    watched: BTreeMap<String, ((u64, Option<u64>), Duration)>,
}

impl AbandonedRuns {
    /// Closes the runs that have been abandoned. Every node calls this periodically, but only the leader
    /// acts.
    pub(crate) fn close(&mut self, server: &Server, cx: &Cx) {
        let previous = std::mem::take(&mut self.watched);
        // While there is no quorum the holder cannot renew, so only time spent as a working leader counts.
        let Some(map) = server.map_at(0).filter(|_| server.leads_quorum(cx.now(), MARGIN)) else { return };
        let mut watched = BTreeMap::new();
        for (name, ledger) in ledger::all(map) {
            let stored = map.get(&ledger::grant_key(name));
            if stored.is_some() && ledger.runs.running().is_none() {
                continue;
            }
            let owner = stored.and_then(|stored| {
                let grant = Grant::read(stored).ok().filter(|grant| !grant.is_free())?;
                let fence = grant.fencing_token(stored.version);
                (fence == ledger.fence).then_some((stored.version, grant.expiry()))
            });
            let versions = (ledger.version, owner.map(|(version, _)| version));
            let since =
                previous.get(name).filter(|(seen, _)| *seen == versions).map_or(cx.now(), |(_, at)| *at);
            if cx.now() - since < owner.map_or(Duration::ZERO, |(_, expiry)| expiry) + MARGIN {
                watched.insert(name.to_owned(), (versions, since));
            } else if ledger.runs.running().is_some() {
                cx.spawn(interrupt(Client::new(cx.handle()), name.to_owned(), ledger));
            } else {
                // The lease has been deleted without its ledger, for example by an interrupted `forget`.
                let store = Client::new(cx.handle());
                let write = Write::delete(ledger::key(name), ledger.version);
                cx.spawn(async move { _ = store.write(write, TIMEOUT).await });
            }
        }
        self.watched = watched;
    }
}

/// Records an abandoned run as interrupted. If the write fails, the run stays open and a later pass retries.
async fn interrupt(store: Client, name: String, mut ledger: Ledger) {
    let Some(run) = ledger.runs.current.clone() else { return };
    ledger.runs.end_attempt(RunOutcome::Interrupted, ABANDONED);
    if ledger.save(&LeaseClient::new(store.clone(), &name)).await.is_ok() {
        log_attempt(store.node(), &name, &ledger, &run, RunOutcome::Interrupted, ABANDONED);
    }
}
