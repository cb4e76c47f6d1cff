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

use crate::{Rig, TIMEOUT};
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Child, free_port};
use member::Noise;
use std::path::{Path, PathBuf};
use std::process::{Command, Termination};

pub(crate) const RIG: Rig = Rig { name: "neighbours", arguments: "[OLD_BINARY]", main: || main().report() };

fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let current = std::env::current_exe()?;
    match &arguments[..] {
        [] => check_this_version(&current),
        [flag, rest @ ..] if flag == member::FLAG => member::main(rest),
        [old, ..] => check_mixed_versions(&current, &PathBuf::from(old)),
    }
}

fn check_this_version(binary: &Path) -> Result {
    for (what, noise) in [("an import", Noise::Import), ("twice the capacity", Noise::Flood)] {
        let server = Server::start(binary)?;
        let culprit = server.start_caller(binary, noise, 0)?;
        culprit.stdout().wait_for_line(member::STARTED)?;
        server.check(&format!("beside {what}"), server.start_caller(binary, Noise::None, 100)?)?;
    }
    let server = Server::start(binary)?;
    server.check("beside its own dropped requests", server.start_caller(binary, Noise::Drops, 50)?)
}

fn check_mixed_versions(current: &Path, old: &Path) -> Result {
    for (what, server, caller) in [("server", old, current), ("caller", current, old)] {
        let server = Server::start(server)?;
        let caller = server.start_caller(caller, Noise::Drops, 25)?;
        server.check(&format!("beside dropped requests, with an old {what}"), caller)?;
    }
    Ok(())
}

/// The process that serves the requests. It is killed on drop.
struct Server {
    address: String,
    _process: Child,
}

impl Server {
    fn start(binary: &Path) -> Result<Server> {
        let address = format!("127.0.0.1:{}", free_port()?);
        let process = start("server", binary, &[&address])?;
        process.stdout().wait_for_line(member::STARTED)?;
        Ok(Server { address, _process: process })
    }

    /// Starts a process that makes the noise, and sends `quiet` ordinary requests.
    fn start_caller(&self, binary: &Path, noise: Noise, quiet: usize) -> Result<Child> {
        start("caller", binary, &[&self.address, noise.name(), &quiet.to_string()])
    }

    fn check(&self, what: &str, mut caller: Child) -> Result {
        let verdict = caller.stdout().wait_for_line(member::VERDICT)?;
        say(format_args!("{what}: {verdict}"));
        caller.wait_for_success().map_err(|error| Error::msg(format!("{what}, at {}: {error}", self.address)))
    }
}

fn start(name: &str, binary: &Path, arguments: &[&str]) -> Result<Child> {
    let mut command = Command::new(binary);
    command.args([RIG.name, member::FLAG]).args(arguments);
    Ok(Child::start(name, &mut command)?.with_timeout(TIMEOUT))
}
