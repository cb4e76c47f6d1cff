//! The processes of one store.

use super::{RIG, instance};
use crate::TIMEOUT;
use devts::{Error, Result};
use devts_harness::Child;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The ports of a fleet: for each of six instances the advertised one, and one behind a delay.
pub(crate) const PORTS: u16 = 12;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Place {
    Home,
    Zone(&'static str),
    /// A non-voter behind a [delay](super::delay).
    Distant,
}

pub(crate) struct Fleet {
    directory: PathBuf,
    first_port: u16,
    places: Vec<Place>,
    instances: Vec<Option<Child>>,
    /// How long the calls of the stopped writers have taken.
    times: Vec<Duration>,
}

impl Fleet {
    pub(crate) fn start(directory: &Path, first_port: u16, places: &[Place]) -> Result<Fleet> {
        fs::create_dir_all(directory)?;
        let mut fleet = Fleet {
            directory: directory.into(),
            first_port,
            places: places.into(),
            instances: Vec::new(),
            times: Vec::new(),
        };
        fleet.instances =
            (0..places.len()).map(|index| fleet.spawn(index).map(Some)).collect::<Result<_>>()?;
        (0..places.len()).try_for_each(|index| fleet.ask(index, "ready").map(drop))?;
        Ok(fleet)
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    fn spawn(&self, index: usize) -> Result<Child> {
        let address = |offset| format!("127.0.0.1:{}", usize::from(self.first_port) + offset);
        let log =
            File::options().create(true).append(true).open(self.directory.join(format!("{index}.log")))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([RIG.name, instance::FLAG])
            .env("DEVTS_SEEDS", Vec::from_iter((0..3).map(address)).join(","))
            .env("DEVTS_EXPECT", "3")
            .env("DEVTS_BIND", address(index))
            .env("DEVTS_DATA", self.directory.join(index.to_string()));
        match self.places[index] {
            Place::Home => &mut command,
            Place::Zone(zone) => command.env("DEVTS_ZONE", zone),
            Place::Distant => command
                .env("DEVTS_VOTE", "never")
                .env("DEVTS_ADVERTISE", address(index))
                .env("DEVTS_BIND", address(index + usize::from(PORTS / 2))),
        };
        Ok(Child::start_with_stderr(format!("instance {index}"), &mut command, log)?.with_timeout(TIMEOUT))
    }

    fn instance(&mut self, index: usize) -> &mut Child {
        self.instances[index].as_mut().expect("the instance is running")
    }

    /// Sends one of the commands of [`instance`], and returns the response.
    pub(crate) fn ask(&mut self, index: usize, command: &str) -> Result<String> {
        let instance = self.instance(index);
        let line = instance.query(command)?;
        let failure = || Error::msg(format!("`{command}` has failed on {}: {line}", instance.name()));
        line.strip_prefix("ok ").map(String::from).ok_or_else(failure)
    }

    pub(crate) fn votes(&mut self, index: usize) -> Result<bool> {
        Ok(self.ask(index, "votes")?.parse()?)
    }

    pub(crate) fn stop_writers(&mut self, index: usize) -> Result {
        for micros in self.ask(index, "finish")?.split_whitespace() {
            self.times.push(Duration::from_micros(micros.parse()?));
        }
        Ok(())
    }

    /// Stops all writers, and returns the times of their calls in ascending order.
    pub(crate) fn finish_writing(&mut self) -> Result<Vec<Duration>> {
        (0..self.len()).try_for_each(|index| self.stop_writers(index))?;
        self.times.sort_unstable();
        Ok(std::mem::take(&mut self.times))
    }

    /// Stops an instance gracefully, and starts one with an empty disk in its place.
    pub(crate) fn replace(&mut self, index: usize) -> Result {
        self.instance(index).stop()?;
        fs::remove_dir_all(self.directory.join(index.to_string()))?;
        self.restart(index)
    }

    pub(crate) fn freeze(&mut self, indexes: &[usize]) -> Result {
        // One command sends all signals, so that no instance outlives the others of its zone.
        let ids = indexes.iter().map(|index| self.instance(*index).id().to_string());
        let status = devts_harness::run(Command::new("kill").arg("-STOP").args(ids))?.status;
        if status.success() { Ok(()) } else { Err(Error::msg("cannot freeze the instances")) }
    }

    pub(crate) fn kill(&mut self, index: usize) {
        self.instances[index] = None;
    }

    pub(crate) fn restart(&mut self, index: usize) -> Result {
        self.kill(index);
        self.instances[index] = Some(self.spawn(index)?);
        self.ask(index, "ready").map(drop)
    }
}
