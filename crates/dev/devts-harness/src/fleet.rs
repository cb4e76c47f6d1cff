//! The processes of one cluster on loopback.

use crate::{Child, Error, Result, TIMEOUT, free_port, free_ports};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io};

/// The first instances, up to this number, are the seeds of all.
const SEEDS: usize = 3;
/// With one of these variables, a process does not create its data directory itself.
const CREDENTIALS: [&str; 3] = ["DEVTS_KEYS", "DEVTS_KEY_FILE", "DEVTS_CERT_FILE"];

/// Returns whether instances inherit a variable. Most `DEVTS_*` ones could connect them to the user's own
/// cluster, and `FLEET_*` ones are for what the owner of a fleet passes to its instances.
fn is_inherited(name: &str) -> bool {
    let is_reserved = name.starts_with("DEVTS_") || name.starts_with("FLEET_");
    !is_reserved || ["DEVTS_RUNTIME", "DEVTS_HOST"].contains(&name)
}

/// Numbered instances. Each has an address and a data directory, and runs at most one process, which
/// `fleet[index]` returns. Dropping the fleet kills the processes, and leaves their files.
///
/// A process gets `DEVTS_BIND`, `DEVTS_DATA`, `DEVTS_SEEDS` and `DEVTS_EXPECT`, as `Process::from_env` reads
/// them. `FLEET_INDEX` is its number, and `FLEET_NAME` is unique among all processes of the fleet. If an
/// instance has a key or a certificate, each start creates its data directory, as an operator would.
#[derive(Debug)]
pub struct Fleet {
    instances: Vec<Instance>,
    directory: PathBuf,
    logs: Logs,
    timeout: Duration,
    /// The lines of stdout that were not responses, by their first word.
    reports: BTreeMap<String, BTreeSet<String>>,
}

/// Where the processes of a [`Fleet`] write their stderr.
#[derive(Clone, Copy, Debug)]
pub enum Logs {
    /// To a file for each process, in the directory of the fleet.
    Files,
    /// To the stderr of this process.
    Inherited,
    /// To [`Child::stderr`].
    Captured,
}

#[derive(Debug)]
struct Instance {
    address: SocketAddr,
    variables: BTreeMap<&'static str, OsString>,
    /// The program and the arguments of the latest start.
    command: Option<(PathBuf, Vec<String>)>,
    starts: u32,
    process: Option<Child>,
}

impl Fleet {
    /// Reserves the ports of `size` instances with their files in `directory`. It starts no process.
    pub fn new(directory: &Path, size: usize, logs: Logs) -> Result<Fleet> {
        fs::create_dir_all(directory).map_err(file_error("create", directory))?;
        let addresses = Vec::from_iter((free_ports(size)?..).take(size).map(loopback));
        let seeds = Vec::from_iter(addresses.iter().take(SEEDS).map(SocketAddr::to_string));
        let instance = |(index, address): (usize, SocketAddr)| {
            let variables = BTreeMap::from([
                ("DEVTS_BIND", address.to_string().into()),
                ("DEVTS_DATA", directory.join(format!("data-{index}")).into()),
                ("DEVTS_SEEDS", seeds.join(",").into()),
                ("DEVTS_EXPECT", seeds.len().to_string().into()),
                ("FLEET_INDEX", index.to_string().into()),
            ]);
            Instance { address, variables, command: None, starts: 0, process: None }
        };
        let instances = addresses.into_iter().enumerate().map(instance).collect();
        Ok(Fleet { instances, directory: directory.into(), logs, timeout: TIMEOUT, reports: BTreeMap::new() })
    }

    /// Replaces [`TIMEOUT`] as the timeout of each wait for a process.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Fleet {
        Fleet { timeout, ..self }
    }

    /// Returns the directory with all files of the fleet.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the address at which the others reach an instance.
    pub fn address(&self, index: usize) -> SocketAddr {
        self.instances[index].address
    }

    /// Returns the data directory of an instance.
    pub fn data(&self, index: usize) -> PathBuf {
        self.variables(index)["DEVTS_DATA"].clone().into()
    }

    /// Returns the variables of an instance, with which it can also run in this process.
    pub fn variables(&self, index: usize) -> &BTreeMap<&'static str, OsString> {
        &self.instances[index].variables
    }

    /// Sets a variable for the future processes of an instance.
    pub fn set(&mut self, index: usize, name: &'static str, value: impl Into<OsString>) {
        self.instances[index].variables.insert(name, value.into());
    }

    /// Sets a variable for the future processes of all instances.
    pub fn set_for_all(&mut self, name: &'static str, value: &str) {
        (0..self.instances.len()).for_each(|index| self.set(index, name, value));
    }

    /// Makes an instance only advertise its address, so that a proxy can listen there. Returns the address
    /// that it binds instead.
    pub fn bind_behind_proxy(&mut self, index: usize) -> Result<SocketAddr> {
        let bound = loopback(free_port()?);
        self.set(index, "DEVTS_ADVERTISE", self.address(index).to_string());
        self.set(index, "DEVTS_BIND", bound.to_string());
        Ok(bound)
    }

    /// Starts a process for an instance. If it has one already, that one is killed first.
    pub fn start(&mut self, index: usize, program: impl Into<PathBuf>, arguments: &[&str]) -> Result {
        let arguments = arguments.iter().map(ToString::to_string).collect();
        self.instances[index].command = Some((program.into(), arguments));
        self.restart(index)
    }

    /// Starts the same program for all instances.
    pub fn start_all(&mut self, program: impl AsRef<Path>, arguments: &[&str]) -> Result {
        (0..self.instances.len()).try_for_each(|index| self.start(index, program.as_ref(), arguments))
    }

    /// Repeats the latest [`start`](Self::start) of an instance.
    pub fn restart(&mut self, index: usize) -> Result {
        self.kill(index);
        if CREDENTIALS.iter().any(|name| self.variables(index).contains_key(name)) {
            let data = self.data(index);
            fs::create_dir_all(&data).map_err(file_error("create", &data))?;
        }
        let instance = &mut self.instances[index];
        let name = format!("instance-{index}.{}", instance.starts);
        instance.starts += 1;
        let (program, arguments) = instance.command.as_ref().expect("the instance was started before");
        let mut command = Command::new(program);
        let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        for name in names.filter(|name| !is_inherited(name)) {
            command.env_remove(name);
        }
        command.args(arguments).envs(&instance.variables).env("FLEET_NAME", &name);
        let log = self.directory.join(format!("{name}.log"));
        let stderr = match self.logs {
            Logs::Files => File::create(&log).map_err(file_error("create", &log))?.into(),
            Logs::Inherited => Stdio::inherit(),
            Logs::Captured => Stdio::piped(),
        };
        instance.process =
            Some(Child::start_with_stderr(name, &mut command, stderr)?.with_timeout(self.timeout));
        Ok(())
    }

    /// Closes the stdin of a process, waits for its successful exit, and records its last reports.
    pub fn stop(&mut self, index: usize) -> Result {
        self[index].stop()?.iter().for_each(|line| self.record(line));
        self.kill(index);
        Ok(())
    }

    /// Kills the process of an instance, if it has one. Its unread output is lost.
    pub fn kill(&mut self, index: usize) {
        self.instances[index].process = None;
    }

    /// Kills the process of an instance, if it has one, and removes its data directory.
    pub fn erase(&mut self, index: usize) -> Result {
        self.kill(index);
        let data = self.data(index);
        fs::remove_dir_all(&data).map_err(file_error("remove", &data))
    }

    /// Returns the instances whose process was started, and has been neither stopped nor killed.
    pub fn running(&self) -> Vec<usize> {
        (0..self.instances.len()).filter(|index| self.instances[*index].process.is_some()).collect()
    }

    /// Fails if one of those processes has exited, even successfully.
    pub fn check_running(&mut self) -> Result {
        self.running().into_iter().try_for_each(|index| match self[index].exit_status() {
            Some(status) => Err(self[index].error(format!("has exited with {status}"))),
            None => Ok(()),
        })
    }

    /// Sends a line to a process, and waits until it prints `ok RESPONSE` or `error TEXT`. The lines before
    /// that are recorded as [reports](Self::reports).
    pub fn call(&mut self, index: usize, command: &str) -> Result<String> {
        self[index].send(command);
        let deadline = Instant::now() + self.timeout;
        while let Some(line) = self[index].stdout().next_line_before(deadline)? {
            match line.split_once(' ') {
                Some(("ok", response)) => return Ok(response.into()),
                Some(("error", text)) => {
                    return Err(Error(format!("`{command}` on {}: {text}", self[index].name())));
                }
                _ => self.record(&line),
            }
        }
        Err(self[index].error(format!("has exited without a response to `{command}`")))
    }

    /// Returns the text of each line `KIND TEXT` that the processes had printed by their latest call or stop.
    pub fn reports(&self, kind: &str) -> &BTreeSet<String> {
        static NONE: BTreeSet<String> = BTreeSet::new();
        self.reports.get(kind).unwrap_or(&NONE)
    }

    /// Fails if there is a report whose kind is not among the `expected` ones.
    pub fn check_reports(&self, expected: &[&str]) -> Result {
        match self.reports.iter().find(|(kind, _)| !expected.contains(&kind.as_str())) {
            Some((kind, texts)) => Err(Error(format!("an instance has printed `{kind}` with {texts:?}"))),
            None => Ok(()),
        }
    }

    fn record(&mut self, line: &str) {
        let (kind, text) = line.split_once(' ').unwrap_or((line, ""));
        self.reports.entry(kind.into()).or_default().insert(text.into());
    }
}

impl Index<usize> for Fleet {
    type Output = Child;

    fn index(&self, index: usize) -> &Child {
        self.instances[index].process.as_ref().expect("the instance is running")
    }
}

impl IndexMut<usize> for Fleet {
    fn index_mut(&mut self, index: usize) -> &mut Child {
        self.instances[index].process.as_mut().expect("the instance is running")
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn file_error(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error(format!("cannot {verb} {}: {error}", path.display()))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::Directory;

    /// Executes each line on stdin.
    const SHELL: [&str; 2] = ["-c", r#"while read line; do eval "$line"; done; echo wrote last"#];

    #[test]
    fn restarted_instance_has_its_old_address_and_a_new_name() {
        let directory = Directory::new("fleet");
        let mut fleet = Fleet::new(directory.path(), 4, Logs::Files).unwrap();
        fleet.start(3, "sh", &SHELL).unwrap();
        fleet.restart(3).unwrap();
        let response = fleet.call(3, "echo ok $FLEET_NAME $DEVTS_BIND $DEVTS_EXPECT").unwrap();
        assert_eq!(response, format!("instance-3.1 {} 3", fleet.address(3)));
        assert!(fleet.check_running().is_ok() && fleet.call(3, "exit").is_err());
        assert!(fleet[3].wait().is_ok() && fleet.check_running().is_err());
    }

    #[test]
    fn lines_before_a_response_or_a_stop_are_reports() {
        let directory = Directory::new("fleet");
        let mut fleet = Fleet::new(directory.path(), 1, Logs::Captured).unwrap();
        fleet.start_all("sh", &SHELL).unwrap();
        let error = fleet.call(0, "echo wrote first; echo error no quorum").unwrap_err();
        assert!(error.to_string().ends_with("on instance-0.0: no quorum"), "{error}");
        fleet.stop(0).unwrap();
        assert_eq!(Vec::from_iter(fleet.reports("wrote")), ["first", "last"]);
        assert!(fleet.check_reports(&["wrote"]).is_ok() && fleet.check_reports(&["ran"]).is_err());
    }
}
