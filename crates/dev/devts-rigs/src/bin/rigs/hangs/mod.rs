//! `hangs [OLD_BINARY]`: one of three instances hangs in a handler and in its state machine, and recovers.
//!
//! The others must keep serving and committing. The instance must leave the load balancer, and return by
//! itself with all commands. It must also step aside, so that the others confirm their events without it,
//! and have those events when it serves again. That takes a minute and a half.
//!
//! With an old binary, two clusters run: one in which that instance is old, and one in which the others are.
//! `.ci/upgrade` builds the binary from this same source, which may therefore use only the API of the
//! release.
//!
//! ```sh
//! cargo run -p devts-rigs -- hangs
//! ```

mod instance;

use crate::parent::{require, with_fleet};
use crate::{Rig, child};
use devts::Result;
use devts_examples::say;
use devts_harness::Fleet;
use std::path::Path;
use std::process::Termination;
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "hangs", arguments: "[OLD_BINARY]", main: || main().report() };

const INSTANCES: usize = 3;
/// The instance that is going to hang, and the others.
const SICK: usize = 0;
const HEALTHY: [usize; 2] = [1, 2];
const INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of each step. The longest one takes 75 s.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);

fn main() -> Result {
    let current = std::env::current_exe()?;
    match std::env::args().nth(2).as_deref() {
        Some(child::FLAG) => instance::main(),
        None => run("current", &current, &current),
        Some(old) => std::thread::scope(|scope| {
            let with_old_peers = scope.spawn(|| run("old-peers", &current, old.as_ref()));
            run("new-peers", old.as_ref(), &current)?;
            with_old_peers.join().expect("the check does not panic")
        }),
    }
}

fn run(name: &'static str, of_sick: &Path, of_others: &Path) -> Result {
    with_fleet(name, INSTANCES, |mut fleet| {
        for index in 0..INSTANCES {
            fleet.start(index, if index == SICK { of_sick } else { of_others }, &[RIG.name, child::FLAG])?;
        }
        Cluster { name, fleet, visits: 0, commands: 0 }.check()
    })
}

struct Cluster {
    name: &'static str,
    fleet: Fleet,
    visits: u64,
    commands: u64,
}

impl Cluster {
    fn check(mut self) -> Result {
        self.wait_until("all are ready", |cluster| {
            Ok((0..INSTANCES).all(|index| cluster.call(index, "ready").is_ok()))
        })?;
        self.call(SICK, "hang")?;
        self.work_until("the replica is out", |cluster, _| {
            cluster.call(SICK, "serves").is_err_and(|why| why.to_string().contains("make progress"))
        })?;
        self.work_until("an event is confirmed without it", |_, is_confirmed| is_confirmed)?;
        self.call(SICK, "heal")?;
        self.work_until("it serves again", |cluster, is_confirmed| {
            is_confirmed && cluster.call(SICK, "serves").is_ok()
        })?;
        let found = [self.call(SICK, "visits")?, self.call(SICK, "count")?];
        self.fleet.check_reports(&[])?;
        let expected = [self.visits, self.commands + 1];
        require(found == expected, format!("it has {found:?} events and commands instead of {expected:?}"))
    }

    fn call(&mut self, index: usize, command: &str) -> Result<u64> {
        Ok(self.fleet.call(index, command)?.parse()?)
    }

    /// Uses the healthy instances. `is_done` also learns whether their latest event was confirmed.
    fn work_until(&mut self, what: &str, is_done: impl Fn(&mut Cluster, bool) -> bool) -> Result {
        self.wait_until(what, |cluster| {
            for index in HEALTHY {
                cluster.call(index, "serves")?;
                cluster.commands = cluster.call(index, "count")?;
            }
            cluster.visits += 1;
            let is_confirmed = cluster.call(HEALTHY[0], "visit").is_ok();
            Ok(is_done(cluster, is_confirmed))
        })
    }

    fn wait_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Cluster) -> Result<bool>) -> Result {
        let start = Instant::now();
        while !is_done(self)? {
            require(
                start.elapsed() <= STEP_TIMEOUT,
                format!("{}: timed out waiting until {what}", self.name),
            )?;
            std::thread::sleep(INTERVAL);
        }
        say(format_args!("{}: {what} after {:.0?}", self.name, start.elapsed()));
        Ok(())
    }
}
