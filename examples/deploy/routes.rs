//! The HTTP routes of `service`.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Router, routing::get};
use devts::Process;
use devts::process::NotReady;
use devts_nodes::store::{StoreError, StoreHandle};
use devts_nodes::{KvError, KvHandle, WriteError};

type HttpError = (StatusCode, String);

pub(crate) fn routes(kv: KvHandle, store: Option<StoreHandle>, process: Process) -> Router {
    let unique = match store {
        Some(store) => get(read_claim).put(claim).with_state(store),
        None => get(no_store).put(no_store),
    };
    Router::new()
        .route("/ready", get(async |State(process): State<Process>| probe(process.can_serve())))
        .route("/ready/store", get(async |State(process): State<Process>| probe(process.ready())))
        .with_state(process)
        .route("/store/{name}", get(read).put(write).with_state(kv))
        .route("/unique/{name}", unique)
}

fn probe(result: Result<(), NotReady>) -> Result<&'static str, HttpError> {
    result.map(|()| "ready\n").map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")))
}

async fn read(State(kv): State<KvHandle>, Path(name): Path<String>) -> Result<Bytes, HttpError> {
    kv.get(&name).await.map_err(kv_error)?.ok_or_else(|| not_found(&name))
}

async fn write(State(kv): State<KvHandle>, Path(name): Path<String>, value: Bytes) -> Result<(), HttpError> {
    kv.put(name, value).await.map_err(kv_error)
}

async fn read_claim(State(store): State<StoreHandle>, Path(name): Path<String>) -> Result<Bytes, HttpError> {
    let claim = store.get(&name).await.map_err(store_error)?;
    claim.map(|claim| claim.value).ok_or_else(|| not_found(&name))
}

/// Gives the name to the owner in the request's body, unless another owner has it.
///
/// The claim is idempotent, so a client can retry after a 503 whose write may have been applied.
async fn claim(
    State(store): State<StoreHandle>,
    Path(name): Path<String>,
    owner: Bytes,
) -> Result<(), HttpError> {
    match store.put(&name, &owner).if_version(0).await {
        Ok(_) => Ok(()),
        Err(StoreError::Changed { now: Some(claim) }) if claim.value == owner => Ok(()),
        Err(StoreError::Changed { .. }) => Err((StatusCode::CONFLICT, format!("{name:?} is taken\n"))),
        Err(error) => Err(store_error(error)),
    }
}

async fn no_store() -> HttpError {
    (StatusCode::NOT_IMPLEMENTED, "this instance has no store: set DEVTS_DATA\n".into())
}

fn not_found(name: &str) -> HttpError {
    (StatusCode::NOT_FOUND, format!("there is no {name:?}\n"))
}

fn kv_error(error: KvError) -> HttpError {
    let status = match error {
        KvError::Write(WriteError::KeyTooLong { .. }) => StatusCode::BAD_REQUEST,
        KvError::Write(WriteError::ValueTooLong { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
        KvError::Write(_) => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}

fn store_error(error: StoreError) -> HttpError {
    let status = match error {
        StoreError::Invalid { .. } => StatusCode::BAD_REQUEST,
        StoreError::Full | StoreError::StorageFull => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}
