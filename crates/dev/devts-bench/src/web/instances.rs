//! Starts three instances of the [service] as child processes, and fills them with sessions.

use super::client;
use super::service::{self, HTTP_ADDRESS, REDIS_URL, SESSION_CAPACITY};
use crate::Result;
use devts::security::Keyring;
use devts_harness::{Fleet, Logs, free_port};
use std::path::Path;
use std::time::{Duration, Instant};

/// The number of instances of a service.
pub(super) const INSTANCES: usize = 3;
/// The longest wait for an instance to become ready or to exit.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
/// The interval at which that wait checks the instance.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of sessions that one request creates.
const BATCH: u64 = 500;

/// The instances of one service, which are killed on drop.
#[derive(Debug)]
pub(super) struct Instances {
    pub(super) fleet: Fleet,
    /// The HTTP port of each instance.
    pub(super) ports: Vec<u16>,
}

impl Instances {
    /// Starts a cluster with a key and data directories. `capacity` replaces the default number of sessions.
    pub(super) fn on_devts(scratch: &Path, capacity: Option<u64>) -> Result<Instances> {
        let mut fleet = Fleet::new(scratch, INSTANCES, Logs::Inherited)?;
        fleet.set_for_all("DEVTS_KEYS", &Keyring::generate()?);
        if let Some(capacity) = capacity {
            fleet.set_for_all(SESSION_CAPACITY, &capacity.to_string());
        }
        Instances::start(fleet)
    }

    /// Starts instances that share the Redis server at `url`, and have no files.
    pub(super) fn on_redis(scratch: &Path, url: &str) -> Result<Instances> {
        let mut fleet = Fleet::new(scratch, INSTANCES, Logs::Inherited)?;
        fleet.set_for_all(REDIS_URL, url);
        Instances::start(fleet)
    }

    fn start(mut fleet: Fleet) -> Result<Instances> {
        let ports = (0..INSTANCES).map(|_| free_port()).collect::<Result<Vec<_>, _>>()?;
        for (index, port) in ports.iter().enumerate() {
            fleet.set(index, HTTP_ADDRESS, format!("127.0.0.1:{port}"));
        }
        fleet.start_all(std::env::current_exe()?, &[service::SUBCOMMAND.name])?;
        let mut instances = Instances { fleet, ports };
        (0..INSTANCES).try_for_each(|index| instances.wait_until_ready(index))?;
        Ok(instances)
    }

    pub(super) fn process_ids(&self) -> impl Iterator<Item = u32> {
        (0..INSTANCES).map(|index| self.fleet[index].id())
    }

    /// Waits until all services of an instance work.
    pub(super) fn wait_until_ready(&mut self, index: usize) -> Result {
        let start = Instant::now();
        while let Err(reason) = client::probe(self.ports[index], "/ready/all") {
            self.fleet.check_running()?;
            if start.elapsed() > TIMEOUT {
                return Err(format!("instance {index} has not become ready: {reason}").into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Creates `count` sessions, an equal share on each instance, as if they had last been used `idle` ago.
    /// Returns the cookies of each share.
    pub(super) fn fill(&self, count: u64, idle: Duration) -> Result<Vec<Vec<String>>> {
        let share = |index: u64| (count + index) / INSTANCES as u64;
        std::thread::scope(|scope| {
            let spawn = |(index, &port)| scope.spawn(move || fill_through(port, share(index), idle));
            let threads = Vec::from_iter((0..).zip(&self.ports).map(spawn));
            threads.into_iter().map(|thread| thread.join().expect("the client does not panic")).collect()
        })
    }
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
