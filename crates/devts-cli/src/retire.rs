//! `devts retire`: removes a kind from a cluster.

use crate::access::{Access, Guest};
use crate::backup::{backups, explain};
use crate::failure::Failure;
use crate::output::{json, line, one_line};
use serde_json::json;

/// Remove a store, a map or a persistent node from a cluster, so that backups succeed without it
///
/// First deploy the release that no longer runs it. The command deletes no files. A node of that kind that
/// returns with its data does not serve until `devts init --kind`.
#[derive(clap::Args, Debug)]
pub(crate) struct Retire {
    #[command(flatten)]
    access: Access,
    /// The node kind, such as `kv#carts` or `raft-store/orders`
    kind: String,
}

impl Retire {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.refuse_via("pass the kind to retire after the address")?;
        self.access.run_on_cluster(async |guest| self.retire(guest).await).await
    }

    async fn retire(&self, guest: &Guest) -> Result<(), Failure> {
        let retired = backups(guest, &self.access).retire(&self.kind).await;
        retired.map_err(|error| explain(error).context("cannot retire"))?;
        match self.access.json {
            true => json(&json!({ "retired": self.kind })),
            false => line(format!("retired {}", one_line(&self.kind))),
        }
    }
}
