//! The routes that describe the cluster and move its leadership, and redirects to the leader.

use crate::http::{Database, Options, Response, failure, unavailable};
use crate::machine::Sqlite;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect};
use devts::errors::RequestError;
use devts::{Cluster, Member};
use devts_store::{DiskMachine, Status, StoreError, status};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Lets the other instances find this one's HTTP server.
pub(crate) fn publish_url(node: &Cluster, mut listening: SocketAddr) -> devts::Result {
    if listening.ip().is_unspecified() {
        listening.set_ip(node.address().ip());
    }
    Ok(node.set_info(&format!("http://{listening}"))?)
}

/// Returns `None` for an instance that is still starting.
fn url(member: &Member) -> Option<String> {
    member.info().ok()
}

/// With the option `redirect`, sends the client to the leader. Otherwise any instance serves the request.
pub(crate) async fn redirect(
    State(database): State<Database>,
    options: Options,
    request: Request,
    next: Next,
) -> axum::response::Response {
    let leader = options.get("redirect").and_then(|_| database.leader()).filter(|leader| !leader.is_local);
    match leader.and_then(|leader| url(&leader.member)).zip(request.uri().path_and_query()) {
        Some((url, path)) => {
            let location = format!("{url}{path}");
            // Unless the body is read, a client that is still sending sees a reset instead of the response.
            _ = axum::body::to_bytes(request.into_body(), Sqlite::MAX_COMMAND_BYTES).await;
            // After a 301, as in rqlite, most clients would repeat a POST as a GET without its body.
            Redirect::temporary(&location).into_response()
        }
        None => next.run(request).await,
    }
}

/// Responds to `/nodes`. As in rqlite, the instances without a vote need the option `nonvoters`.
pub(crate) async fn list(State(database): State<Database>, options: Options) -> Json<Value> {
    let node = database.node();
    let started = node.now();
    let statuses = status(node).await;
    let seconds = (node.now() - started).as_secs_f64();
    let view = node.view();
    let running =
        statuses.iter().filter_map(|(id, status)| Some(describe(view.member(*id)?, status, seconds)));
    let own = statuses.iter().find(|(id, _)| *id == node.id()).and_then(|(_, status)| status.as_ref().ok());
    let absent = own.and_then(|own| own.replica.as_ref()).into_iter().flat_map(|own| &own.absent_voters);
    let mut nodes: Vec<Value> = running.chain(absent.enumerate().map(describe_absent)).collect();
    nodes.retain(|node| {
        node["voter"] == true || node["reachable"] == false || options.contains_key("nonvoters")
    });
    Json(match options.get("ver").is_some_and(|version| version == "2") {
        true => json!({ "nodes": nodes }),
        false => {
            nodes.into_iter().map(|node| (node["id"].as_str().unwrap_or_default().to_owned(), node)).collect()
        }
    })
}

fn describe(member: &Member, response: &Result<Status, RequestError>, seconds: f64) -> Value {
    let status = response.as_ref().ok();
    let mut node = json!({
        "id": member.id.to_string(),
        "api_addr": url(member).unwrap_or_default(),
        "addr": member.address,
        "voter": status.is_some_and(|status| status.votes),
        "reachable": status.is_some(),
        "leader": status.is_some_and(|status| status.leads),
        "time": seconds,
        "zone": status.and_then(|status| status.replica.as_ref()?.zone.as_ref()),
    });
    if let Err(error) = response {
        node["error"] = error.to_string().into();
    }
    node
}

/// A node id ends with its process, so a voter that is down has none.
fn describe_absent((number, address): (usize, &Option<SocketAddr>)) -> Value {
    json!({
        "id": format!("absent-{number}"),
        "api_addr": "",
        "addr": address.map(|address| address.to_string()).unwrap_or_default(),
        "voter": true,
        "reachable": false,
        "leader": false,
        "time": 0.0,
        "error": "the instance is not running",
    })
}

/// Responds to `/status`.
pub(crate) async fn own_status(State(database): State<Database>) -> Response {
    let node = database.node();
    let own = database.local_status().await.map_err(unavailable)?;
    let replica = own.replica.unwrap_or_default();
    let availability = own.availability.unwrap_or_default();
    let leader = database.leader().map(|leader| leader.member);
    Ok(Json(json!({
        "build": { "version": env!("CARGO_PKG_VERSION") },
        "cluster": { "addr": node.address(), "api_addr": node.view().member(node.id()).and_then(url) },
        "store": {
            "node_id": node.id().to_string(),
            "addr": node.address(),
            "ready": replica.problem.is_none(),
            "leader": {
                "node_id": leader.as_ref().map(|leader| leader.id.to_string()).unwrap_or_default(),
                "addr": leader.as_ref().map(|leader| leader.address.to_string()).unwrap_or_default(),
            },
            "raft": {
                "state": if own.leads { "Leader" } else { "Follower" },
                "voter": own.votes,
                "term": own.term,
                "applied_index": own.applied,
            },
            "db_applied_index": replica.machine_applied,
            "zone": replica.zone,
            "failures_tolerated": availability.failures_tolerated,
            "survives_zone_loss": availability.survives_zone_loss,
        },
    })))
}

/// Responds to `/lead`.
pub(crate) async fn lead(State(database): State<Database>) -> Response {
    match database.take_leadership().await {
        Ok(()) => Ok(Json(json!({ "leader": database.node().id().to_string() }))),
        Err(error @ StoreError::Invalid { .. }) => Err(failure(StatusCode::CONFLICT, error)),
        Err(error) => Err(unavailable(error)),
    }
}
