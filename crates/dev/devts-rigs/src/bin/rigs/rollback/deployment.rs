//! Starts and kills the instances, and sends commands to them.

use super::RIG;
use crate::TIMEOUT;
use devts::security::Keyring;
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Child, free_ports};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

pub(crate) const INSTANCES: usize = 3;

/// What happens to the data directory of an instance that is replaced.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Disk {
    Kept,
    Emptied,
}

pub(crate) struct Deployment {
    directory: PathBuf,
    addresses: Vec<String>,
    keys: String,
    instances: Vec<Child>,
    /// The notes that the instances have reported as written.
    pub(crate) acknowledged: BTreeSet<String>,
}

impl Deployment {
    pub(crate) fn new() -> Result<Deployment> {
        let directory = std::env::temp_dir().join(format!("devts-rollback-{}", std::process::id()));
        fs::create_dir(&directory)?;
        say(format_args!("the data and logs are in {}", directory.display()));
        let ports = (free_ports(INSTANCES)?..).take(INSTANCES);
        let addresses = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let keys = Keyring::generate()?;
        Ok(Deployment { directory, addresses, keys, instances: Vec::new(), acknowledged: BTreeSet::new() })
    }

    /// Starts the instances that are not running, and waits until all are ready.
    pub(crate) fn start(&mut self, binary: &str) -> Result {
        say(format_args!("starting {binary}"));
        for index in self.instances.len()..INSTANCES {
            self.instances.push(self.start_instance(index, binary)?);
        }
        self.check(&["ready"])
    }

    /// Stops an instance gracefully, starts `binary` at its address, and waits until all are ready.
    pub(crate) fn replace(&mut self, index: usize, binary: &str, disk: Disk) -> Result {
        say(format_args!("replacing instance {index} with {binary}, disk: {disk:?}"));
        let lines = self.instances[index].stop()?;
        self.acknowledged.extend(lines.iter().filter_map(|line| line.strip_prefix("wrote ").map(Into::into)));
        if disk == Disk::Emptied {
            fs::remove_dir_all(self.data(index))?;
        }
        self.instances[index] = self.start_instance(index, binary)?;
        self.check(&["ready"])
    }

    fn start_instance(&self, index: usize, binary: &str) -> Result<Child> {
        let log = self.directory.join(format!("{index}.log"));
        let mut command = Command::new(binary);
        command
            .args([RIG.name, "--instance"])
            .env("DEVTS_SEEDS", self.addresses.join(","))
            .env("DEVTS_EXPECT", INSTANCES.to_string())
            .env("DEVTS_BIND", &self.addresses[index])
            .env("DEVTS_ZONE", format!("zone-{index}"))
            .env("DEVTS_KEYS", &self.keys)
            .env("DEVTS_DATA", self.data(index));
        let log = File::options().create(true).append(true).open(log)?;
        Ok(Child::start_with_stderr(format!("instance {index}"), &mut command, log)?.with_timeout(TIMEOUT))
    }

    fn data(&self, index: usize) -> PathBuf {
        self.directory.join(format!("data/{index}"))
    }

    pub(crate) fn stop_last(&mut self) -> Result {
        self.instances.pop().expect("the instances are running").stop()?;
        Ok(())
    }

    pub(crate) fn kill(&mut self) {
        self.instances.clear();
    }

    pub(crate) fn lose_disks(&mut self) -> Result {
        self.kill();
        Ok(fs::remove_dir_all(self.directory.join("data"))?)
    }

    pub(crate) fn remove(mut self) -> Result {
        self.kill();
        Ok(fs::remove_dir_all(self.directory)?)
    }

    /// Executes a command of [`program`](super::program) on an instance, and returns the response.
    pub(crate) fn call(&mut self, index: usize, command: &str) -> Result<String> {
        self.instances[index].send(command);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let line =
                self.instances[index].stdout().next_line_before(deadline)?.unwrap_or("it has exited".into());
            match line.split_once(' ') {
                Some(("ok", response)) => return Ok(response.into()),
                Some(("wrote", note)) => self.acknowledged.insert(note.into()),
                _ => return Err(Error::msg(format!("`{command}` on instance {index}: {line}"))),
            };
        }
    }

    /// Repeats each command on each instance until it succeeds.
    pub(crate) fn check(&mut self, commands: &[&str]) -> Result {
        for command in commands {
            (0..INSTANCES).try_for_each(|index| until_ok(|| self.call(index, command).map(drop)))?;
        }
        Ok(())
    }

    /// Waits until these nodes of the first instance have a checkpoint.
    pub(crate) fn await_checkpoints(&self, nodes: &[&str]) -> Result {
        let has_checkpoint = |node: &str| {
            let mut files = fs::read_dir(self.data(0).join(node))?.flatten();
            let found = files.find(|file| file.file_name().to_string_lossy().starts_with("state-"));
            found.map(drop).ok_or_else(|| Error::msg(format!("`{node}` has no checkpoint")))
        };
        nodes.iter().try_for_each(|node| until_ok(|| has_checkpoint(node)))
    }

    /// Runs a subcommand of `devts` against the first instance.
    pub(crate) fn devts(&self, binary: &str, arguments: &[&str]) -> Result {
        say(format_args!("{binary} {}", arguments.join(" ")));
        let mut command = Command::new(fs::canonicalize(binary)?);
        command
            .args([arguments[0], &self.addresses[0], "--timeout", "30"])
            .args(&arguments[1..])
            .env("DEVTS_KEYS", &self.keys)
            .current_dir(&self.directory);
        Ok(Child::adopt(binary, command.spawn()?).wait_for_success()?)
    }
}

pub(crate) fn until_ok<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
}
