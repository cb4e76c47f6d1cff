//! Serves an axum router in place of `axum::serve`, which accepts any number of connections and waits for
//! each without a deadline. hyper uses the streams that `devts::rt::Runtime` opens, so this runs on tokio and
//! on smol.

mod bodies;
mod stream;

use crate::budget::{MAX_REQUEST_BYTES, SMALL_BYTES};
use crate::connections::{Connections, Phase, Slot};
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use bodies::Arriving;
use devts::rt::{Listener, Runtime, Stream};
use futures_util::future::{Either, select};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use stream::Io;
use tokio::sync::watch;
use tower_service::Service;

/// An HTTP server that is listening.
pub struct Server {
    runtime: Arc<dyn Runtime>,
    listener: Box<dyn Listener>,
    max_body: usize,
}

impl Server {
    /// Listens on `host:port`. The handlers will run on this runtime.
    pub async fn bind(runtime: impl Runtime, address: impl ToString) -> devts::Result<Server> {
        let address = address.to_string();
        let listener = async {
            let resolved = runtime.transport().resolve(address.clone()).await?;
            runtime.transport().listen(*resolved.first().ok_or(io::ErrorKind::NotFound)?).await
        };
        let failed = |error| devts::Error::msg(format!("cannot listen on {address}: {error}"));
        let listener = listener.await.map_err(failed)?;
        Ok(Server { runtime: Arc::new(runtime), listener, max_body: MAX_REQUEST_BYTES })
    }

    /// Sets the size of the largest request body. [`serve`](Server::serve) holds a body in memory before the
    /// limit of its route applies.
    pub fn max_body(self, bytes: usize) -> Server {
        Server { max_body: bytes, ..self }
    }

    /// Returns the address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    /// Serves until `shutdown` completes, and then until the requests in progress have their responses.
    ///
    /// A handler is called once its whole request has arrived. The request has the client's `SocketAddr` as
    /// an extension, where the rate limits look for it.
    pub async fn serve(self, routes: Router, shutdown: impl Future<Output = ()>) {
        let connections = Connections::new(self.runtime.clone());
        let routes = bodies::within_budgets(routes, self.max_body);
        self.run(connections, routes, shutdown).await;
    }

    /// Like [`serve`](Server::serve), for handlers that stream each large body to or from a file. They
    /// must limit the bodies themselves, because `max_body` does not apply.
    pub async fn serve_streaming(self, routes: Router, shutdown: impl Future<Output = ()>) {
        let connections = Connections::with_descriptors_each(self.runtime.clone(), 2);
        self.run(connections, routes, shutdown).await;
    }

    async fn run(self, connections: Connections, routes: Router, shutdown: impl Future<Output = ()>) {
        let stop = watch::Sender::new(());
        select(pin!(shutdown), pin!(self.keep_accepting(&connections, routes, &stop))).await;
        drop(self);
        stop.send_replace(());
        // The deadlines of `connections` end this wait.
        stop.closed().await;
    }

    async fn keep_accepting(&self, connections: &Connections, routes: Router, stop: &watch::Sender<()>) {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    let Some(slot) = connections.admit().await else { continue };
                    let serving = connection(stream, peer, slot, routes.clone(), stop.subscribe());
                    self.runtime.spawn(Box::pin(serving));
                }
                Err(error) => {
                    log::warn!("cannot accept a connection: {error}");
                    self.runtime.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

async fn connection(
    stream: Box<dyn Stream>,
    peer: SocketAddr,
    slot: Arc<Slot>,
    routes: Router,
    mut stop: watch::Receiver<()>,
) {
    // The stream holds the slot, so that a WebSocket still counts after this function has returned.
    let io = Io::new(stream, slot.clone());
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        respond(request, routes.clone(), slot.clone())
    });
    // hyper's buffers never shrink. Without `writev`, it would copy each response into one of them.
    let connection =
        http1::Builder::new().max_buf_size(SMALL_BYTES).writev(true).serve_connection(io, service);
    let connection = pin!(connection.with_upgrades());
    let served = match select(connection, pin!(stop.changed())).await {
        Either::Left((served, _)) => served,
        Either::Right((_, mut connection)) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        log::debug!("the connection of {peer} has ended: {error}");
    }
}

async fn respond(
    request: Request<Incoming>,
    mut routes: Router,
    slot: Arc<Slot>,
) -> Result<axum::response::Response, Infallible> {
    slot.enter(Phase::Busy);
    let response = routes.call(request.map(|body| Arriving { body, slot: slot.clone() })).await?;
    slot.enter(Phase::Busy); // the handler may have stopped waiting for the body
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(response);
    }
    // The closure only ties the guard to the body, which can be an endless stream.
    let guard = IdleOnDrop(slot);
    let keep_guard = move |error| {
        let _guard = &guard;
        error
    };
    Ok(response.map(|body| Body::new(body.map_err(keep_guard))))
}

struct IdleOnDrop(Arc<Slot>);

impl Drop for IdleOnDrop {
    fn drop(&mut self) {
        self.0.enter(Phase::Idle);
    }
}
