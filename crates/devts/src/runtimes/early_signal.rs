//! Handles a stop signal that arrives before the program listens through [`ctrl_c`](super::ctrl_c).
//!
//! A signal handler cannot be removed, and the program need not ever listen. So unless the program reacts to
//! such a signal in time, its nodes are stopped for it, and the signal then terminates it after all. That
//! runs on the signal thread, because the program's threads may be blocked, and its runtime may be gone.

use super::{Stoppable, signals};
use crate::sync::lock;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level::{emulate_default_handler, exit};
use std::sync::{Arc, Mutex, OnceLock};

/// What an early signal stops. `None` once the program has taken over the handling of signals.
static WATCHED: Mutex<Option<Vec<Arc<dyn Stoppable>>>> = Mutex::new(Some(Vec::new()));

/// Whether `SIGTERM` would have ended the program before devts installed a handler.
static WAS_UNHANDLED: OnceLock<bool> = OnceLock::new();

/// Catches `SIGTERM` for `target`, unless the program handles or ignores that signal.
///
/// Ctrl-c keeps its default action, so that a person at a terminal need not wait. Process 1 has no default
/// actions, so there both signals are caught.
pub(super) fn catch(target: Arc<dyn Stoppable>) {
    let mut watched = lock(&WATCHED);
    let Some(targets) = &mut *watched else { return };
    targets.push(target);
    let was_unhandled = *WAS_UNHANDLED.get_or_init(|| signals::has_default_action(SIGTERM) == Some(true));
    if is_process_1() {
        signals::handle(&[SIGINT, SIGTERM]);
    } else if was_unhandled {
        signals::handle(&[SIGTERM]);
    }
}

fn is_process_1() -> bool {
    std::process::id() == 1
}

/// Leaves all signals to the program. Returns whether an early one has arrived.
pub(super) fn hand_over() -> bool {
    let targets = lock(&WATCHED).take();
    let has_arrived = targets.is_some() && signals::is_stopping();
    if has_arrived {
        // The signal thread may not have woken up yet.
        targets.iter().flatten().for_each(|target| target.on_signal());
    }
    has_arrived
}

pub(super) fn is_handed_over() -> bool {
    lock(&WATCHED).is_none()
}

fn targets() -> Vec<Arc<dyn Stoppable>> {
    lock(&WATCHED).clone().unwrap_or_default()
}

pub(super) fn announce() {
    targets().iter().for_each(|target| target.on_signal());
}

/// Gives the program time to react to a signal that would have ended it. If it does not, this stops the nodes
/// and ends the process.
pub(super) fn enforce() {
    if WAS_UNHANDLED.get() != Some(&true) {
        return;
    }
    targets().iter().for_each(|target| target.wait_for_program());
    targets().iter().for_each(|target| target.stop_and_wait());
    if is_handed_over() {
        return;
    }
    if !is_process_1() {
        _ = emulate_default_handler(SIGTERM); // unlike an exit code, systemd counts this as a clean stop
    }
    exit(128 + SIGTERM);
}
