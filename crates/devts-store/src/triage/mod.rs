//! Helps an operator past a command that no replica can apply.
//!
//! Consensus copies such a command to every replica, and each fails on it at every start. This module names
//! the command and saves a copy of it. [`trace`] finds it if it ends the process, [`failures`] notices that a
//! restart has not helped, and [`skips`] has the commands that the operator has then given up.
//!
//! No command is skipped without the operator, because a bad release can fail on a command that was
//! acknowledged long ago. After a [`shortage`] of resources, skipping is not even suggested.

pub(crate) mod failures;
pub(crate) mod shortage;
pub(crate) mod skips;
pub(crate) mod trace;

use crate::support::logging::LOG_TARGET;
use devts::rt::Disk;
use failures::Failures;
use shortage::Shortage;
use skips::Skips;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use trace::Trace;

/// A command that is being applied.
#[derive(Clone, Copy)]
pub(crate) struct Suspect<'a> {
    /// Unlike the index, the random id survives a restore, and is unique among the stores of a process.
    pub(crate) id: u64,
    pub(crate) index: u64,
    /// The user's command, in CBOR.
    pub(crate) command: &'a [u8],
}

/// Shared by everything that applies commands on one node. The default has no directory, and traces nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Triage {
    pub(crate) skips: Skips,
    pub(crate) trace: Trace,
    pub(crate) failures: Failures,
    directory: Option<(PathBuf, Arc<dyn Disk>)>,
}

impl Triage {
    pub(crate) fn new(path: PathBuf, disk: Arc<dyn Disk>) -> Triage {
        Triage {
            skips: Skips::default(),
            trace: Trace::new(disk.clone()),
            failures: Failures::new(disk.clone()),
            directory: Some((path, disk)),
        }
    }

    /// Returns a handle for a replay in the background. The trace follows only the state that serves callers.
    pub(crate) fn untraced(&self) -> Triage {
        Triage { trace: Trace::default(), ..self.clone() }
    }

    /// Applies one command, so that the next process knows which it was if this one ends meanwhile. This
    /// blocks.
    pub(crate) fn apply_traced<T>(&self, suspect: Suspect<'_>, apply: impl FnOnce() -> T) -> T {
        if self.trace.has_ended_in(suspect.id) {
            let index = suspect.index;
            report_now(&format!(
                "the previous process of this store ended while it applied command {index}, which is now \
                 applied again. If that process was killed or ran out of memory, the command is valid, so \
                 correct that instead of skipping it. Otherwise the command aborts the process or never \
                 returns. {}",
                self.advice(suspect, None)
            ));
        }
        self.trace.during_command(suspect.id, suspect.index, apply)
    }

    /// Saves a copy of a command that has failed, and returns what the operator can do. This blocks.
    pub(crate) fn advice(&self, suspect: Suspect<'_>, shortage: Option<Shortage>) -> String {
        let saved = self.save(suspect);
        // Some engines hide the cause of their error, but the copy then fails for the same reason.
        if let Some(shortage) = shortage.or_else(|| Shortage::of_io(saved.as_ref().err()?)) {
            return format!("{}. The id of this one is {:016x}", shortage.advice(), suspect.id);
        }
        let copy = match saved {
            Ok(path) => format!("A copy of the command is in {}", path.display()),
            Err(error) => format!("A copy of the command cannot be saved: {error}"),
        };
        format!(
            "If every node fails at this command, either deploy a binary that can apply it, or give it up: \
             restart every instance with DEVTS_SKIP={}. In code, that is `skip_commands`. {copy}",
            self.skips.setting_with(suspect.id)
        )
    }

    /// A command is user data, so it belongs in the data directory and not in the log.
    fn save(&self, Suspect { id, command, .. }: Suspect<'_>) -> io::Result<PathBuf> {
        let (path, disk) = self.directory.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let name = format!("failed-command-{id:016x}.cbor");
        disk.open(&name)?.write_at(0, command)?;
        Ok(path.join(name))
    }
}

/// Writes a line before the process may abort, which would lose the node's queue of log lines. A program
/// without a logger shows its errors on stderr, but an abort returns no error.
#[expect(clippy::disallowed_macros, reason = "the line must be written before the command runs")]
fn report_now(text: &str) {
    match log::log_enabled!(target: LOG_TARGET, log::Level::Error) {
        true => log::error!(target: LOG_TARGET, "{text}"),
        false => _ = writeln!(io::stderr(), "{text}"),
    }
}
