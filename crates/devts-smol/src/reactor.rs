//! Starts the process-wide reactor of async-io.

use std::any::Any;
use std::future::Future;
use std::io;
use std::panic::catch_unwind;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

/// Starts the reactor if it is not running yet.
///
/// async-io starts its reactor lazily and panics if that fails. Forcing the start here lets us return an
/// error instead.
pub(crate) fn start() -> io::Result<()> {
    catch_unwind(|| {
        let timer = pin!(async_io::Timer::after(Duration::from_secs(3_600)));
        let _ = timer.poll(&mut Context::from_waker(Waker::noop()));
    })
    .map_err(|panic| {
        let why = message(&*panic).unwrap_or("no reason given");
        io::Error::other(format!(
            "cannot start async-io: {why}. The process probably has no file descriptor or thread left; \
             raise its limits with `ulimit -n` and `ulimit -u`"
        ))
    })
}

fn message(panic: &(dyn Any + Send)) -> Option<&str> {
    panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied())
}
