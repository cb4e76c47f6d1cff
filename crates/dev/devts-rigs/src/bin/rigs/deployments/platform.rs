//! Starts and stops the instances, and compares their data with what they have acknowledged.

use super::RIG;
use super::releases::Release;
use crate::TIMEOUT;
use devts::security::Keyring;
use devts::{Error, Result};
use devts_harness::{Child, free_ports};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// When a supervisor would kill a stopping instance.
const KILL_AFTER: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

/// A host is a number that stands for an address and a data directory.
pub(crate) struct Platform {
    directory: PathBuf,
    addresses: Vec<String>,
    keys: String,
    running: BTreeMap<usize, Child>,
    acknowledged: BTreeSet<String>,
    finished_jobs: BTreeSet<String>,
}

impl Platform {
    pub(crate) fn new(directory: &Path, hosts: usize) -> Result<Platform> {
        Ok(Platform {
            directory: directory.into(),
            addresses: (free_ports(hosts)?..).take(hosts).map(|port| format!("127.0.0.1:{port}")).collect(),
            keys: Keyring::generate()?,
            running: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            finished_jobs: BTreeSet::new(),
        })
    }

    /// Starts instances together, and waits until they can serve.
    pub(crate) fn start<R: Release>(&mut self, hosts: &[usize]) -> Result {
        let seeds: Vec<&str> = self.running.keys().chain(hosts).map(|host| &*self.addresses[*host]).collect();
        for &host in hosts {
            let name = format!("host-{host}{}", R::FLAG);
            let mut command = Command::new(std::env::current_exe()?);
            command
                .args([RIG.name, R::FLAG, &name])
                .env("DEVTS_SEEDS", seeds.join(","))
                .env("DEVTS_EXPECT", "3")
                .env("DEVTS_BIND", &self.addresses[host])
                .env("DEVTS_KEYS", &self.keys)
                .env("DEVTS_DATA", self.directory.join(format!("data-{host}")));
            let log = File::create(self.directory.join(format!("{name}.log")))?;
            self.running
                .insert(host, Child::start_with_stderr(name, &mut command, log)?.with_timeout(TIMEOUT));
        }
        hosts.iter().try_for_each(|host| retry(|| self.call(*host, "probe").map(drop)))
    }

    /// Stops instances together, and returns how long that took.
    pub(crate) fn stop(&mut self, hosts: &[usize]) -> Result<Duration> {
        // This detects an instance that has exited by itself, even with code 0.
        hosts.iter().try_for_each(|host| retry(|| self.call(*host, "probe").map(drop)))?;
        let mut stopping: Vec<Child> = hosts.iter().filter_map(|host| self.running.remove(host)).collect();
        let started = Instant::now();
        stopping.iter_mut().for_each(Child::close_stdin);
        for instance in &mut stopping {
            instance.stop()?.iter().for_each(|line| self.record(line));
        }
        match started.elapsed() {
            took if took < KILL_AFTER => Ok(took),
            took => Err(Error::msg(format!("the instances on hosts {hosts:?} took {took:.1?} to stop"))),
        }
    }

    /// Checks that every instance can write to all stores and has all acknowledged writes, and that all
    /// acknowledged jobs run. Returns the number of writes and jobs.
    pub(crate) fn check(&mut self) -> Result<usize> {
        retry(|| self.call_all("probe").map(drop))?;
        let expected = self.acknowledged.clone();
        retry(|| {
            for (host, listing) in self.call_all("list")? {
                let stored: BTreeSet<&str> = listing.split(' ').collect();
                if let Some(id) =
                    expected.difference(&self.finished_jobs).find(|id| !stored.contains(id.as_str()))
                {
                    return Err(Error::msg(format!("{id} was acknowledged, but is missing on host {host}")));
                }
            }
            Ok(())
        })?;
        Ok(expected.len())
    }

    fn call_all(&mut self, command: &str) -> Result<Vec<(usize, String)>> {
        let hosts: Vec<usize> = self.running.keys().copied().collect();
        hosts.into_iter().map(|host| Ok((host, self.call(host, command)?))).collect()
    }

    fn call(&mut self, host: usize, command: &str) -> Result<String> {
        self.running[&host].send(command);
        let deadline = Instant::now() + TIMEOUT;
        while let Some(line) = self.running[&host].stdout().next_line_before(deadline)? {
            match line.split_once(' ') {
                Some(("ok", response)) => return Ok(response.to_owned()),
                Some(("error", text)) => {
                    return Err(Error::msg(format!("`{command}` on host {host}: {text}")));
                }
                _ => self.record(&line),
            }
        }
        Err(Error::msg(format!("{} has exited without a request", self.running[&host].name())))
    }

    fn record(&mut self, line: &str) {
        self.acknowledged.extend(line.strip_prefix("acknowledged ").map(str::to_owned));
        self.finished_jobs.extend(line.strip_prefix("ran ").map(str::to_owned));
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error after the timeout.
fn retry(mut attempt: impl FnMut() -> Result) -> Result {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL),
            result => return result,
        }
    }
}
