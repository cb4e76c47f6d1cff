//! What the rigs share in the process that drives the instances.

use devts::security::Keyring;
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Directory, Fleet, Logs};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The timeout for each wait for an instance, allowing for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The number of lines that a failure shows of each log.
const SHOWN_LINES: usize = 20;

/// Runs a script with a new fleet. Its data and its logs are kept unless the script succeeds.
pub(crate) fn with_fleet<T>(name: &str, size: usize, script: impl FnOnce(Fleet) -> Result<T>) -> Result<T> {
    let mut directory = Directory::new(name);
    // The script may also panic, or hang until it is killed.
    directory.keep();
    let path = directory.path();
    say(format_args!("the data and logs are in {} until the check has passed", path.display()));
    let outcome = script(Fleet::new(path, size, Logs::Files)?.with_timeout(TIMEOUT));
    match outcome {
        Ok(_) => fs::remove_dir_all(path)?,
        Err(_) => show_ends_of_logs(path),
    }
    outcome
}

/// The output of a CI job is all that remains of its machine.
fn show_ends_of_logs(directory: &Path) {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in BTreeSet::from_iter(paths.filter(|path| path.extension() == Some("log".as_ref()))) {
        let log = fs::read_to_string(&path).unwrap_or_else(|error| format!("cannot read it: {error}"));
        let lines = Vec::from_iter(log.lines());
        let end = lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n");
        say(format_args!("-- the end of {}\n{end}", path.display()));
    }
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

/// Waits until `probe` fails on each running instance because the cluster has not been created. Fails at once
/// if an instance serves.
pub(crate) fn await_empty_cluster(fleet: &mut Fleet, probe: &str) -> Result {
    for index in fleet.running() {
        let is_waiting = retry(|| match fleet.call(index, probe) {
            Ok(_) => Ok(false),
            Err(error) if error.to_string().contains("the cluster has not been created") => Ok(true),
            Err(error) => Err(error.into()),
        })?;
        require(is_waiting, format!("instance {index} serves with an empty directory"))?;
    }
    Ok(())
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
