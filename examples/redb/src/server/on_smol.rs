//! The HTTP server of a build without tokio, which `axum::serve` needs.

#[path = "../../../src/web.rs"]
#[allow(unreachable_pub, reason = "the file belongs to the library of the other examples")]
mod web;

use axum::Router;
use devts::rt::Listener;
use devts::{Process, Result, Smol};
use std::sync::Arc;

pub(crate) async fn listen(address: &str) -> Result<Box<dyn Listener>> {
    web::listen(&Smol::global()?, address).await
}

pub(crate) async fn run(process: &Process, listener: Box<dyn Listener>, routes: Router) -> Result {
    eprintln!("serving http://{}", listener.address());
    process.run_until(web::serve(Arc::new(Smol::global()?), listener, routes)).await
}
