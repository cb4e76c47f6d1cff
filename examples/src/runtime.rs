//! Selects the runtime of an example from the enabled features. If both are enabled, the default is tokio,
//! and `DEVTS_RUNTIME` (`smol` or `tokio`) overrides it. This lets tests mix both runtimes with a single
//! build.

use devts::rt::Runtime;
use devts::{Error, Result};
use std::future::Future;
use std::sync::Arc;

/// Runs `example` on the selected runtime, which it receives as its argument.
pub(crate) fn block_on<F: Future<Output = Result>>(example: impl FnOnce(Arc<dyn Runtime>) -> F) -> Result {
    // `DEVTS_HOST` is accepted as an alias.
    let chosen = std::env::var("DEVTS_RUNTIME").or_else(|_| std::env::var("DEVTS_HOST"));
    match chosen.as_deref() {
        Ok("smol") => smol(example),
        Ok("tokio") => tokio(example),
        Ok(other) => Err(Error::msg(format!("DEVTS_RUNTIME is {other:?}: set it to `smol` or `tokio`"))),
        Err(_) if cfg!(feature = "tokio") => tokio(example),
        Err(_) => smol(example),
    }
}

#[cfg(feature = "smol")]
fn smol<F: Future<Output = Result>>(example: impl FnOnce(Arc<dyn Runtime>) -> F) -> Result {
    let runtime = Arc::new(devts::Smol::global()?);
    runtime.clone().block_on(example(runtime))
}

#[cfg(not(feature = "smol"))]
fn smol<F: Future<Output = Result>>(_: impl FnOnce(Arc<dyn Runtime>) -> F) -> Result {
    Err(Error::msg("this example was built without smol: build it with `--features smol`"))
}

#[cfg(feature = "tokio")]
fn tokio<F: Future<Output = Result>>(example: impl FnOnce(Arc<dyn Runtime>) -> F) -> Result {
    devts::block_on(async { example(Arc::new(devts::Tokio::current()?)).await })
}

#[cfg(not(feature = "tokio"))]
fn tokio<F: Future<Output = Result>>(_: impl FnOnce(Arc<dyn Runtime>) -> F) -> Result {
    Err(Error::msg("this example was built without tokio: build it with `--features tokio`"))
}
