//! The part of rqlite's HTTP API that runs SQL, the routes for operators, and the live page.

use crate::files::Files;
use crate::machine::Sqlite;
use crate::nodes;
use crate::request::{Request, Revision};
use crate::rules::on_large_stack;
use crate::session::{Failure, Session};
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use devts::Process;
use devts_nodes::page::{Page, same_site};
use devts_store::{DiskMachine, InvalidKind, OnDisk, StoreHandle};
use jiff::SignedDuration;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Bounds the threads and the memory of queries. Further queries wait, and fail after `READER_TIMEOUT`.
static READERS: Semaphore = Semaphore::const_new(8);
const READER_TIMEOUT: Duration = Duration::from_secs(10);
/// The options of rqlite that change the form of its results.
const UNSUPPORTED_OPTIONS: [&str; 4] = ["associative", "blob_array", "qualify_columns", "raft_index"];

pub(crate) type Database = StoreHandle<OnDisk<Sqlite>>;
pub(crate) type Options = Query<BTreeMap<String, String>>;
pub(crate) type HttpError = (StatusCode, Json<Value>);
pub(crate) type Response = Result<Json<Value>, HttpError>;

#[derive(Clone)]
struct Reader {
    database: Database,
    files: Arc<Files>,
    /// Whether a barrier has succeeded. Until then even a stale read needs one, because the files of a
    /// replaced instance are empty.
    has_caught_up: Arc<AtomicBool>,
}

impl Reader {
    /// Lets stale reads work during an outage that starts before the first query.
    fn catch_up_in_background(&self) {
        let Reader { database, has_caught_up, .. } = self.clone();
        self.database.node().spawn(async move {
            while database.barrier().await.is_err() {
                database.node().sleep(Duration::from_secs(1)).await;
            }
            has_caught_up.store(true, Release);
        });
    }
}

pub(crate) fn routes(process: Process, database: Database, files: Arc<Files>, page_token: &str) -> Router {
    let page = Page::new(database.node()).token(page_token);
    let reader = Reader { database: database.clone(), files, has_caught_up: Arc::default() };
    reader.catch_up_in_background();
    Router::new()
        .route("/db/execute", post(execute))
        .route("/db/request", post(execute))
        .route("/db/query", get(query).post(query).with_state(reader))
        .route_layer(middleware::from_fn_with_state(database.clone(), nodes::redirect))
        .layer(DefaultBodyLimit::max(Sqlite::MAX_COMMAND_BYTES))
        .route("/revision/{number}", post(use_revision))
        .route("/nodes", get(nodes::list))
        .route("/status", get(nodes::own_status))
        .route("/lead", post(nodes::lead))
        .with_state(database)
        .layer(middleware::from_fn(same_site))
        .route("/readyz", get(async move || process.ready().map(|()| "ready\n").map_err(unavailable)))
        .merge(page.router())
}

async fn execute(
    State(database): State<Database>,
    options: Options,
    headers: HeaderMap,
    body: String,
) -> Response {
    match with_timeout(&database, &options)?.apply(request(&options, &statements(&headers, body))?).await {
        Ok(results) => Ok(respond(results)),
        Err(error) if error.invalid_kind() == Some(InvalidKind::TooLarge) => {
            Err(failure(StatusCode::BAD_REQUEST, error))
        }
        Err(error) => Err(unavailable(error)),
    }
}

/// The first revision is refused, because its command would change nothing.
async fn use_revision(State(database): State<Database>, Path(number): Path<u8>) -> Response {
    let revision =
        Revision::from_number(number).filter(|revision| !revision.is_first()).ok_or_else(|| {
            failure(StatusCode::BAD_REQUEST, format!("this binary cannot switch to revision {number}"))
        })?;
    database.apply(Request::use_revision(revision)).await.map(respond).map_err(unavailable)
}

async fn query(
    State(Reader { database, files, has_caught_up }): State<Reader>,
    options: Options,
    headers: HeaderMap,
    body: String,
) -> Response {
    let statements =
        options.get("q").map_or_else(|| statements(&headers, body), |sql| json!([sql]).to_string());
    let request = request(&options, &statements)?;
    let may_be_stale =
        options.get("level").is_some_and(|level| level == "none") && !options.contains_key("freshness");
    if !(may_be_stale && has_caught_up.load(Acquire)) {
        with_timeout(&database, &options)?.barrier().await.map_err(unavailable)?;
        has_caught_up.store(true, Release);
    }
    let permit = tokio::time::timeout(READER_TIMEOUT, READERS.acquire()).await;
    let permit = permit.map_err(|_| unavailable("too many queries are running: retry later"))?;
    let read = move || {
        let _permit = permit;
        match files.pin().and_then(Session::reader).map_err(unavailable)?.query(&request) {
            Ok(results) => Ok(respond(results)),
            Err(Failure::Aborted(reason)) => {
                Ok(respond(vec![json!({ "error": format!("the query failed: {reason}") })]))
            }
            Err(Failure::Corrupt(error) | Failure::Storage(error)) => Err(unavailable(error)),
        }
    };
    tokio::task::spawn_blocking(|| on_large_stack(read)).await.map_err(unavailable)?
}

/// Applies the option `timeout`, a duration such as `90s` or `2m`.
fn with_timeout(database: &Database, options: &Options) -> Result<Database, HttpError> {
    let Some(text) = options.get("timeout") else { return Ok(database.clone()) };
    match text.parse::<SignedDuration>() {
        // To Go programs, a timeout of zero means the default.
        _ if text == "0" => Ok(database.clone()),
        Ok(timeout) if timeout.is_zero() => Ok(database.clone()),
        Ok(timeout) if timeout.is_positive() => Ok(database.within(timeout.unsigned_abs())),
        _ => Err(failure(
            StatusCode::BAD_REQUEST,
            format!("`timeout` is {text:?}: use a duration such as 90s"),
        )),
    }
}

/// Returns the statements as JSON. A body of type `text/plain` can also be SQL.
fn statements(headers: &HeaderMap, body: String) -> String {
    let is_text = headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    if is_text && !body.trim_start().starts_with('[') { json!([body]).to_string() } else { body }
}

fn request(options: &Options, statements: &str) -> Result<Request, HttpError> {
    let request = match UNSUPPORTED_OPTIONS.iter().find(|name| options.contains_key(**name)) {
        Some(name) => Err(format!("the option `{name}` is not supported")),
        None => Request::parse(statements, options.contains_key("transaction")),
    };
    request.map_err(|reason| failure(StatusCode::BAD_REQUEST, reason))
}

fn respond(results: Vec<Value>) -> Json<Value> {
    Json(Value::from_iter([("results", results)]))
}

pub(crate) fn unavailable(error: impl ToString) -> HttpError {
    failure(StatusCode::SERVICE_UNAVAILABLE, error)
}

pub(crate) fn failure(status: StatusCode, error: impl ToString) -> HttpError {
    (status, Json(json!({ "error": error.to_string() })))
}
