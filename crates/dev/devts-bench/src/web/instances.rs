//! Starts three instances of the [service](super::service) as child processes, and fills them with sessions.

use super::client;
use super::server::Scratch;
use super::service::{self, HTTP_ADDRESS, REDIS_URL, SESSION_CAPACITY};
use crate::Result;
use crate::process::start_child;
use devts::security::Keyring;
use devts_harness::{Child, free_port};
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

/// The number of instances of a service.
pub(super) const INSTANCES: usize = 3;
/// The longest wait for an instance to become ready or to exit.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
/// The interval at which that wait checks the instance.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of sessions that one request creates.
const BATCH: u64 = 500;

/// An instance, which is killed on drop.
#[derive(Debug)]
pub(super) struct Instance {
    /// The HTTP port.
    pub(super) port: u16,
    pub(super) process: Child,
    variables: Vec<(&'static str, OsString)>,
}

impl Instance {
    fn start(mut variables: Vec<(&'static str, OsString)>) -> Result<Instance> {
        let port = free_port()?;
        variables.push((HTTP_ADDRESS, loopback(port).into()));
        Ok(Instance { port, process: spawn(&variables)?, variables })
    }

    /// Starts a new process with the same ports and data directory.
    pub(super) fn start_again(&mut self) -> Result {
        self.process = spawn(&self.variables)?;
        Ok(())
    }

    /// Returns whether the process has exited, or an error if it has exited with a failure.
    pub(super) fn has_exited(&mut self) -> Result<bool> {
        match self.process.exit_status() {
            Some(status) if !status.success() => {
                Err(self.process.error(format!("failed with {status}")).into())
            }
            status => Ok(status.is_some()),
        }
    }

    /// Waits until all parts of the instance work.
    pub(super) fn wait_until_ready(&mut self) -> Result {
        let start = Instant::now();
        while let Err(reason) = client::probe(self.port, "/ready/all") {
            if self.has_exited()? || start.elapsed() > TIMEOUT {
                return Err(
                    format!("the instance on port {} has not become ready: {reason}", self.port).into()
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

/// Starts a cluster with a key and data directories. `capacity` replaces the default number of sessions.
pub(super) fn on_devts(scratch: &Scratch, capacity: Option<u64>) -> Result<Vec<Instance>> {
    let key = Keyring::generate()?;
    let addresses = (0..INSTANCES).map(|_| Ok(loopback(free_port()?))).collect::<Result<Vec<_>>>()?;
    start_all(|index| {
        let mut variables = vec![
            ("DEVTS_BIND", addresses[index].as_str().into()),
            ("DEVTS_SEEDS", addresses.join(",").into()),
            ("DEVTS_EXPECT", INSTANCES.to_string().into()),
            ("DEVTS_KEYS", key.as_str().into()),
            ("DEVTS_DATA", scratch.path(&format!("instance-{index}")).into()),
        ];
        variables.extend(capacity.map(|capacity| (SESSION_CAPACITY, capacity.to_string().into())));
        variables
    })
}

/// Starts instances that share the Redis server at `url`.
pub(super) fn on_redis(url: &str) -> Result<Vec<Instance>> {
    start_all(|_| vec![(REDIS_URL, url.into())])
}

fn start_all(variables: impl Fn(usize) -> Vec<(&'static str, OsString)>) -> Result<Vec<Instance>> {
    let instances = (0..INSTANCES).map(|index| Instance::start(variables(index)));
    let mut instances = instances.collect::<Result<Vec<_>>>()?;
    instances.iter_mut().try_for_each(Instance::wait_until_ready)?;
    Ok(instances)
}

fn spawn(variables: &[(&'static str, OsString)]) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    // An inherited variable could connect the instance to the user's own cluster or Redis server.
    command.arg(service::SUBCOMMAND).env_clear().envs(variables.iter().cloned());
    start_child(command)
}

/// Creates `count` sessions, an equal share on each instance, as if they had last been used `idle` ago.
/// Returns the cookies of each share.
pub(super) fn fill(instances: &[Instance], count: u64, idle: Duration) -> Result<Vec<Vec<String>>> {
    let share = |index: u64| (count + index) / INSTANCES as u64;
    std::thread::scope(|scope| {
        let ports = (0..).zip(instances.iter().map(|instance| instance.port));
        let threads = ports.map(|(index, port)| scope.spawn(move || fill_through(port, share(index), idle)));
        let threads: Vec<_> = threads.collect();
        threads.into_iter().map(|thread| thread.join().expect("the client does not panic")).collect()
    })
}

fn fill_through(port: u16, count: u64, idle: Duration) -> Result<Vec<String>> {
    let mut connection = client::connect(port)?;
    let mut cookies = Vec::new();
    for created in (0..count).step_by(BATCH as usize) {
        if created > 0 && created.is_multiple_of(100 * BATCH) {
            eprintln!("the instance on port {port} has created {created} of {count} sessions");
        }
        let batch = BATCH.min(count - created);
        let response = client::get(&mut connection, &format!("/fill/{batch}/{}", idle.as_secs()), None)?;
        cookies.extend(response.body.lines().map(str::to_owned));
    }
    Ok(cookies)
}

fn loopback(port: u16) -> String {
    format!("{}:{port}", Ipv4Addr::LOCALHOST)
}
