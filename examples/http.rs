//! `http PORT HTTP_PORT [DIRECTORY]`: an axum application backed by a replicated map. All processes of the
//! cluster read and write the same map. If each process has a data directory, the map survives a restart of
//! the whole cluster. `/` serves a live view of the cluster, and `/metrics` serves Prometheus metrics.
//!
//! All routes need the token in `PAGE_TOKEN`. Without that variable, a process generates a token and prints
//! its address with it.
//!
//! ```sh
//! export PAGE_TOKEN=$(openssl rand -hex 16)
//! for port in 8080 8081; do cargo run --example http 2233 $port & done
//! curl --retry 9 --retry-connrefused -X PUT --data tea "http://127.0.0.1:8080/store/drink?token=$PAGE_TOKEN"
//! curl --retry 9 --retry-connrefused "http://127.0.0.1:8081/store?token=$PAGE_TOKEN"
//! ```

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, put};
use axum::{Router, extract::rejection::PathRejection};
use devts::process::variable;
use devts::{Member, Process, ctrl_c};
use devts_example_server::web::Server;
use devts_examples::{argument, kept, run, say, start_process};
use devts_nodes::page::{Page, generate_token, require_token, same_site};
use devts_nodes::{Kv, KvError, KvHandle, WriteError};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

/// The content type of the Prometheus text format.
const PROMETHEUS: &str = "text/plain; version=0.0.4";

fn main() -> ExitCode {
    run(async |runtime| {
        let port: u16 = argument(1, "PORT")?;
        let http_port: u16 = argument(2, "HTTP_PORT")?;
        let stop = ctrl_c();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, http_port));
        let server = Server::bind(runtime.clone(), address).await?;
        let http_port = server.address().port();
        let metrics = PrometheusBuilder::new().install_recorder()?; // before `join`, to miss no metrics
        let directory = std::env::args().nth(3);
        let join = |process: &Process| kept(process.join(Kv::default()), directory.as_ref());
        let (process, node) = start_process(port, runtime.clone(), join).await?;
        log::info!("HTTP port {http_port}");
        let token = variable("PAGE_TOKEN")?.unwrap_or_else(|| {
            let token = generate_token();
            say(format_args!("live page: http://localhost:{http_port}/?token={token}"));
            token
        });
        process.run_until(server.serve(router(node.into(), metrics, token), stop)).await
    })
}

fn router(kv: KvHandle, metrics: PrometheusHandle, token: String) -> Router {
    let page = Page::new(kv.node()).store(kv.clone()).token(&token);
    let changes = Router::new()
        .route("/set/{name}/{value}", get(set))
        .route("/store/{name}", put(put_value).delete(delete_value))
        .layer(from_fn(same_site));
    Router::new()
        .route("/store", get(store))
        .route("/members", get(members))
        .route("/metrics", get(async move || ([(header::CONTENT_TYPE, PROMETHEUS)], metrics.render())))
        .merge(changes)
        .fallback(unknown)
        .method_not_allowed_fallback(not_allowed)
        .layer(from_fn_with_state(token, require_token))
        .with_state(kv)
        .merge(page.router())
}

// ---- requests ----

async fn store(State(kv): State<KvHandle>) -> HttpResult<Json<BTreeMap<String, String>>> {
    Ok(Json(all_entries(&kv).await?))
}

async fn set(
    State(kv): State<KvHandle>,
    path: std::result::Result<Path<(String, String)>, PathRejection>,
) -> HttpResult<String> {
    let Path((name, value)) = path?;
    kv.put(&name, value).await?;
    Ok(format!("{name} is set\n"))
}

async fn put_value(State(kv): State<KvHandle>, name: Name, body: Bytes) -> HttpResult<String> {
    let Path(name) = name?;
    let length = body.len();
    // Pass an oversized value on unchecked: the store's error names the limit, which is more useful than a
    // UTF-8 error.
    let value = if length > devts_nodes::VALUE_MAX { body } else { text(body)? };
    kv.put(&name, value).await?;
    Ok(format!("{name} is set\n"))
}

async fn delete_value(State(kv): State<KvHandle>, name: Name) -> HttpResult<String> {
    let Path(name) = name?;
    if kv.delete(&name).await? {
        return Ok(format!("{name} is deleted\n"));
    }
    Err(HttpError(
        StatusCode::NOT_FOUND,
        format!("there is no {name:?} to delete: it is absent from the store"),
    ))
}

async fn members(State(kv): State<KvHandle>) -> Json<Vec<MemberJson>> {
    Json(kv.node().view().iter().map(MemberJson::from).collect())
}

/// The JSON representation of a member.
#[derive(Serialize)]
struct MemberJson {
    kind: String,
    id: String,
    address: String,
}

impl From<&Member> for MemberJson {
    fn from(member: &Member) -> MemberJson {
        MemberJson {
            kind: member.kind.clone(),
            id: member.id.to_string(),
            address: member.address.to_string(),
        }
    }
}

async fn all_entries(kv: &KvHandle) -> HttpResult<BTreeMap<String, String>> {
    let text = |value: Bytes| String::from_utf8_lossy(&value).into_owned();
    Ok(kv.scan("").await?.into_iter().map(|(name, value)| (name, text(value))).collect())
}

// ---- errors ----

type Name = std::result::Result<Path<String>, PathRejection>;
type HttpResult<T> = std::result::Result<T, HttpError>;

/// An error response: an HTTP status and a message.
struct HttpError(StatusCode, String);

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.0, self.1 + "\n").into_response()
    }
}

impl From<KvError> for HttpError {
    fn from(error: KvError) -> HttpError {
        let status = match &error {
            KvError::Write(WriteError::KeyTooLong { .. }) => StatusCode::BAD_REQUEST,
            KvError::Write(WriteError::ValueTooLong { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            KvError::Write(_) => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        HttpError(status, error.to_string())
    }
}

impl From<PathRejection> for HttpError {
    fn from(rejection: PathRejection) -> HttpError {
        HttpError(rejection.status(), format!("the path cannot be read: {}", rejection.body_text()))
    }
}

fn text(body: Bytes) -> HttpResult<Bytes> {
    match std::str::from_utf8(&body) {
        Ok(_) => Ok(body),
        Err(error) => Err(HttpError(StatusCode::BAD_REQUEST, format!("the value is not UTF-8: {error}"))),
    }
}

async fn unknown(uri: Uri) -> HttpError {
    let message =
        format!("there is nothing at {}: try /, /store, /members, /metrics or /set/name/value", uri.path());
    HttpError(StatusCode::NOT_FOUND, message)
}

async fn not_allowed(method: Method, uri: Uri) -> HttpError {
    HttpError(StatusCode::METHOD_NOT_ALLOWED, format!("{method} is not supported at {}", uri.path()))
}
