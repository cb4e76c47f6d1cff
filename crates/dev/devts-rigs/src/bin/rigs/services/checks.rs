//! What must work between every pair of instances after each step.
//!
//! A busy machine can stall an instance until the others declare it failed, and the guarantees are weaker
//! then. So a check that fails is repeated, with new sessions and keys, until it passes as a whole.

use super::program::{INSTANCES, PERMITS};
use crate::parent::{RETRY_DELAY, TIMEOUT, devts_command, require};
use devts::{Error, Result};
use devts_harness::{Child, Fleet};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

/// Enough keys that every instance almost certainly owns one.
const LIMITED_KEYS: usize = 24;
/// The prefix of the keys that the new version writes to its named map.
pub(crate) const NAMED_PREFIX: &str = "cart/";

pub(crate) struct Checks {
    pub(crate) fleet: Fleet,
    /// The `devts` command of the old version, if it was given.
    old_devts: Option<PathBuf>,
    /// The value that each session of the earlier steps must still have. It is empty after a logout.
    sessions: BTreeMap<String, String>,
    /// The number of keys that the rate limiter has been checked with.
    limited_keys: usize,
}

impl Checks {
    pub(crate) fn new(fleet: Fleet, old_devts: Option<PathBuf>) -> Checks {
        Checks { fleet, old_devts, sessions: BTreeMap::new(), limited_keys: 0 }
    }

    pub(crate) fn run_all(&mut self) -> Result {
        self.until_ok("readiness", |checks| checks.expect_everywhere("ready", &INSTANCES.to_string()))?;
        self.until_ok("earlier sessions", Checks::earlier_sessions_are_unchanged)?;
        self.until_ok("sessions", Checks::sessions_are_shared)?;
        self.until_ok("rate limits", Checks::limits_are_shared)?;
        self.updates_arrive("presence", "present")?;
        self.until_ok("presence", Checks::only_running_instances_are_present)?;
        self.updates_arrive("topics", "heard")?;
        self.accepted_jobs_run()?;
        self.digests_arrive()?;
        self.until_ok("the named map", |checks| {
            checks.expect_everywhere(&format!("count {NAMED_PREFIX}"), "0")
        })?;
        self.until_ok("`devts watch`", Checks::watch_sees_every_instance)
    }

    /// Repeats a check until it passes. It fails at once if an instance reports a violation, or exits.
    fn until_ok<T>(&mut self, subject: &str, check: impl Fn(&mut Checks) -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let result = check(self);
            self.fleet.check_reports(&["accepted", "ran"])?;
            self.fleet.check_running()?;
            match result {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    return Err(Error::msg(format!("the check of {subject} keeps failing: {error}")));
                }
                Err(_) => std::thread::sleep(RETRY_DELAY),
            }
        }
    }

    fn name(&self, index: usize) -> String {
        self.fleet[index].name().to_owned()
    }

    fn expect(&mut self, index: usize, command: &str, expected: &str) -> Result {
        let response = self.fleet.call(index, command)?;
        let name = self.name(index);
        require(response == expected, format!("`{command}` on {name} returns {response:?}, not {expected:?}"))
    }

    fn expect_everywhere(&mut self, command: &str, expected: &str) -> Result {
        (0..INSTANCES).try_for_each(|index| self.expect(index, command, expected))
    }

    fn earlier_sessions_are_unchanged(&mut self) -> Result {
        let sessions = self.sessions.clone();
        sessions.iter().try_for_each(|(id, value)| self.expect_everywhere(&format!("load {id}"), value))
    }

    /// Each instance logs in, changes and logs out a session, and all others see that without a delay.
    fn sessions_are_shared(&mut self) -> Result {
        for first in 0..INSTANCES {
            let id = self.fleet.call(first, "login new")?;
            let load = format!("load {id}");
            self.expect_everywhere(&load, "new")?;
            self.expect((first + 1) % INSTANCES, &format!("change {id} changed"), &id)?;
            self.expect_everywhere(&load, "changed")?;
            self.fleet.call((first + 2) % INSTANCES, &format!("logout {id}"))?;
            self.expect_everywhere(&load, "")?;
            self.sessions.insert(id, String::new());
            self.sessions.insert(self.fleet.call(first, "login kept")?, "kept".into());
        }
        Ok(())
    }

    /// A key that is checked once on each instance runs out of permits.
    fn limits_are_shared(&mut self) -> Result {
        for _ in 0..LIMITED_KEYS {
            self.limited_keys += 1;
            let command = format!("check key-{}", self.limited_keys);
            for used in 0..INSTANCES {
                let is_allowed = used < PERMITS as usize;
                self.expect((self.limited_keys + used) % INSTANCES, &command, &is_allowed.to_string())?;
            }
        }
        Ok(())
    }

    /// Returns the number that an instance has last received from each process.
    fn numbers(&mut self, index: usize, command: &str) -> Result<BTreeMap<String, u64>> {
        let response = self.fleet.call(index, command)?;
        let pairs = response.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, number)| Ok((name.to_owned(), number.parse()?))).collect()
    }

    /// Waits until every instance has a number from every instance that was sent after this call.
    fn updates_arrive(&mut self, subject: &str, command: &str) -> Result {
        for sender in 0..INSTANCES {
            let name = self.name(sender);
            let before =
                self.until_ok(subject, |checks| checks.numbers(sender, command))?.get(&name).copied();
            for receiver in 0..INSTANCES {
                self.until_ok(subject, |checks| {
                    let last = checks.numbers(receiver, command)?.get(&name).copied();
                    let receiver = checks.name(receiver);
                    require(last > before, format!("{receiver} has got nothing from {name} since {last:?}"))
                })?;
            }
        }
        Ok(())
    }

    /// Waits until every instance has seen the digest of each other replica of the map change.
    fn digests_arrive(&mut self) -> Result {
        for index in 0..INSTANCES {
            let first = self.until_ok("digests", |checks| checks.digests_of_peers(index))?;
            self.until_ok("digests", |checks| {
                let are_new =
                    checks.digests_of_peers(index)?.iter().all(|(node, now)| first.get(node) != Some(now));
                require(are_new, format!("{} still has one of {first:?}", checks.name(index)))
            })?;
        }
        Ok(())
    }

    fn digests_of_peers(&mut self, index: usize) -> Result<BTreeMap<String, u64>> {
        let digests = self.numbers(index, "digests")?;
        require(digests.len() == INSTANCES - 1, format!("{} has {digests:?}", self.name(index)))?;
        Ok(digests)
    }

    fn only_running_instances_are_present(&mut self) -> Result {
        let running: Vec<String> = (0..INSTANCES).map(|index| self.name(index)).collect();
        for (index, name) in running.iter().enumerate() {
            let listed: Vec<String> = self.numbers(index, "present")?.into_keys().collect();
            require(listed == running, format!("{name} lists {listed:?}"))?;
        }
        Ok(())
    }

    /// Waits until every instance has pushed a new job for every worker, and then until all jobs that were
    /// accepted by then have run.
    fn accepted_jobs_run(&mut self) -> Result {
        self.until_ok("jobs", Checks::read_output)?;
        let earlier = self.fleet.reports("accepted").clone();
        let accepted = self.until_ok("jobs", |checks| {
            checks.read_output()?;
            let accepted = checks.fleet.reports("accepted");
            for name in (0..INSTANCES).map(|index| checks.name(index)) {
                for prefix in (0..INSTANCES).map(|worker| format!("{name}/jobs-{worker}/")) {
                    let has_pushed = accepted.difference(&earlier).any(|job| job.starts_with(&prefix));
                    require(has_pushed, format!("no new job {prefix}.. was accepted"))?;
                }
            }
            Ok(accepted.clone())
        })?;
        self.until_ok("jobs", |checks| {
            checks.read_output()?;
            match accepted.difference(checks.fleet.reports("ran")).next() {
                Some(job) => Err(Error::msg(format!("the accepted job {job} has not run"))),
                None => Ok(()),
            }
        })
    }

    /// Collects what the instances have printed about their jobs, which any command does.
    fn read_output(&mut self) -> Result {
        (0..INSTANCES).try_for_each(|index| Ok(self.fleet.call(index, "heard").map(drop)?))
    }

    fn watch_sees_every_instance(&mut self) -> Result {
        let Some(devts) = &self.old_devts else { return Ok(()) };
        let seeds = self.fleet.variables(0)["DEVTS_SEEDS"].to_string_lossy();
        let mut command = devts_command(&self.fleet, devts, "watch", &seeds)?;
        let watch = Child::start("`devts watch`", command.args(["--events", "kv.write"]))?;
        let deadline = Instant::now() + TIMEOUT;
        for index in 0..INSTANCES {
            // The command prints these events in hex.
            let key = format!("tick/{}", self.name(index));
            let hex: String = key.bytes().map(|byte| format!("{byte:02x}")).collect();
            let exited = || Error::msg(format!("it has exited without showing a write of {key}"));
            while !watch.stdout().next_line_before(deadline)?.ok_or_else(exited)?.contains(&hex) {}
        }
        Ok(())
    }
}
