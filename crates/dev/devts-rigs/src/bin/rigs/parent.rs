//! What the rigs share in the process that drives the instances.

use devts::security::Keyring;
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Directory, Fleet, Logs};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The timeout for each wait for an instance, allowing for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Runs a script with a new fleet. If it fails, the data and the logs are kept.
pub(crate) fn with_fleet<T>(name: &str, size: usize, script: impl FnOnce(Fleet) -> Result<T>) -> Result<T> {
    let mut directory = Directory::new(name);
    let outcome = script(Fleet::new(directory.path(), size, Logs::Files)?.with_timeout(TIMEOUT));
    if outcome.is_err() {
        say(format_args!("the data and logs are in {}", directory.path().display()));
        directory.keep();
    }
    outcome
}

/// Gives a new cluster key to all instances.
pub(crate) fn secure(mut fleet: Fleet) -> Result<Fleet> {
    fleet.set_for_all("DEVTS_KEYS", &Keyring::generate()?);
    Ok(fleet)
}

/// Prepares a subcommand of `devts` for a [secured](secure) fleet, in the directory of that fleet.
pub(crate) fn devts_command(fleet: &Fleet, binary: &Path, subcommand: &str, seeds: &str) -> Result<Command> {
    let mut command = Command::new(binary.canonicalize()?);
    command.args([subcommand, seeds, "--timeout", "30"]);
    command.env("DEVTS_KEYS", &fleet.variables(0)["DEVTS_KEYS"]).current_dir(fleet.directory());
    Ok(command)
}

/// Repeats `attempt` until it succeeds. Returns its last error after the timeout.
pub(crate) fn retry<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(RETRY_DELAY),
            result => return result,
        }
    }
}

/// Repeats a call until it succeeds.
pub(crate) fn call_until_ok(fleet: &mut Fleet, index: usize, command: &str) -> Result<String> {
    retry(|| Ok(fleet.call(index, command)?))
}

/// Repeats a call on each running instance until it succeeds.
pub(crate) fn call_everywhere(fleet: &mut Fleet, command: &str) -> Result {
    fleet.running().into_iter().try_for_each(|index| call_until_ok(fleet, index, command).map(drop))
}

/// Fails unless the words that an instance has listed include all `expected` writes.
pub(crate) fn require_writes<'a>(
    index: usize,
    listing: &str,
    expected: impl IntoIterator<Item = &'a String>,
) -> Result {
    let stored = BTreeSet::from_iter(listing.split(' '));
    match expected.into_iter().find(|id| !stored.contains(id.as_str())) {
        Some(id) => Err(Error::msg(format!("instance {index} is missing the acknowledged write {id}"))),
        None => Ok(()),
    }
}

pub(crate) fn require(holds: bool, problem: impl Into<String>) -> Result {
    if holds { Ok(()) } else { Err(Error::msg(problem.into())) }
}
