//! Selects a node's runtime, and provides two helpers for `main`: `block_on` and `ctrl_c`.

#[cfg_attr(not(any(feature = "tokio", feature = "smol")), path = "runtimes/no_signals.rs")]
mod signals;

use crate::error::Result;
use devts_rt::Runtime;
use futures_util::FutureExt;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

/// No async runtime is available for the node.
#[derive(Debug)]
#[non_exhaustive]
pub struct NoRuntime {
    text: &'static str,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

#[cfg(not(any(feature = "tokio", feature = "smol", feature = "sim")))]
const NO_FEATURE: &str = "devts was built without a runtime: enable its feature `tokio` or `smol` (or \
                          both), or pass a custom runtime to `.runtime(..)`";
#[cfg(all(feature = "sim", not(any(feature = "tokio", feature = "smol"))))]
const NO_FEATURE: &str = "devts was built with the simulator as its only runtime: nodes run in \
                          `devts::sim`; to run them on this machine enable its feature `tokio` or `smol`, \
                          or pass a custom runtime to `.runtime(..)`";

impl NoRuntime {
    #[cfg(not(any(feature = "tokio", feature = "smol")))]
    fn no_feature() -> NoRuntime {
        NoRuntime { text: NO_FEATURE, source: None }
    }

    #[cfg(any(feature = "tokio", feature = "smol"))]
    fn failed(text: &'static str, source: impl std::error::Error + Send + Sync + 'static) -> NoRuntime {
        NoRuntime { text, source: Some(Box::new(source)) }
    }
}

impl fmt::Display for NoRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text)
    }
}

impl std::error::Error for NoRuntime {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_deref().map(|source| source as &(dyn std::error::Error + 'static))
    }
}

/// Returns the default runtime: the current tokio runtime if there is one, and otherwise smol. Each requires
/// its feature.
///
/// This never starts a tokio runtime, which would run a second reactor next to the application's.
pub(crate) fn choose() -> std::result::Result<Arc<dyn Runtime>, NoRuntime> {
    #[cfg(all(feature = "tokio", feature = "smol"))]
    return tokio().or_else(|_| smol());
    #[cfg(all(feature = "tokio", not(feature = "smol")))]
    return tokio();
    #[cfg(all(feature = "smol", not(feature = "tokio")))]
    return smol();
    #[cfg(not(any(feature = "tokio", feature = "smol")))]
    return Err(NoRuntime::no_feature());
}

#[cfg(feature = "tokio")]
fn tokio() -> std::result::Result<Arc<dyn Runtime>, NoRuntime> {
    let text = "`join` found no tokio runtime: await it inside `#[tokio::main]` or `devts::block_on`, pass one with \
                `.runtime(Tokio::from_handle(handle)?)`, or enable the feature `smol`";
    match devts_tokio::Tokio::current() {
        Ok(runtime) => Ok(Arc::new(runtime)),
        Err(error) => Err(NoRuntime::failed(text, error)),
    }
}

#[cfg(feature = "smol")]
fn smol() -> std::result::Result<Arc<dyn Runtime>, NoRuntime> {
    let text = "cannot start the smol runtime: the system is out of threads or file descriptors";
    match devts_smol::Smol::global() {
        Ok(runtime) => Ok(Arc::new(runtime)),
        Err(error) => Err(NoRuntime::failed(text, error)),
    }
}

/// Runs a future to completion on a new runtime. Intended for `main`.
///
/// The runtime is tokio, or smol if only the `smol` feature is enabled. Do not call this from inside a
/// runtime.
///
/// # Errors
///
/// Returns the future's error. Also fails if no runtime feature is enabled, or if the runtime cannot be
/// started.
pub fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let mut output = None;
    run_to_completion(Box::pin(async { future.await.map(|value| output = Some(value)) }))?;
    Ok(output.expect("the future has completed"))
}

/// This function is not generic, so that the runtime is compiled only in this crate.
fn run_to_completion(future: Pin<Box<dyn Future<Output = Result> + '_>>) -> Result {
    #[cfg(feature = "tokio")]
    {
        let text = "cannot start the tokio runtime: the system is out of threads or file descriptors";
        devts_tokio::block_on(future).map_err(|error| NoRuntime::failed(text, error))?
    }
    #[cfg(all(feature = "smol", not(feature = "tokio")))]
    {
        let text = "cannot start the smol runtime: the system is out of threads or file descriptors";
        devts_smol::block_on(future).map_err(|error| NoRuntime::failed(text, error))?
    }
    #[cfg(not(any(feature = "tokio", feature = "smol")))]
    {
        drop(future);
        Err(NoRuntime::no_feature().into())
    }
}

/// Returns a future that completes on ctrl-c or `SIGTERM`, for a program that handles the signals itself.
///
/// In a process from [`Process::from_env`](crate::Process::from_env), use
/// [`Process::run_until`](crate::Process::run_until) instead, which already handles them.
///
/// The signal handlers are installed by this call, not by the first poll, so call it before `join`. If a
/// [`Process`](crate::Process) has already caught a signal, the first of these futures completes at once.
///
/// A second signal terminates the process immediately with status 130 or 143, unless `ctrl_c` has been called
/// again in between. Signals within 100 ms of each other count as one. If the handlers cannot be installed,
/// an error is logged, the future never completes, and signals terminate the process.
///
/// # Windows
///
/// Ctrl-break, the closing of the console and the shutdown of a service or container take the place of
/// `SIGTERM`. After the last two, Windows may end the process within 5 s.
///
/// # `SIGHUP`
///
/// On Linux, `SIGHUP` (the terminal was closed) is treated as `SIGTERM`, unless the process ignores the
/// signal, as under `nohup`, or has its own handler for it. That is decided once, shortly after a node has
/// joined and this future is first polled. A program that reloads on `SIGHUP` must install its handler before
/// then. Other systems do not tell whether a process ignores the signal, so it keeps its action there.
///
/// # Examples
///
/// ```no_run
/// # use devts::{Node, Result};
/// # struct Quiet;
/// # #[devts::node("quiet")] impl Node for Quiet {}
/// # fn main() -> Result { devts::block_on(async {
/// let stop = devts::ctrl_c();
/// let process = devts::Process::new(2233); // handles no signals
/// process.join(Quiet).await?;
/// process.run_until(stop).await
/// # }) }
/// ```
pub fn ctrl_c() -> impl Future<Output = ()> + Send + 'static {
    signals::exit_on_next(false);
    let signal = signals::listen();
    let has_arrived = signals::hand_over();
    async move {
        if has_arrived {
            return;
        }
        signals::ctrl_c_is_awaited();
        if let Err(error) = signal.await {
            log::error!(target: "devts", "cannot listen for ctrl-c and SIGTERM, which will now terminate the process \
                                          at once: {error}");
            signals::exit_on_next(true);
            std::future::pending::<()>().await;
        }
    }
}

/// Nodes that a signal stops even though the program does not listen for it yet.
#[cfg_attr(not(any(feature = "tokio", feature = "smol")), allow(dead_code))]
pub(crate) trait Stoppable: Send + Sync {
    /// Starts to drain the nodes. Does not block, and may be called repeatedly.
    fn on_signal(&self);
    /// Blocks for as long as the program may take to react to the signal.
    fn wait_for_program(&self);
    /// Stops the nodes, and blocks until they have stopped or have missed their deadline.
    fn stop_and_wait(&self);
}

/// Makes a stop signal that arrives before the first call to [`ctrl_c`] stop `target` gracefully.
pub(crate) fn catch_early_signal(target: Arc<dyn Stoppable>) {
    signals::catch_early(target);
}

/// Leaves signals to a program that stops its nodes after an early one. It evidently handles that signal, and
/// may take as long as it needs.
pub(crate) fn program_is_stopping() {
    if signals::is_stopping() {
        signals::hand_over();
    }
}

/// Records that a node in this process has joined, which means that there is a cluster to leave on `SIGHUP`.
pub(crate) fn node_joined() {
    signals::node_joined();
}

/// Completes once the operating system has announced that it will end the process within seconds.
pub(crate) async fn deadline_is_near() {
    signals::deadline_is_near().await;
}

pub(crate) fn is_deadline_near() -> bool {
    deadline_is_near().now_or_never().is_some()
}

/// Completes at the next signal.
type Listening = Pin<Box<dyn Future<Output = std::io::Result<()>> + Send>>;
