//! The HTTP server of one instance. `README.md` describes its API.

use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use axum::{Router, routing};
use devts::process::variable;
use devts::{Error, Process, Result, Tokio};
use devts_example_server::web::Server;
use devts_shards::placement::Placement;
use devts_shards::shard::Shard;
use devts_shards::shards::{Route, Shards};
use devts_store::InvalidKind;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

type App = State<Arc<Shards>>;

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    devts::block_on(async {
        let process = Process::from_env()?;
        let served = serve(&process).await;
        // After a failed start, the others would otherwise report this instance as down.
        let stopped = process.stop().await;
        served.and(stopped)
    })
}

async fn serve(process: &Process) -> Result {
    let placement = Placement::from_env()?;
    let address = variable("HTTP_BIND")?.unwrap_or_else(|| "127.0.0.1:8080".into());
    let server = Server::bind(Tokio::current()?, address).await?;
    let url = own_url(server.address())?;
    let shards = Shards::start(process, &placement, &url).await?;
    let probed = process.clone();
    let routes = Router::new()
        .route("/keys/{*key}", routing::get(get).put(put).delete(delete))
        .route("/shards", routing::get(list))
        .route("/ready", routing::get(async move || probed.can_serve().map_err(unavailable)))
        .with_state(Arc::new(shards));
    log::info!("serving {url}");
    process.run_until(server.serve(routes, process.shutdown_signal())).await
}

fn own_url(listening: SocketAddr) -> Result<String> {
    match variable("HTTP_URL")? {
        Some(url) if url.starts_with("http://") || url.starts_with("https://") => {
            Ok(url.trim_end_matches('/').into())
        }
        None if !listening.ip().is_unspecified() => Ok(format!("http://{listening}")),
        _ => Err(Error::msg(
            "set HTTP_URL to the URL at which clients reach this instance, as in http://a:8080",
        )),
    }
}

async fn get(State(shards): App, Path(key): Path<String>, uri: Uri) -> Response {
    on_shard(shards.route(&key), &uri, async |shard| match shard.get(key).await {
        Ok(Some(value)) => value.into_response(),
        Ok(None) => (StatusCode::NOT_FOUND, "no such key\n").into_response(),
        Err(error) => unavailable(error),
    })
    .await
}

async fn put(State(shards): App, Path(key): Path<String>, uri: Uri, value: String) -> Response {
    on_shard(shards.route(&key), &uri, async |shard| write(shard, key, Some(value)).await).await
}

async fn delete(State(shards): App, Path(key): Path<String>, uri: Uri) -> Response {
    on_shard(shards.route(&key), &uri, async |shard| write(shard, key, None).await).await
}

async fn on_shard(route: Route<'_>, uri: &Uri, handle: impl AsyncFnOnce(&Shard) -> Response) -> Response {
    match route {
        Route::Local(shard) => handle(shard).await,
        // After a 307, a client repeats the method and the body.
        Route::Remote(url) => Redirect::temporary(&format!("{url}{}", uri.path())).into_response(),
        Route::Unavailable(name) => unavailable(format!(
            "no instance serves the shard {name}. Start those that have it. `devts store status` shows what it needs"
        )),
    }
}

async fn write(shard: &Shard, key: String, value: Option<String>) -> Response {
    match shard.set(key, value).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) if error.invalid_kind() == Some(InvalidKind::TooLarge) => {
            (StatusCode::PAYLOAD_TOO_LARGE, format!("{error}\n")).into_response()
        }
        Err(error) => unavailable(error),
    }
}

async fn list(State(shards): App) -> (StatusCode, String) {
    let mut status = StatusCode::OK;
    let mut lines = String::new();
    for (name, mut urls) in shards.list() {
        if urls.is_empty() {
            status = StatusCode::SERVICE_UNAVAILABLE;
            urls.push("unavailable".into());
        }
        urls.sort();
        lines += &format!("{name} {}\n", urls.join(" "));
    }
    (status, lines)
}

fn unavailable(error: impl Display) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response()
}
