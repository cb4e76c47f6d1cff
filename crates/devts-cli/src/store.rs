//! `devts store`: recovers a store that has lost most of its voters.

use crate::access::{Access, Guest};
use crate::backup::{backups, explain};
use crate::failure::Failure;
use crate::output::{json, line, note};
use clap::Subcommand;
use serde_json::json;

/// Recover a `Store` that has lost its quorum
#[derive(clap::Args, Debug)]
pub(crate) struct Store {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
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
}

impl Store {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let Verb::Recover { access, yes } = &self.verb;
        access.run_as_guest(async |guest| recover(guest, access, *yes).await).await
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
