//! The demonstration around the service: it supervises three local processes, and serves the page with the
//! kill and restart buttons. That page and the live pages of the instances share one generated token.

mod instance;
mod ports;

use crate::service::{self, Settings};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::X_FRAME_OPTIONS;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::Html;
use axum::routing::{get, post};
use axum::{Json, Router};
use devts::process::variable;
use devts::{Error, Process, Result, Tokio};
use devts_example_server::web::Server;
use devts_examples::say;
use devts_nodes::page::{generate_token, require_token, same_site};
use devts_nodes::rate_limit::TrustedProxies;
use instance::Instance;
use ports::{INSTANCES, Ports};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, io, thread};
use tokio::sync::{Mutex, oneshot};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Instances = Arc<Mutex<Vec<Instance>>>;

/// Runs the three instances and the page until ctrl-c.
pub(crate) async fn run(ports: Ports) -> Result {
    let stop = devts::ctrl_c();
    let server = Server::bind(Tokio::current()?, ports.page()).await?;
    let directory = env::temp_dir().join(format!("devts-three-{}", std::process::id()));
    fs::create_dir(&directory)?;
    let token = generate_token();
    let instances = (0..INSTANCES)
        .map(|index| Instance::new(ports, index, directory.join(index.to_string()), token.clone()));
    let instances = Arc::new(Mutex::new(instances.collect()));

    let routes = router(instances.clone(), token.clone());
    say(format_args!("open http://{}/?token={token}", ports.page()));
    let result = tokio::select! {
        () = server.serve(routes, std::future::pending()) => Ok(()),
        failed = supervise(&instances) => failed,
        () = stop => Ok(()),
    };
    let mut instances = instances.lock().await;
    instances.iter_mut().for_each(Instance::stop);
    instances.iter_mut().try_for_each(Instance::wait)?;
    fs::remove_dir_all(directory)?;
    Ok(result?)
}

/// Runs one instance in a child process of [`run`].
pub(crate) async fn run_instance(ports: Ports, index: u16, directory: &str) -> Result {
    if index >= INSTANCES {
        return Err(Error::msg(format!("there is no instance {index}: the index is 0, 1 or 2")));
    }
    let seeds: Vec<String> = (0..INSTANCES).map(|index| ports.cluster(index).to_string()).collect();
    let process = Process::from_vars([
        ("DEVTS_SEEDS", seeds.join(",")),
        ("DEVTS_EXPECT", INSTANCES.to_string()),
        ("DEVTS_BIND", ports.cluster(index).to_string()),
        ("DEVTS_DATA", directory.into()),
    ])?
    .with_runtime(devts_example_runtime::announced()?);
    let settings = Settings {
        instance: (index + 1).to_string(),
        address: ports.http(index),
        origins: Settings::local_origins(ports.http(index).port()),
        proxies: TrustedProxies::default(),
        frame_ancestors: Settings::local_origins(ports.page().port()),
        page_token: variable("PAGE_TOKEN")?,
    };
    tokio::select! {
        result = service::run(&process, settings) => return result,
        () = devts::ctrl_c() => {}
        () = stdin_closed() => {}
    }
    process.stop().await
}

/// Completes when the parent process closes the pipe to stop this one, or dies.
async fn stdin_closed() {
    let (sender, closed) = oneshot::channel::<()>();
    thread::spawn(move || {
        _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        drop(sender);
    });
    _ = closed.await;
}

async fn supervise(instances: &Instances) -> io::Result<()> {
    loop {
        instances.lock().await.iter_mut().try_for_each(Instance::poll)?;
        sleep(POLL_INTERVAL).await;
    }
}

fn router(instances: Instances, token: String) -> Router {
    Router::new()
        .route("/instances/{index}/{action}", post(act).layer(from_fn(same_site)))
        .route("/instances", get(list))
        .route("/", get(([(X_FRAME_OPTIONS, "DENY")], Html(include_str!("page.html")))))
        .layer(from_fn_with_state(token, require_token))
        .with_state(instances)
}

async fn list(State(instances): State<Instances>) -> Json<Vec<Value>> {
    Json(instances.lock().await.iter().map(Instance::describe).collect())
}

async fn act(State(instances): State<Instances>, Path((index, action)): Path<(usize, String)>) -> StatusCode {
    match (instances.lock().await.get_mut(index), action.as_str()) {
        (Some(instance), "kill") => instance.kill(),
        (Some(instance), "restart") => instance.restart(),
        _ => return StatusCode::NOT_FOUND,
    }
    StatusCode::NO_CONTENT
}
