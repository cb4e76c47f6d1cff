//! `service`: a replicated map and a registry of unique names behind an HTTP API, ready to run in a container
//! or under systemd. Its `Kv` and its `Store` share one port.
//!
//! | route | effect |
//! |---|---|
//! | `GET`, `PUT /store/{name}` | reads or writes the `Kv`. Needs no quorum, and the last writer wins |
//! | `GET`, `PUT /unique/{name}` | reads or claims a name in the `Store`. Needs a quorum, and the first writer wins |
//! | `GET /ready` | 200 if this instance can serve, otherwise 503 with the reason. Needs no quorum |
//! | `GET /ready/store` | the same, but also 503 while the `Store` cannot be used |
//!
//! The routes have no authentication, so expose them only to trusted clients.
//!
//! The service reads the `DEVTS_*` variables of [`Process::from_env`], and runs alone if none is set. With
//! a key or certificates, it exits unless `DEVTS_DATA` names a directory that exists. Without them, and with
//! `DEVTS_SEEDS` but no `DEVTS_DATA`, it keeps the map in memory and has no store. It also reads:
//!
//! | variable | value |
//! |---|---|
//! | `HTTP_PORT` | `8080` by default |
//! | `STOP_DELAY` | how many seconds to keep accepting requests after SIGTERM; 0 by default |
//!
//! To run three instances on one host, and send a request. Run `devts init` only at the first start, once all
//! three log `the cluster has not been created`:
//!
//! ```sh
//! devts keygen cluster.keys
//! mkdir -p data-0 data-1 data-2
//! export DEVTS_SEEDS=127.0.0.1:2233,127.0.0.1:2234,127.0.0.1:2235 DEVTS_EXPECT=3 DEVTS_CLUSTER=store DEVTS_KEY_FILE=cluster.keys
//! for n in 0 1 2; do DEVTS_BIND=127.0.0.1:223$((3 + n)) DEVTS_DATA=data-$n HTTP_PORT=808$n cargo run --example service & done
//! devts init 127.0.0.1:2233
//! curl -X PUT --data tea http://localhost:8080/store/drink && curl http://localhost:8080/store/drink
//! ```

mod routes;

use axum::Router;
use devts::process::{security_from_env, variable};
use devts::toolkit::log_line;
use devts::{Error, NodeHandle, Process, Result, Tokio};
use devts_example_server::web::Server;
use devts_nodes::Kv;
use devts_nodes::store::Store;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::sleep;

/// How long in-flight requests may take to complete once the HTTP port has closed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    devts::block_on(async {
        // Installed first, so that a signal during the joins also ends in a graceful stop.
        let mut signal = Box::pin(devts::ctrl_c());
        let stop_delay = stop_delay()?;
        let runtime = devts_example_runtime::chosen()?;
        let name = runtime.name();
        runtime.logging(Box::new(move || log::info!("running on {name}"))); // the log output may be blocked
        let process =
            Process::from_env()?.with_runtime(runtime).with_drain_timeout(stop_delay + DRAIN_TIMEOUT);
        let socket = bind_http_port()?;
        let routes = tokio::select! {
            routes = start_nodes(&process) => routes?,
            () = &mut signal => return process.stop().await,
        };
        let address = socket.local_addr()?;
        drop(socket);
        let server = Server::bind(Tokio::current()?, address).await?.serve(routes, async move {
            signal.await;
            sleep(stop_delay).await;
        });
        process.run_until(server).await
    })
}

/// Starts the nodes, and returns the routes that use them.
async fn start_nodes(process: &Process) -> Result<Router> {
    let data = match process.data_dir() {
        // A deployed instance that fell back to memory would hide a misspelled variable or a missing volume.
        Err(error) if security_from_env()?.is_some() => return Err(error.into()),
        data => data,
    };
    let kv = join_kv(process, data.as_deref().ok()).await?;
    let store = match data {
        Ok(_) => Some(process.join(Store::on(process.disk("store")?)).await?.into()),
        Err(error) => {
            // Unlike `log::warn!`, this cannot block the start if the log output is blocked.
            let text = format!("running without a store, and keeping the map in memory only: {error}");
            log_line(&kv, log::Level::Warn, module_path!(), text);
            None
        }
    };
    Ok(routes::routes(kv.into(), store, process.clone()))
}

/// Joins the cluster, retrying until the other instances are up. Logs the reason for each failed attempt.
///
/// Existing deployments rely on the `Kv` joining first, and on its files lying directly in the data
/// directory. In a new service, give each node a directory of its own with `process.path(name)`.
async fn join_kv(process: &Process, directory: Option<&Path>) -> Result<NodeHandle<Kv>> {
    loop {
        let mut joining = process.join(Kv::default());
        if let Some(directory) = directory {
            joining = joining.data(directory);
        }
        match joining.await {
            Err(error) if error.is_retryable() => {
                let causes: Vec<String> = Error::from(error).chain().map(ToString::to_string).collect();
                log::warn!("{}", causes.join(": "));
            }
            joined => return Ok(joined?),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

fn stop_delay() -> Result<Duration> {
    let text = variable("STOP_DELAY")?.unwrap_or("0".into());
    let invalid = |_| Error::msg(format!("STOP_DELAY is {text:?}: set it to a number of seconds"));
    Ok(Duration::from_secs(text.parse::<u32>().map_err(invalid)?.into()))
}

/// Binds the HTTP port without listening yet. Doing this before the join means that a port conflict does not
/// disturb the cluster.
fn bind_http_port() -> Result<TcpSocket> {
    // Kubernetes sets `HTTP_PORT=tcp://..` if the namespace has a service named `http`.
    let text = variable("HTTP_PORT")?.filter(|text| !text.starts_with("tcp://")).unwrap_or("8080".into());
    let port = text.parse().map_err(|_| Error::msg(format!("HTTP_PORT is {text:?}: set it to a port")))?;
    let (socket, any): (_, IpAddr) = match std::net::TcpListener::bind("[::]:0") {
        Ok(_) => (TcpSocket::new_v6()?, Ipv6Addr::UNSPECIFIED.into()), // also accepts IPv4
        Err(_) => (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into()),
    };
    #[cfg(unix)]
    socket.set_reuseaddr(true)?; // sockets of the previous process may still be in TIME_WAIT
    let failed = |error| Error::msg(format!("cannot listen on HTTP port {port}: {error}"));
    socket.bind(SocketAddr::new(any, port)).map_err(failed)?;
    Ok(socket)
}
