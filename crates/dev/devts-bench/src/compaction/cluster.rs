//! Starts, queries and restarts the three processes.

use super::member;
use super::protocol::{MapKind, Order, Setup};
use crate::Result;
use crate::lines::{decode, encode};
use crate::meter::status_bytes;
use crate::process::{start_child, three_ports};
use devts_harness::Child;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(super) const MEMBERS: usize = 3;
/// The timeout for each response, and for each wait for the members.
pub(super) const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Member {
    pub(super) process: Child,
    program: PathBuf,
    setup: Setup,
}

/// Starts three processes of `program`, with their data in subdirectories of `directory`.
pub(super) fn start(program: &Path, map: MapKind, directory: &Path) -> Result<Vec<Member>> {
    let addresses = three_ports()?.map(|port| format!("127.0.0.1:{port}"));
    let start_member = |(index, address): (usize, &String)| {
        let directory = directory.join(index.to_string());
        let setup = Setup { map, directory, seed_addresses: addresses.join(","), address: address.clone() };
        Ok(Member { process: spawn(program, &setup)?, program: program.into(), setup })
    };
    addresses.iter().enumerate().map(start_member).collect()
}

fn spawn(program: &Path, setup: &Setup) -> Result<Child> {
    let mut command = Command::new(program);
    command.args([member::SUBCOMMAND, &encode(setup)]);
    Ok(start_child(command)?.with_timeout(TIMEOUT))
}

/// Sends an order to all members at once, and returns their responses.
pub(super) fn query_all<T: DeserializeOwned>(members: &[Member], order: &Order) -> Result<Vec<T>> {
    members.iter().for_each(|member| member.process.send(encode(order)));
    members.iter().map(|member| decode(&member.process.stdout().next_line()?)).collect()
}

impl Member {
    pub(super) fn query<T: DeserializeOwned>(&self, order: &Order) -> Result<T> {
        decode(&self.process.query(encode(order))?)
    }

    pub(super) fn directory(&self) -> &Path {
        &self.setup.directory
    }

    /// Starts a new process on the data of one that was killed.
    pub(super) fn restart(&mut self) -> Result {
        self.process = spawn(&self.program, &self.setup)?;
        Ok(())
    }

    /// Returns the peak resident memory in bytes.
    pub(super) fn peak_memory(&self) -> Result<u64> {
        status_bytes(self.process.id(), "VmHWM:")
    }

    /// Lowers the peak resident memory to the current one.
    pub(super) fn reset_peak_memory(&self) -> Result {
        let path = format!("/proc/{}/clear_refs", self.process.id());
        Ok(std::fs::write(&path, "5").map_err(|error| format!("{path}: {error}"))?)
    }
}
