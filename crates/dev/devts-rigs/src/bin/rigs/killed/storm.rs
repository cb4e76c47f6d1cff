//! Starts, kills and pauses the nine processes, on a schedule determined by the random seed.

use super::RIG;
use super::process::Process;
use crate::RIG_VARIABLE;
use devts::{Error, Result};
use devts_sim::Rng;
use devts_sim::check::LifeId;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

const NODES: u16 = 9;
/// The number of joined, unpaused processes that a kill must leave, so that a new process has a member to
/// join through.
const AWAKE: usize = 5;
/// The timeout for a join, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The running processes, and the number of faults injected so far.
pub(crate) struct Storm {
    directory: PathBuf,
    rng: Rng,
    members: Vec<Process>,
    killed: usize,
    stopped: usize,
}

impl fmt::Display for Storm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} killed, {} paused", self.killed, self.stopped)
    }
}

impl Storm {
    /// Starts all nine processes and waits until they have joined.
    pub(crate) fn new(directory: &Path, seed: u64) -> Result<Storm> {
        let directory = directory.to_owned();
        let rng = Rng::new(seed);
        let mut storm = Storm { directory, rng, members: Vec::new(), killed: 0, stopped: 0 };
        storm.start(LifeId::new(0, 0))?;
        storm.wait_joined()?;
        (1..NODES).try_for_each(|node| storm.start(LifeId::new(node, 0)))?;
        storm.wait_joined()?;
        Ok(storm)
    }

    /// Waits for a random time, then kills or pauses processes.
    pub(crate) fn strike(&mut self) -> Result {
        sleep(Duration::from_millis(100 + self.rng.below(2400)));
        self.look()?;
        match self.rng.below(10) {
            0..6 => self.kill(1),
            6..8 => self.kill(2),
            _ => self.stop(),
        }
    }

    /// Resumes all paused processes and asks every process to stop emitting.
    pub(crate) fn calm(&mut self) -> Result {
        self.members.iter_mut().try_for_each(Process::wake)?;
        self.wait_joined()?;
        self.members.iter_mut().try_for_each(Process::rest)
    }

    /// Returns the number of live processes.
    pub(crate) fn living(&self) -> usize {
        self.members.len()
    }

    /// Makes all processes leave the cluster gracefully.
    pub(crate) fn end(self) -> Result {
        Process::end(self.members)
    }

    /// Starts a process, with the binary in `KILLED_OLD` if that is set and its node is not upgraded yet.
    fn start(&mut self, id: LifeId) -> Result {
        let old = std::env::var_os("KILLED_OLD").filter(|_| !is_upgraded(id));
        let program = old.map_or_else(std::env::current_exe, |old| Ok(old.into()))?;
        let mut command = Command::new(program);
        command.env(RIG_VARIABLE, RIG.name);
        let member = Process::start(id, command, &self.directory, &self.members)?;
        self.members.push(member);
        Ok(())
    }

    /// Kills `count` processes at once and starts replacements.
    fn kill(&mut self, count: usize) -> Result {
        if self.members.iter().filter(|member| member.is_awake()).count() < AWAKE + count {
            return Ok(());
        }
        let mut dead = Vec::new();
        for _ in 0..count {
            let at = self.rng.below(self.members.len() as u64) as usize;
            let mut member = self.members.swap_remove(at);
            member.kill()?;
            dead.push(member);
        }
        for member in dead {
            log::info!("killed {}", member.id);
            self.killed += 1;
            self.start(LifeId::new(member.id.machine, member.id.boot + 1))?;
        }
        Ok(())
    }

    /// Pauses one process for up to ten seconds. Other faults continue in the meantime.
    fn stop(&mut self) -> Result {
        let at = self.rng.below(self.members.len() as u64) as usize;
        let time = Duration::from_millis(500 + self.rng.below(9500));
        let member = &mut self.members[at];
        if member.pause(time)? {
            log::info!("paused {} for {time:.1?}", member.id);
            self.stopped += 1;
        }
        Ok(())
    }

    /// Polls the processes: records which have joined, resumes those whose pause has expired, and fails if
    /// any has exited unexpectedly.
    fn look(&mut self) -> Result {
        self.members.iter_mut().try_for_each(Process::look)
    }

    fn wait_joined(&mut self) -> Result {
        let start = Instant::now();
        loop {
            self.look()?;
            let Some(member) = self.members.iter().find(|member| member.address.is_none()) else {
                return Ok(());
            };
            if start.elapsed() > TIMEOUT {
                return Err(Error::msg(format!("{} did not join within {TIMEOUT:?}", member.id)));
            }
            sleep(Duration::from_millis(20));
        }
    }
}

/// Returns whether a process runs this version in a mixed cluster. No node returns to the old version.
///
/// Nodes are upgraded in pairs, which start with one node on each runtime. Two pairs start upgraded, and one
/// is upgraded by its first restart. The other nodes stay old, so that the cluster is mixed however long it
/// runs.
fn is_upgraded(id: LifeId) -> bool {
    match id.machine / 2 {
        1 | 3 => true,
        2 => id.boot > 0,
        _ => false,
    }
}
