//! `neighbours [OLD_BINARY]`: what a caller notices of the excess at the node that it calls.
//!
//! A server can handle 25 requests a second, and a quiet caller sends it five. Meanwhile another process
//! runs an import or sends twice the capacity, or the caller itself drops requests and leaves others behind.
//! The exit code is 0 if all of the quiet requests succeed.
//!
//! With an old binary, only the last case runs, with either process on the old version. Neither version may
//! then take the other's messages for a violation of the protocol. `.ci/upgrade` builds that binary from this
//! same source, which may therefore use only the API of the release.
//!
//! ```sh
//! cargo run -p devts-rigs -- neighbours
//! ```

mod member;

use crate::parent::with_fleet;
use crate::{Rig, child};
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::Fleet;
use member::Noise;
use std::path::{Path, PathBuf};
use std::process::Termination;

pub(crate) const RIG: Rig = Rig { name: "neighbours", arguments: "[OLD_BINARY]", main: || main().report() };

const SERVER: usize = 0;
const CALLER: usize = 1;
/// Another process, which causes the excess.
const CULPRIT: usize = 2;

fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let current = std::env::current_exe()?;
    match &arguments[..] {
        [] => check_this_version(&current),
        [flag, rest @ ..] if flag == child::FLAG => member::main(rest),
        [old, ..] => check_mixed_versions(&current, &PathBuf::from(old)),
    }
}

fn check_this_version(binary: &Path) -> Result {
    for (what, noise) in [("an import", Noise::Import), ("twice the capacity", Noise::Flood)] {
        with_server(binary, |fleet| {
            start_caller(fleet, CULPRIT, binary, noise, 0)?;
            fleet[CULPRIT].stdout().wait_for_line(member::STARTED)?;
            start_caller(fleet, CALLER, binary, Noise::None, 100)?;
            check(fleet, &format!("beside {what}"))
        })?;
    }
    with_server(binary, |fleet| {
        start_caller(fleet, CALLER, binary, Noise::Drops, 50)?;
        check(fleet, "beside its own dropped requests")
    })
}

fn check_mixed_versions(current: &Path, old: &Path) -> Result {
    for (what, server, caller) in [("server", old, current), ("caller", current, old)] {
        with_server(server, |fleet| {
            start_caller(fleet, CALLER, caller, Noise::Drops, 25)?;
            check(fleet, &format!("beside dropped requests, with an old {what}"))
        })?;
    }
    Ok(())
}

fn with_server(binary: &Path, script: impl FnOnce(&mut Fleet) -> Result) -> Result {
    with_fleet(RIG.name, 3, |mut fleet| {
        fleet.start(SERVER, binary, &[RIG.name, child::FLAG, &fleet.address(SERVER).to_string()])?;
        fleet[SERVER].stdout().wait_for_line(member::STARTED)?;
        script(&mut fleet)
    })
}

/// Starts a process that makes the noise, and sends `quiet` ordinary requests.
fn start_caller(fleet: &mut Fleet, index: usize, binary: &Path, noise: Noise, quiet: usize) -> Result {
    let server = fleet.address(SERVER).to_string();
    Ok(fleet.start(index, binary, &[RIG.name, child::FLAG, &server, noise.name(), &quiet.to_string()])?)
}

fn check(fleet: &mut Fleet, what: &str) -> Result {
    let verdict = fleet[CALLER].stdout().wait_for_line(member::VERDICT)?;
    say(format_args!("{what}: {verdict}"));
    fleet[CALLER].wait_for_success().map_err(|error| Error::msg(format!("{what}: {error}")))
}
