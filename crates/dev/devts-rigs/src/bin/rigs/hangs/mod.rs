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

use crate::{Rig, TIMEOUT};
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::{Child, Directory, free_ports};
use std::path::Path;
use std::process::{Command, Termination};
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "hangs", arguments: "[OLD_BINARY]", main: || main().report() };

const INSTANCES: usize = 3;
const INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of each step. The longest one takes 75 s.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);

fn main() -> Result {
    let current = std::env::current_exe()?;
    match std::env::args().nth(2).as_deref() {
        Some(instance::FLAG) => instance::main(),
        None => Cluster::start("current", &current, &current)?.check(),
        Some(old) => std::thread::scope(|scope| {
            let with_old_peers = scope.spawn(|| Cluster::start("old-peers", &current, old.as_ref())?.check());
            Cluster::start("new-peers", old.as_ref(), &current)?.check()?;
            with_old_peers.join().expect("the check does not panic")
        }),
    }
}

/// Its processes are killed on drop.
struct Cluster {
    name: &'static str,
    /// The first one is going to hang.
    instances: Vec<Child>,
    visits: u64,
    commands: u64,
    _directory: Directory,
}

impl Cluster {
    fn start(name: &'static str, of_sick: &Path, of_others: &Path) -> Result<Cluster> {
        let directory = Directory::new(name);
        let ports = (free_ports(INSTANCES)?..).take(INSTANCES);
        let addresses = Vec::from_iter(ports.map(|port| format!("127.0.0.1:{port}")));
        let start = |index: usize| {
            let mut command = Command::new(if index == 0 { of_sick } else { of_others });
            command
                .args([RIG.name, instance::FLAG])
                .env("DEVTS_SEEDS", addresses.join(","))
                .env("DEVTS_EXPECT", INSTANCES.to_string())
                .env("DEVTS_BIND", &addresses[index])
                .env("DEVTS_DATA", directory.path().join(index.to_string()));
            Ok(Child::start(format!("{name}: instance {index}"), &mut command)?.with_timeout(TIMEOUT))
        };
        let instances = (0..INSTANCES).map(start).collect::<Result<_>>()?;
        Ok(Cluster { name, instances, visits: 0, commands: 0, _directory: directory })
    }

    fn check(mut self) -> Result {
        self.wait_until("all are ready", |cluster| {
            Ok(cluster.instances.iter().all(|instance| ask(instance, "ready").is_ok()))
        })?;
        ask(&self.instances[0], "hang")?;
        self.work_until("the replica is out", |cluster, _| {
            ask(&cluster.instances[0], "serves").is_err_and(|why| why.to_string().contains("make progress"))
        })?;
        self.work_until("an event is confirmed without it", |_, is_confirmed| is_confirmed)?;
        ask(&self.instances[0], "heal")?;
        self.work_until("it serves again", |cluster, is_confirmed| {
            is_confirmed && ask(&cluster.instances[0], "serves").is_ok()
        })?;
        let found = [ask(&self.instances[0], "visits")?, ask(&self.instances[0], "count")?];
        let expected = [self.visits, self.commands + 1];
        if found != expected {
            return Err(Error::msg(format!("it has {found:?} events and commands instead of {expected:?}")));
        }
        Ok(())
    }

    /// Uses the healthy instances. `is_done` also learns whether their latest event was confirmed.
    fn work_until(&mut self, what: &str, is_done: impl Fn(&Cluster, bool) -> bool) -> Result {
        self.wait_until(what, |cluster| {
            for instance in &cluster.instances[1..] {
                ask(instance, "serves")?;
                cluster.commands = ask(instance, "count")?;
            }
            cluster.visits += 1;
            let is_confirmed = ask(&cluster.instances[1], "visit").is_ok();
            Ok(is_done(cluster, is_confirmed))
        })
    }

    fn wait_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Cluster) -> Result<bool>) -> Result {
        let start = Instant::now();
        while !is_done(self)? {
            if start.elapsed() > STEP_TIMEOUT {
                return Err(Error::msg(format!("{}: timed out waiting until {what}", self.name)));
            }
            std::thread::sleep(INTERVAL);
        }
        say(format_args!("{}: {what} after {:.0?}", self.name, start.elapsed()));
        Ok(())
    }
}

fn ask(instance: &Child, command: &str) -> Result<u64> {
    let response = instance.query(command)?;
    let number =
        response.strip_prefix("ok ").ok_or_else(|| instance.error(format!("{command}: {response}")))?;
    Ok(number.parse()?)
}
