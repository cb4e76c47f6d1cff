//! Starts and replaces the instances, sends them commands, and records what they print about their jobs.

use super::RIG;
use super::program::INSTANCES;
use crate::TIMEOUT;
use devts::security::Keyring;
use devts::{Error, Result};
use devts_harness::{Child, free_ports};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Version {
    Old,
    New,
}

/// The programs of the release that is upgraded from.
pub(crate) struct Released {
    pub(crate) instance: Option<PathBuf>,
    pub(crate) devts: Option<PathBuf>,
}

pub(crate) struct Deployment {
    directory: PathBuf,
    released: Released,
    first_port: u16,
    keys: String,
    instances: Vec<Child>,
    /// The number of instances that have been started, which makes their names unique.
    starts: usize,
    pub(crate) accepted_jobs: BTreeSet<String>,
    pub(crate) finished_jobs: BTreeSet<String>,
    /// The broken guarantees that instances have reported.
    pub(crate) violations: Vec<String>,
}

impl Deployment {
    /// Starts all instances with the old version.
    pub(crate) fn start(directory: PathBuf, released: Released) -> Result<Deployment> {
        let mut deployment = Deployment {
            directory,
            released,
            first_port: free_ports(INSTANCES)?,
            keys: Keyring::generate()?,
            instances: Vec::new(),
            starts: 0,
            accepted_jobs: BTreeSet::new(),
            finished_jobs: BTreeSet::new(),
            violations: Vec::new(),
        };
        for index in 0..INSTANCES {
            let instance = deployment.start_instance(index, Version::Old)?;
            deployment.instances.push(instance);
        }
        Ok(deployment)
    }

    /// Stops an instance gracefully, and starts `version` with the same address and data directory.
    pub(crate) fn replace(&mut self, index: usize, version: Version) -> Result {
        for line in self.instances[index].stop()? {
            self.record(index, &line);
        }
        self.instances[index] = self.start_instance(index, version)?;
        Ok(())
    }

    pub(crate) fn name(&self, index: usize) -> String {
        self.instances[index].name().to_owned()
    }

    /// Executes a command of [`program`](super::program) on an instance, and returns the response.
    pub(crate) fn call(&mut self, index: usize, command: &str) -> Result<String> {
        let name = self.name(index);
        self.instances[index].send(command);
        let deadline = Instant::now() + TIMEOUT;
        while let Some(line) = self.instances[index].stdout().next_line_before(deadline)? {
            match line.split_once(' ') {
                Some(("ok", response)) => return Ok(response.to_owned()),
                Some(("error", text)) => return Err(Error::msg(format!("`{command}` on {name}: {text}"))),
                _ => self.record(index, &line),
            }
        }
        self.violations.push(format!("{name} has exited"));
        Err(Error::msg(format!("`{command}` on {name} got no response")))
    }

    /// Starts the released `devts watch` for the events of the `Kv`, if that program was given.
    pub(crate) fn watch(&self) -> Result<Option<Child>> {
        let Some(devts) = &self.released.devts else { return Ok(None) };
        let mut command = Command::new(devts);
        command
            .args(["watch", &self.seeds(), "--timeout", "30", "--events", "kv.write"])
            .env("DEVTS_KEYS", &self.keys);
        let log = File::create(self.directory.join("watch.log"))?;
        Ok(Some(Child::start_with_stderr("`devts watch`", &mut command, log)?))
    }

    fn record(&mut self, index: usize, line: &str) {
        match line.split_once(' ') {
            Some(("accepted", job)) => _ = self.accepted_jobs.insert(job.into()),
            Some(("ran", job)) => _ = self.finished_jobs.insert(job.into()),
            _ => self.violations.push(format!("{} printed {line:?}", self.name(index))),
        }
    }

    fn address(&self, index: usize) -> String {
        format!("127.0.0.1:{}", usize::from(self.first_port) + index)
    }

    fn seeds(&self) -> String {
        (0..INSTANCES).map(|index| self.address(index)).collect::<Vec<_>>().join(",")
    }

    fn start_instance(&mut self, index: usize, version: Version) -> Result<Child> {
        let name = format!("instance-{index}.{}", self.starts / INSTANCES);
        self.starts += 1;
        let released = self.released.instance.clone().filter(|_| version == Version::Old);
        let mut command = Command::new(released.map_or_else(std::env::current_exe, Ok)?);
        command
            .arg(RIG.name)
            .arg(match version {
                Version::Old => "--old",
                Version::New => "--new",
            })
            .env("SERVICES_NAME", &name)
            .env("SERVICES_INDEX", index.to_string())
            .env("DEVTS_SEEDS", self.seeds())
            .env("DEVTS_EXPECT", INSTANCES.to_string())
            .env("DEVTS_BIND", self.address(index))
            .env("DEVTS_KEYS", &self.keys)
            .env("DEVTS_DATA", self.directory.join(format!("data-{index}")));
        let log = File::create(self.directory.join(format!("{name}.log")))?;
        Ok(Child::start_with_stderr(name, &mut command, log)?.with_timeout(TIMEOUT))
    }
}
