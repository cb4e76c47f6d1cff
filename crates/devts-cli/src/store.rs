//! `devts store`: shows the status of the stores, moves their leadership, and puts one back into service.

use crate::access::{Access, Guest};
use crate::backup::{backups, explain};
use crate::failure::Failure;
use crate::output::{json, line, note};
use crate::store_lead;
use crate::store_status::StoreStatus;
use clap::Subcommand;
use serde_json::json;

/// Show whether each `Store` is well, move its leadership, or put it back into service
#[derive(clap::Args, Debug)]
pub(crate) struct Store {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Show the leader and the replicas of every store, and what is wrong with them
    ///
    /// The exit code is 0 if all stores are healthy, 7 if one works but needs attention, and 8 if one has no
    /// leader. More than four stores get one line each. `--via` selects one store.
    Status(StoreStatus),
    /// Make the instance at ADDR the leader of its stores
    ///
    /// ADDR is a single address, and its instance must be a voter. Calls wait for the move instead of
    /// failing. `--via` selects one store.
    Lead {
        #[command(flatten)]
        access: Access,
    },
    /// Start a new store from the most recent surviving replica
    ///
    /// First replace the lost instances by new ones with empty data directories, and keep the survivors
    /// running. The command recovers every store without a quorum, or only the kind given with `--via`.
    Recover {
        #[command(flatten)]
        access: Access,
        /// Confirm that the missing voters no longer run. Without this, the command only prints its plan
        #[arg(long)]
        yes: bool,
    },
    /// Let a store that a second one has superseded serve its own data again
    ///
    /// First stop all instances of the other store. The command refuses while it can reach one of them.
    Reinstate {
        #[command(flatten)]
        access: Access,
    },
}

impl Store {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        match &self.verb {
            Verb::Status(status) => status.run().await,
            Verb::Lead { access } => store_lead::run(access).await,
            Verb::Recover { access, yes } => {
                access.run_on_cluster(async |guest| recover(guest, access, *yes).await).await
            }
            Verb::Reinstate { access } => {
                access.run_on_cluster(async |guest| reinstate(guest, access).await).await
            }
        }
    }
}

async fn reinstate(guest: &Guest, access: &Access) -> Result<(), Failure> {
    let kinds = backups(guest, access).reinstate().await;
    let kinds = kinds.map_err(|error| explain(error).context("cannot reinstate"))?;
    match access.json {
        _ if kinds.is_empty() => Err(Failure::other("nothing to reinstate: no store is superseded")),
        true => json(&kinds),
        false => kinds.iter().try_for_each(|kind| line(format!("reinstated {kind}"))),
    }
}

async fn recover(guest: &Guest, access: &Access, is_confirmed: bool) -> Result<(), Failure> {
    let backups = backups(guest, access);
    let failure = |error| explain(error).context("cannot recover");
    let plans = backups.plan_recovery().await.map_err(failure)?;
    if plans.is_empty() {
        return Err(Failure::other("nothing to recover: every store has a quorum"));
    }
    plans.iter().for_each(|plan| plan.to_string().lines().for_each(note));
    if !is_confirmed {
        return Err(Failure::other("make sure that the missing voters no longer run, and repeat with --yes"));
    }
    let mut recovered = Vec::new();
    for plan in &plans {
        backups.recover(plan).await.map_err(failure)?;
        recovered.push(json!({ "kind": plan.kind(), "index": plan.index() }));
    }
    match access.json {
        true => json(&recovered),
        false => plans.iter().try_for_each(|plan| line(format!("recovered {}", plan.kind()))),
    }
}
