//! Installs the handlers for ctrl-c and `SIGTERM` that do not depend on a runtime.
//!
//! A second signal terminates the process. The signal handler itself exits, so this works even while all
//! threads of the runtime are blocked. A first signal for which no runtime waits goes to [`early_signal`].

use super::early_signal;
use crate::sync::lock;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level::pipe};
use std::ffi::c_int;
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

/// Signals within this time count as one: `timeout` sends `SIGTERM` to the process and then to its group.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Whether a signal has arrived that no later call to [`super::ctrl_c`] has dismissed.
static RECEIVED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// Whether the next signal terminates the process.
static EXIT_ON_NEXT: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
static HANDLERS: Mutex<Handlers> = Mutex::new(Handlers { signals: Vec::new(), to_thread: None });

struct Handlers {
    /// The signals that have been passed to [`handle`].
    signals: Vec<c_int>,
    /// Wakes the signal thread, once that runs.
    to_thread: Option<UnixStream>,
}

/// Sets whether the next signal terminates the process. The flag is also set automatically shortly after each
/// signal.
pub(super) fn exit_on_next_signal(exit: bool) {
    handle(&[SIGINT, SIGTERM]);
    // The first listener inherits an early signal instead of dismissing it.
    if early_signal::is_handed_over() {
        RECEIVED.store(false, Ordering::SeqCst);
        EXIT_ON_NEXT.store(exit, Ordering::SeqCst);
    }
}

/// Installs the handlers for those of the signals that have none yet.
pub(super) fn handle(signals: &[c_int]) {
    let mut handlers = lock(&HANDLERS);
    for signal in signals {
        if let Err(error) = handlers.install(*signal) {
            log::warn!(target: "devts", "a second ctrl-c or SIGTERM may not terminate the process: {error}");
        }
    }
}

/// Returns whether a signal has already requested a graceful stop.
pub(super) fn is_stopping() -> bool {
    RECEIVED.load(Ordering::SeqCst)
}

/// Returns whether a signal is neither ignored nor handled, or `None` if the system does not report this.
pub(super) fn has_default_action(signal: c_int) -> Option<bool> {
    let status = std::fs::read("/proc/self/status").ok()?;
    let status = String::from_utf8_lossy(&status); // the process name can be any bytes
    let mask = |field: &str| {
        let digits = status.lines().find_map(|line| line.strip_prefix(field))?;
        u128::from_str_radix(digits.trim(), 16).ok()
    };
    Some((mask("SigIgn:")? | mask("SigCgt:")?) & (1 << (signal - 1)) == 0)
}

impl Handlers {
    fn install(&mut self, signal: c_int) -> io::Result<()> {
        if self.signals.contains(&signal) {
            return Ok(());
        }
        let to_thread = match &self.to_thread {
            Some(to_thread) => to_thread.try_clone()?,
            None => self.to_thread.insert(spawn_thread()?).try_clone()?,
        };
        self.signals.push(signal);
        flag::register_conditional_shutdown(signal, 128 + signal, EXIT_ON_NEXT.clone())?;
        flag::register(signal, RECEIVED.clone())?;
        pipe::register(signal, to_thread).map(drop)
    }
}

/// Starts the signal thread, and returns the stream that wakes it.
#[allow(clippy::disallowed_methods, reason = "the thread waits for signals, which no simulation has")]
fn spawn_thread() -> io::Result<UnixStream> {
    let (mut signals, sender) = UnixStream::pair()?;
    std::thread::Builder::new().name("devts-signals".into()).spawn(move || {
        while signals.read_exact(&mut [0]).is_ok() {
            early_signal::announce();
            std::thread::sleep(DEBOUNCE);
            EXIT_ON_NEXT.fetch_or(is_stopping(), Ordering::SeqCst);
            early_signal::enforce();
        }
    })?;
    Ok(sender)
}
