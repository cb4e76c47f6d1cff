//! Handles the ctrl-c and `SIGTERM` that no runtime waits for: a second signal, and one that comes too early.
//!
//! A second signal terminates the process. The signal handler itself exits, so this works even while all
//! threads of the runtime are blocked.

use crate::sync::latch::Latch;
use crate::sync::lock;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level::pipe};
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// Signals within this time count as one: `timeout` sends `SIGTERM` to the process and then to its group.
const DEBOUNCE: Duration = Duration::from_millis(100);

static SIGNALS: OnceLock<Signals> = OnceLock::new();

/// The latches to set on a signal. `None` once the program listens for signals through [`super::ctrl_c`].
static EARLY: Mutex<Option<Vec<Latch>>> = Mutex::new(Some(Vec::new()));

#[derive(Clone, Default)]
struct Signals {
    /// Whether a signal has arrived since the last call to [`super::ctrl_c`].
    received: Arc<AtomicBool>,
    /// Whether the next signal terminates the process.
    exit_on_next: Arc<AtomicBool>,
}

/// Sets whether the next signal terminates the process. The flag is also set automatically shortly after each
/// signal.
pub(super) fn exit_on_next_signal(exit: bool) {
    let signals = installed();
    if signals.received.swap(false, Ordering::SeqCst) {
        set_early_latches(); // the thread may not have seen that signal yet
    }
    signals.exit_on_next.store(exit, Ordering::SeqCst);
}

/// Installs the handlers, and sets `latch` on a signal that arrives before [`note_listener`] is called.
pub(super) fn catch_early(latch: &Latch) {
    if let Some(latches) = &mut *lock(&EARLY) {
        latches.push(latch.clone());
    }
    installed();
}

/// Records that a runtime now listens for signals, so that later ones are not early.
pub(super) fn note_listener() {
    if is_stopping() {
        set_early_latches(); // the signal may have arrived before the runtime's handlers were installed
    }
    lock(&EARLY).take();
}

fn set_early_latches() {
    let latches = lock(&EARLY).clone();
    latches.iter().flatten().for_each(|latch| _ = latch.set());
}

fn installed() -> &'static Signals {
    SIGNALS.get_or_init(|| {
        let signals = Signals::default();
        if let Err(error) = signals.listen() {
            log::warn!(target: "devts", "a second ctrl-c will not terminate the process: {error}");
        }
        signals
    })
}

/// Returns whether a signal has already requested a graceful stop.
pub(super) fn is_stopping() -> bool {
    SIGNALS.get().is_some_and(|signals| signals.received.load(Ordering::SeqCst))
}

impl Signals {
    #[allow(clippy::disallowed_methods, reason = "the thread waits for signals, which no simulation has")]
    fn listen(&self) -> io::Result<()> {
        let (mut signals, sender) = UnixStream::pair()?;
        let Signals { received, exit_on_next } = self.clone();
        std::thread::Builder::new().name("devts-signals".into()).spawn(move || {
            while signals.read_exact(&mut [0]).is_ok() {
                set_early_latches();
                std::thread::sleep(DEBOUNCE);
                exit_on_next.fetch_or(received.load(Ordering::SeqCst), Ordering::SeqCst);
            }
        })?;
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_shutdown(signal, 128 + signal, self.exit_on_next.clone())?;
            flag::register(signal, self.received.clone())?;
            pipe::register(signal, sender.try_clone()?)?;
        }
        Ok(())
    }
}
