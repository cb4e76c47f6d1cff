//! `service`: a replicated map with an HTTP API, ready to run in a container or under systemd. It is
//! configured through environment variables:
//!
//! | variable | value |
//! |---|---|
//! | `DEVTS_SEEDS` | the seed addresses, such as `a:2233,b:2233,c:2233` |
//! | `DEVTS_EXPECT` | the expected number of nodes. A majority of them bootstraps the cluster, in any start order |
//! | `DEVTS_BIND` | the listen address; by default port 2233 on all interfaces |
//! | `DEVTS_ADVERTISE` | the address that other members connect to; by default `DEVTS_BIND`, with `$HOSTNAME` in place of `0.0.0.0` or `[::]` |
//! | `DEVTS_CLUSTER` | the name of the cluster |
//! | `DEVTS_KEY_FILE` or `DEVTS_KEYS` | the path of the cluster key file, or the key itself |
//! | `DEVTS_DATA` | the data directory; without it the map is lost once all nodes have stopped |
//! | `HTTP_PORT` | `8080` by default |
//! | `STOP_DELAY` | how many seconds to keep accepting requests after SIGTERM; 0 by default |
//!
//! To run three instances on one host, and send a request once they are ready:
//!
//! ```sh
//! devts keygen cluster.keys
//! export DEVTS_SEEDS=127.0.0.1:2233,127.0.0.1:2234,127.0.0.1:2235 DEVTS_EXPECT=3 DEVTS_CLUSTER=store DEVTS_KEY_FILE=cluster.keys
//! for n in 0 1 2; do DEVTS_BIND=127.0.0.1:223$((3 + n)) HTTP_PORT=808$n cargo run --example service & done
//! curl -X PUT --data tea http://localhost:8080/store/drink && curl http://localhost:8080/store/drink
//! ```

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Router, routing::get};
use devts::{Error, Keyring, NodeHandle, Result};
use devts_nodes::{Kv, KvError, KvHandle, WriteError};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// How long in-flight requests may take to complete during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    devts::block_on(async {
        let mut stop = pin!(devts::ctrl_c()); // installed first, to catch signals during the join
        let delay = setting("STOP_DELAY").unwrap_or("0".into());
        let delay = delay.parse().map_err(|_| Error::msg("STOP_DELAY must be a number of seconds"))?;
        let port = bind_http_port()?;
        let node = tokio::select! {
            joined = join() => joined?,
            () = &mut stop => return Ok(()),
        };

        let listener = port.listen(1024)?; // only now, so that `/ready` fails until the node has its state
        let stop = async {
            stop.await;
            sleep(Duration::from_secs(delay)).await;
        };
        let served = serve(listener, routes(node.clone().into()), stop);
        notify_systemd();
        node.run_until(served).await
    })
}

/// Binds the HTTP port without listening yet. Doing this before the join means that a port conflict does not
/// disturb the cluster.
fn bind_http_port() -> Result<TcpSocket> {
    let port = setting("HTTP_PORT").ok();
    let port = port.filter(|port| !port.starts_with("tcp://")); // set by Kubernetes for a service `http`
    let port = port.unwrap_or("8080".into());
    let address = format!("{}:{port}", wildcard_address()).parse();
    let address: SocketAddr = address.map_err(|_| Error::msg(format!("invalid HTTP_PORT: {port}")))?;
    let socket = if address.is_ipv6() { TcpSocket::new_v6() } else { TcpSocket::new_v4() }?;
    #[cfg(unix)]
    socket.set_reuseaddr(true)?; // sockets of the previous process may still be in TIME_WAIT
    let failed = |error| Error::msg(format!("cannot listen on HTTP port {port}: {error}"));
    socket.bind(address).map_err(failed)?;
    Ok(socket)
}

/// Notifies systemd that startup is complete (see `store.service`). Does nothing outside systemd.
fn notify_systemd() {
    #[cfg(target_os = "linux")]
    if let Some(name) = std::env::var_os("NOTIFY_SOCKET") {
        use std::os::{linux::net::SocketAddrExt, unix::ffi::OsStrExt, unix::net};
        let address = match name.as_bytes().strip_prefix(b"@") {
            Some(name) => net::SocketAddr::from_abstract_name(name),
            None => net::SocketAddr::from_pathname(&name),
        };
        let send = |address| net::UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address);
        if let Err(error) = address.and_then(send) {
            log::warn!("cannot notify systemd at {} that the service has started: {error}", name.display());
        }
    }
}

/// Serves HTTP until `stop` completes, and then drains the in-flight requests.
async fn serve(listener: TcpListener, routes: Router, stop: impl Future) {
    let closing = Arc::new(Notify::new());
    let is_closing = closing.clone();
    let server =
        axum::serve(listener, routes).with_graceful_shutdown(async move { is_closing.notified().await });
    let server = tokio::spawn(server.into_future());
    stop.await;
    closing.notify_one();
    let _ = timeout(DRAIN_TIMEOUT, server).await;
}

/// Returns the wildcard address: dual-stack if the system supports IPv6, otherwise IPv4.
fn wildcard_address() -> &'static str {
    if std::net::TcpListener::bind("[::]:0").is_ok() { "[::]" } else { "0.0.0.0" }
}

/// Joins the cluster, retrying until the other nodes are up. Logs the reason for each failed attempt.
async fn join() -> Result<NodeHandle<Kv>> {
    let keys = match setting("DEVTS_KEY_FILE") {
        Ok(file) => Keyring::from_file(file)?,
        Err(_) => Keyring::from_env("DEVTS_KEYS")?,
    };
    let expect = setting("DEVTS_EXPECT")?.parse().map_err(|_| Error::msg("DEVTS_EXPECT must be a number"))?;
    let bind = setting("DEVTS_BIND").unwrap_or(format!("{}:2233", wildcard_address()));
    let wildcard_port = bind.strip_prefix("0.0.0.0:").or(bind.strip_prefix("[::]:"));
    let advertised = match (setting("DEVTS_ADVERTISE"), wildcard_port) {
        (Ok(advertised), _) => advertised,
        (_, None) => bind.clone(),
        (missing, Some(port)) => format!("{}:{port}", setting("HOSTNAME").or(missing)?),
    };
    loop {
        let mut joining = devts::join(setting("DEVTS_SEEDS")?, Kv::default())
            .expect(expect)
            .bind(&bind)
            .advertise(&advertised)
            .cluster(setting("DEVTS_CLUSTER")?)
            .security(keys.clone());
        if let Ok(directory) = setting("DEVTS_DATA") {
            joining = joining.data(directory);
        }
        match joining.await {
            Err(error) if error.is_retryable() => {
                notify_systemd(); // do not block this host's boot while its peers are down
                let causes: Vec<String> = Error::from(error).chain().map(ToString::to_string).collect();
                log::warn!("{}", causes.join(": "));
            }
            joined => return Ok(joined?),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Reads an environment variable and trims it, since values that come from files often end in a newline.
fn setting(name: &str) -> Result<String> {
    let value = std::env::var(name).unwrap_or_default();
    match value.trim() {
        "" => Err(Error::msg(format!("the environment variable {name} is not set"))),
        value => Ok(value.into()),
    }
}

fn routes(kv: KvHandle) -> Router {
    Router::new()
        .route("/ready", get(async || "ready\n"))
        .route("/store/{name}", get(read).put(write))
        .with_state(kv)
}

type HttpResult<T> = std::result::Result<T, (StatusCode, String)>;

async fn read(State(kv): State<KvHandle>, Path(name): Path<String>) -> HttpResult<Bytes> {
    let value = kv.get(&name).await.map_err(http_error)?;
    value.ok_or_else(|| (StatusCode::NOT_FOUND, format!("there is no {name:?}\n")))
}

async fn write(State(kv): State<KvHandle>, Path(name): Path<String>, value: Bytes) -> HttpResult<()> {
    kv.put(name, value).await.map_err(http_error)
}

fn http_error(error: KvError) -> (StatusCode, String) {
    let status = match error {
        KvError::Write(WriteError::KeyTooLong { .. }) => StatusCode::BAD_REQUEST,
        KvError::Write(WriteError::ValueTooLong { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
        KvError::Write(_) => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}
