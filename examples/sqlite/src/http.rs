//! The part of rqlite's HTTP API that runs SQL, a readiness route and the live page.

use crate::files::Files;
use crate::machine::Sqlite;
use crate::session::{Failure, Request, Session};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use devts::Process;
use devts_nodes::page::{Page, same_site};
use devts_store::{OnDisk, StoreError, StoreHandle};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Bounds the threads and the memory of queries. Further queries wait, and fail after `READER_TIMEOUT`.
static READERS: Semaphore = Semaphore::const_new(8);
const READER_TIMEOUT: Duration = Duration::from_secs(10);

type Database = StoreHandle<OnDisk<Sqlite>>;
type Options = Query<BTreeMap<String, String>>;
type HttpError = (StatusCode, Json<Value>);
type Response = Result<Json<Value>, HttpError>;

pub(crate) fn routes(process: Process, database: Database, files: Arc<Files>) -> Router {
    let page = Page::new(database.node());
    Router::new()
        .route("/db/execute", post(execute))
        .route("/db/request", post(execute))
        .with_state(database.clone())
        .route("/db/query", get(query).post(query).with_state((database, files)))
        .layer(middleware::from_fn(same_site))
        .route("/readyz", get(async move || process.ready().map(|()| "ready\n").map_err(unavailable)))
        .merge(page.router())
}

async fn execute(State(database): State<Database>, options: Options, body: String) -> Response {
    match database.apply(request(&options, body)?).await {
        Ok(results) => Ok(respond(results)),
        Err(error @ StoreError::Invalid { .. }) => Err(failure(StatusCode::BAD_REQUEST, error)),
        Err(error) => Err(unavailable(error)),
    }
}

async fn query(
    State((database, files)): State<(Database, Arc<Files>)>,
    options: Options,
    body: String,
) -> Response {
    let request = request(&options, options.get("q").map_or(body, |sql| json!([sql]).to_string()))?;
    if options.get("level").is_none_or(|level| level != "none") || options.contains_key("freshness") {
        database.barrier().await.map_err(unavailable)?;
    }
    let permit = tokio::time::timeout(READER_TIMEOUT, READERS.acquire()).await;
    let permit = permit.map_err(|_| unavailable("too many queries are running: retry later"))?;
    let read = move || {
        let _permit = permit;
        match files.pin().and_then(Session::reader).map_err(unavailable)?.run(&request, None) {
            Ok(results) => Ok(respond(results)),
            Err(Failure::Aborted(reason)) => {
                Ok(respond(vec![json!({ "error": format!("the query failed: {reason}") })]))
            }
            Err(Failure::Storage(error)) => Err(unavailable(error)),
        }
    };
    tokio::task::spawn_blocking(read).await.map_err(unavailable)?
}

fn request(options: &Options, statements: String) -> Result<Request, HttpError> {
    match ["associative", "blob_array"].iter().find(|name| options.contains_key(**name)) {
        Some(name) => Err(failure(StatusCode::BAD_REQUEST, format!("the option `{name}` is not supported"))),
        None => Ok(Request { statements, is_transaction: options.contains_key("transaction") }),
    }
}

fn respond(results: Vec<Value>) -> Json<Value> {
    Json(Value::from_iter([("results", results)]))
}

fn unavailable(error: impl ToString) -> HttpError {
    failure(StatusCode::SERVICE_UNAVAILABLE, error)
}

fn failure(status: StatusCode, error: impl ToString) -> HttpError {
    (status, Json(json!({ "error": error.to_string() })))
}
