//! Starts the members of a cluster, offers them an open-loop load, and records what they report.

use super::calls::{Call, Calls};
use super::protocol::{Caller, Order, Part, Probe, Report, Role};
use super::{SECOND, member};
use crate::Result;
use crate::lines::{decode, encode};
use devts_harness::{Directory, Fleet, Logs, TIMEOUT};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

pub(super) const VOTERS: usize = 3;
/// The calls that become due within this time are sent together, which saves context switches.
const TICK: Duration = Duration::from_millis(10);

/// The members that take turns to make the calls.
#[derive(Clone, Copy)]
pub(super) enum Route {
    All,
    AllExcept(usize),
    /// The members that passed `can_serve` at their latest probe, or all if none did.
    Balanced,
}

/// What a member has reported.
#[derive(Default)]
pub(super) struct Member {
    version: Option<String>,
    /// One probe per second, with the time of its arrival.
    pub(super) probes: Vec<(Duration, Probe)>,
    pub(super) roles: Vec<Role>,
}

impl Member {
    /// Returns whether the latest probe meets a condition.
    pub(super) fn is(&self, condition: impl Fn(&Probe) -> bool) -> bool {
        self.probes.last().is_some_and(|(_, probe)| condition(probe))
    }

    pub(super) fn failed_probes(&self) -> usize {
        self.probes.iter().filter(|(_, probe)| !probe.can_serve || !probe.is_ready).count()
    }
}

pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    /// Declared before the directory, so that the processes are killed before their files are removed.
    fleet: Fleet,
    _directory: Directory,
    program: PathBuf,
    caller: Caller,
    calls: Vec<Call>,
    started: Instant,
    next_probe: Duration,
}

impl Cluster {
    /// Starts three processes of `program`, and waits until they are ready. The member with the index
    /// `proxied` gets a link that can be throttled.
    pub(super) fn start(program: &Path, caller: Caller, proxied: Option<usize>) -> Result<Cluster> {
        let directory = Directory::new("stress");
        let mut fleet = Fleet::new(directory.path(), VOTERS + 1, Logs::Inherited)?; // with room for a spare
        if let Some(index) = proxied {
            fleet.bind_behind_proxy(index)?;
        }
        let mut cluster = Cluster {
            members: Vec::new(),
            fleet,
            _directory: directory,
            program: program.into(),
            caller,
            calls: Vec::new(),
            started: Instant::now(),
            next_probe: Duration::ZERO,
        };
        (0..VOTERS).try_for_each(|_| cluster.add_member())?;
        cluster.wait_until_ready()?;
        Ok(cluster)
    }

    pub(super) fn add_spare(&mut self) -> Result {
        self.add_member()?;
        self.wait_until_ready()
    }

    fn add_member(&mut self) -> Result {
        self.fleet.start(
            self.members.len(),
            &self.program,
            &[member::SUBCOMMAND.name, &encode(&self.caller)],
        )?;
        self.members.push(Member::default());
        Ok(())
    }

    pub(super) fn send(&self, index: usize, order: Order) {
        self.fleet[index].send(encode(&order));
    }

    fn wait_until_ready(&mut self) -> Result {
        self.wait_until("all members are ready", |cluster| {
            cluster.members.iter().all(|member| member.is(|probe| probe.is_ready))
        })
    }

    /// Returns the version of devts that the members run.
    pub(super) fn version(&self) -> String {
        self.members[0].version.clone().expect("a ready member has joined")
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn calls(&self) -> Calls<'_> {
        Calls(&self.calls)
    }

    pub(super) fn set_cost(&self, part: Part, cost: Duration) {
        (0..self.members.len()).for_each(|index| self.send(index, Order::SetCost(part, cost)));
    }

    /// Discards all but the latest probe and role of each member, so that the startup does not count.
    pub(super) fn forget_probes(&mut self) {
        for member in &mut self.members {
            member.probes.drain(..member.probes.len().saturating_sub(1));
            member.roles.drain(..member.roles.len().saturating_sub(1));
        }
    }

    /// Returns by how much the Raft term has grown.
    pub(super) fn elections(&self) -> u64 {
        let terms = self.members.iter().flat_map(|member| &member.roles).map(|role| role.term);
        terms.clone().max().unwrap_or_default() - terms.min().unwrap_or_default()
    }

    /// Starts `rate` calls per second, whether or not earlier calls have completed. Returns the period in
    /// which they started.
    pub(super) fn offer(&mut self, rate: f64, time: Duration, route: Route) -> Result<Range<Duration>> {
        let start = self.now();
        for index in 1..=(rate * time.as_secs_f64()).ceil() as u32 {
            self.call(route);
            while self.now() < start + Duration::from_secs_f64(f64::from(index) / rate) {
                self.tick()?;
            }
        }
        Ok(start..self.now())
    }

    fn call(&mut self, route: Route) {
        let is_eligible = |index: &usize| match route {
            Route::All => true,
            Route::AllExcept(excluded) => *index != excluded,
            Route::Balanced => self.members[*index].is(|probe| probe.can_serve),
        };
        let mut eligible = Vec::from_iter((0..self.members.len()).filter(is_eligible));
        if eligible.is_empty() {
            eligible.extend(0..self.members.len());
        }
        let number = self.calls.len();
        self.calls.push(Call { started: self.now(), outcome: None, latency: Duration::ZERO });
        self.send(eligible[number % eligible.len()], Order::Call { number });
    }

    pub(super) fn wait_for_calls(&mut self) -> Result {
        self.wait_until("all calls are complete", |cluster| cluster.calls().are_complete())
    }

    pub(super) fn wait_until(&mut self, what: &str, condition: impl Fn(&Cluster) -> bool) -> Result {
        let deadline = self.now() + TIMEOUT;
        while !condition(self) {
            if self.now() > deadline {
                return Err(format!("timed out waiting until {what}").into());
            }
            (0..10).try_for_each(|_| self.tick())?;
        }
        Ok(())
    }

    /// Sleeps briefly, records the reports that have arrived, and sends the probes that are due.
    fn tick(&mut self) -> Result {
        thread::sleep(TICK);
        let now = self.now();
        for (index, member) in self.members.iter_mut().enumerate() {
            while let Some(line) = self.fleet[index].stdout().try_next_line() {
                match decode(&line)? {
                    Report::Joined { version } => member.version = Some(version),
                    Report::Completed { number, outcome, latency } => {
                        self.calls[number].outcome = Some(outcome);
                        self.calls[number].latency = latency;
                    }
                    Report::Probed(probe) => member.probes.push((now, probe)),
                    Report::Role(role) => member.roles.push(role),
                }
            }
        }
        if now >= self.next_probe {
            self.next_probe = now + SECOND;
            self.fleet.check_running()?;
            (0..self.members.len()).for_each(|index| self.send(index, Order::Probe));
        }
        Ok(())
    }
}
