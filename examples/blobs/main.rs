//! `blobs`: a store that grows with its machines. Each key is kept on three of the instances, in a file of up
//! to 200 MB. `docs/partitioned-stores.md` explains the design.
//!
//! This starts five instances, writes a value through the first, and reads it through the last:
//!
//! ```sh
//! cargo build --example blobs
//! export DEVTS_SEEDS=127.0.0.1:2231,127.0.0.1:2232,127.0.0.1:2233 DEVTS_EXPECT=5
//! for n in 1 2 3 4 5; do
//!   DEVTS_BIND=127.0.0.1:223$n HTTP_BIND=127.0.0.1:808$n DEVTS_DATA=devts-data/$n \
//!     target/debug/examples/blobs &
//! done
//! sleep 5
//! curl --upload-file README.md localhost:8081/blobs/readme
//! curl localhost:8085/blobs/readme
//! kill $(jobs -p)
//! ```
//!
//! Without these variables, it runs alone on port 8080. A key has up to 120 bytes. Retry after a status of
//! 503 or a broken connection. HTTP has no authentication.
//!
//! With `DEVTS_RUNTIME=smol`, an instance runs on smol. `cargo test --example blobs` runs the same node in
//! the simulator.

mod files;
mod node;
mod repair;
mod store;
#[cfg(all(test, feature = "sim"))]
mod tests;

use axum::body::{Body, HttpBody};
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::{Router, routing};
use devts::process::variable;
use devts::{Error, Process};
use devts_example_server::web::Server;
use devts_examples::run;
use files::{MAX_KEY, MAX_VALUE};
use futures_util::TryStreamExt;
use std::io;
use std::process::ExitCode;
use store::Store;

type Response<T> = Result<T, (StatusCode, String)>;

fn main() -> ExitCode {
    run(async |runtime| {
        let process = Process::from_env()?.with_runtime(runtime.clone());
        let address = variable("HTTP_BIND")?.unwrap_or("127.0.0.1:8080".into());
        let store = Store::of(node::builder(&process)?.await?).await?;
        let server = Server::bind(runtime, address).await?;
        let routes = Router::new().route("/blobs/{*key}", routing::get(get).put(put)).with_state(store);
        log::info!("serving http://{}", server.address());
        process.run_until(server.serve_streaming(routes, process.shutdown_signal())).await
    })
}

async fn put(State(store): State<Store>, Path(key): Path<String>, body: Body) -> Response<()> {
    let limits = format!("a key has at most {MAX_KEY} bytes, and a value {MAX_VALUE}\n");
    let too_large = (StatusCode::PAYLOAD_TOO_LARGE, limits);
    if key.len() > MAX_KEY || body.size_hint().lower() > MAX_VALUE {
        return Err(too_large);
    }
    let value = body.into_data_stream().map_err(io::Error::other).into_async_read();
    store.put(key, value).await.map_err(|error| match error.downcast_ref().map(io::Error::kind) {
        Some(io::ErrorKind::FileTooLarge) => too_large,
        _ => unavailable("write", error),
    })
}

/// If the replica fails midway, the response is shorter than its length, which clients report as an error.
async fn get(State(store): State<Store>, Path(key): Path<String>) -> Response<impl IntoResponse> {
    let blob = store.get(key).await.map_err(|error| unavailable("read", error))?;
    let blob = blob.ok_or((StatusCode::NOT_FOUND, "no such key\n".into()))?;
    Ok(([(header::CONTENT_LENGTH, blob.len)], Body::from_stream(files::blocks(blob.value))))
}

fn unavailable(action: &str, error: Error) -> (StatusCode, String) {
    let text = format!("cannot {action} a blob: {error}");
    log::warn!("{text}");
    (StatusCode::SERVICE_UNAVAILABLE, text + "\n")
}
