//! `devts store lead`: makes one instance the leader of its stores.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::output::{json, line, one_line};
use devts::errors::RequestError;
use devts::remote::KnownNode;
use devts::settings::ToSeeds;
use devts_nodes::store::__private::LeadRequest;
use devts_nodes::store::Store;
use serde_json::json;
use std::time::Duration;

/// The node gives up after `--timeout`, and its reason must still arrive.
const RESPONSE_TIME: Duration = Duration::from_secs(2);

pub(crate) async fn run(access: &Access) -> Result<(), Failure> {
    if access.address.to_seeds().len() > 1 {
        return Err(Failure::usage("ADDR must be the address of the one instance that should lead"));
    }
    access.run_as_guest(async |guest| lead_all(guest, access).await).await
}

/// Tries every store, because the instance can be a voter in one and a spare in another.
async fn lead_all(guest: &Guest, access: &Access) -> Result<(), Failure> {
    let stores = Vec::from_iter(guest.hosts.iter().filter(|node| Store::is_kind(&node.kind)));
    if stores.is_empty() {
        return Err(Failure::not_found(format!(
            "the instance at {} has no such `Store` node",
            access.address
        )));
    }
    let mut moved = Vec::new();
    let mut problems = Vec::new();
    for node in stores {
        match lead(guest, node, access.timeout()).await {
            Ok(()) => moved.push(node),
            Err(why) => problems.push(format!("{} cannot lead `{}`: {why}", node.address, node.kind)),
        }
    }
    let printed = if access.json {
        json(&Vec::from_iter(moved.iter().map(|node| json!({ "kind": node.kind, "leader": node.address }))))
    } else {
        moved.iter().try_for_each(|node| line(format!("{} leads {}", node.address, one_line(&node.kind))))
    };
    if problems.is_empty() { printed } else { Err(Failure::other(problems.join(". "))) }
}

async fn lead(guest: &Guest, node: &KnownNode, timeout: Duration) -> Result<(), String> {
    let response = guest.request(node.id, LeadRequest { timeout }).timeout(timeout + RESPONSE_TIME).await;
    response.map_err(|error| match error {
        RequestError::Remote { text, .. } => text,
        error => error.to_string(),
    })
}
