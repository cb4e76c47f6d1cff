//! The HTTP server of a build with tokio.

use axum::Router;
use devts::{Process, Result};
use tokio::net::TcpListener;

pub(crate) async fn listen(address: &str) -> Result<TcpListener> {
    Ok(TcpListener::bind(address).await?)
}

pub(crate) async fn run(process: &Process, listener: TcpListener, routes: Router) -> Result {
    eprintln!("serving http://{}", listener.local_addr()?);
    process.run_until(axum::serve(listener, routes).with_graceful_shutdown(process.shutdown_signal())).await
}
