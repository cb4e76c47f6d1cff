//! `cluster-record OLD_BINARY NEW_DEVTS [UPGRADE..]`: a cluster of 0.1.6 gets its record in a rolling
//! upgrade, without `devts init`.
//!
//! Each [program](Program) runs as three instances with a key, and is upgraded under writes in each of the
//! [`UPGRADES`], or in those that are named. The exit code is 0 if in all of these clusters:
//!
//! * every instance has all acknowledged writes,
//! * all nodes agree on one id, and `devts init` changes nothing,
//! * no instance serves after a restart of all on empty directories,
//! * and a backup brings the writes back.
//!
//! `.ci/upgrade` builds the old binary from this same source, which may therefore use only the API of the
//! release.

mod instance;
mod partition;
mod saved_id;

use crate::parent::{
    await_empty_cluster, call_everywhere, devts_command, require, require_writes, retry, secure, with_fleet,
};
use crate::{Rig, child};
use devts::{Error, Result};
use devts_examples::say;
use devts_harness::Fleet;
use instance::Program;
use partition::Partition;
use saved_id::SavedId;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Termination;
use std::thread::{scope, sleep};
use std::time::Duration;

pub(crate) const RIG: Rig =
    Rig { name: "cluster-record", arguments: "OLD_BINARY NEW_DEVTS [UPGRADE..]", main: || main().report() };

const INSTANCES: usize = 3;
/// Longer than the 10 s for which the members must have the same id before it is final.
const PARTITION_TIME: Duration = Duration::from_secs(15);
/// For how long instances with empty directories must keep waiting.
const EMPTY_TIME: Duration = Duration::from_secs(5);

/// Starts the instances with the old binary, and takes them to the new one.
type Upgrade = fn(&mut Cluster) -> Result;

const UPGRADES: [(&str, Upgrade); 3] = [
    ("in-place", upgrade_in_place),
    ("partition", upgrade_with_partition),
    ("replacement", replace_instances),
];

fn main() -> Result {
    match &Vec::from_iter(std::env::args())[..] {
        [_, _, flag, program] if flag == child::FLAG => instance::run(program),
        [_, _, old, devts, ways @ ..] => {
            let is_known = |way: &String| UPGRADES.iter().any(|(name, _)| name == way);
            require(
                ways.iter().all(is_known),
                format!("the upgrades are {:?}", UPGRADES.map(|(name, _)| name)),
            )?;
            UPGRADES
                .into_iter()
                .filter(|(name, _)| ways.is_empty() || ways.iter().any(|way| way == name))
                .try_for_each(|(way, upgrade)| run_programs(old.as_ref(), devts.as_ref(), way, upgrade))
        }
        _ => Err(Error::msg(format!("usage: rigs {} {}", RIG.name, RIG.arguments))),
    }
}

/// A cluster spends most of its time waiting, so the programs run at once.
fn run_programs(old: &Path, devts: &Path, way: &str, upgrade: Upgrade) -> Result {
    let run = |program: Program| {
        let name = format!("{}-{way}", program.name());
        let outcome = with_fleet(&name, INSTANCES, |fleet| {
            let mut cluster = Cluster { fleet: secure(fleet)?, program, old, devts };
            upgrade(&mut cluster)?;
            cluster.check_upgraded()
        });
        match &outcome {
            Ok(summary) => say(format_args!("{name}: {summary}")),
            Err(error) => say(format_args!("{name}: FAILED: {error}")),
        }
        outcome.map(drop)
    };
    scope(|scope| {
        let threads = Program::ALL.map(|program| scope.spawn(move || run(program)));
        threads.into_iter().try_for_each(|thread| thread.join().expect("the check does not panic"))
    })
}

fn upgrade_in_place(cluster: &mut Cluster) -> Result {
    cluster.start_old()?;
    (0..INSTANCES).try_for_each(|index| cluster.upgrade(index))
}

/// The old instances pass no id on, so each side of the partition makes an id of its own.
fn upgrade_with_partition(cluster: &mut Cluster) -> Result {
    let partition = Partition::prepare(&mut cluster.fleet)?;
    cluster.start_old()?;
    cluster.upgrade(0)?;
    partition.isolate(&cluster.fleet, 0);
    for index in 1..INSTANCES {
        // A graceful stop would fail, because it leaves a store without a quorum.
        cluster.fleet.kill(index);
        cluster.start(index, &std::env::current_exe()?)?;
        (1..INSTANCES).try_for_each(|index| cluster.await_writes(index))?;
    }
    sleep(PARTITION_TIME);
    let ids = cluster.saved_ids()?;
    require(!ids.iter().any(|id| id.is_agreed()), format!("an id is final during the partition: {ids:?}"))?;
    let numbers = BTreeSet::from_iter(ids.iter().map(|id| id.number));
    require(numbers.len() > 1, "both sides have the same id, so the partition has had no effect")?;
    partition.heal();
    cluster.await_all()
}

fn replace_instances(cluster: &mut Cluster) -> Result {
    cluster.start_old()?;
    for index in 0..INSTANCES {
        cluster.fleet.stop(index)?;
        cluster.fleet.erase(index)?;
        cluster.start(index, &std::env::current_exe()?)?;
        cluster.await_all()?;
    }
    Ok(())
}

struct Cluster<'a> {
    fleet: Fleet,
    program: Program,
    old: &'a Path,
    devts: &'a Path,
}

impl Cluster<'_> {
    fn start(&mut self, index: usize, binary: &Path) -> Result {
        Ok(self.fleet.start(index, binary, &[RIG.name, child::FLAG, self.program.name()])?)
    }

    fn start_old(&mut self) -> Result {
        (0..INSTANCES).try_for_each(|index| self.start(index, self.old))?;
        self.await_all()
    }

    fn upgrade(&mut self, index: usize) -> Result {
        self.fleet.stop(index)?;
        self.start(index, &std::env::current_exe()?)?;
        self.await_all()
    }

    fn await_all(&mut self) -> Result {
        (0..INSTANCES).try_for_each(|index| self.await_writes(index))
    }

    /// Waits until an instance is ready, and has acknowledged a new write to each of its kinds.
    fn await_writes(&mut self, index: usize) -> Result {
        retry(|| Ok(self.fleet.call(index, "ready")?))?;
        let earlier = self.fleet.reports("wrote").clone();
        retry(|| {
            self.fleet.call(index, "ready")?;
            self.program.kinds().iter().try_for_each(|kind| {
                let prefix = format!("{kind}/{}/", self.fleet[index].name());
                let mut new = self.fleet.reports("wrote").difference(&earlier);
                require(
                    new.any(|id| id.starts_with(&prefix)),
                    format!("instance {index} cannot write to `{kind}`"),
                )
            })
        })
    }

    /// Runs the checks that follow each upgrade, and returns their summary.
    fn check_upgraded(&mut self) -> Result<String> {
        let writes = self.fleet.reports("wrote").clone();
        self.await_listed(&writes)?;
        let id = self.await_agreed_id()?;

        let contents = self.devts(0, &["backup", "backup"])?;
        for kind in self.program.kinds() {
            require(contents.contains(&format!("contains {kind}")), format!("no `{kind}` in: {contents}"))?;
        }
        self.check_empty_restart()?;
        self.devts(0, &["restore", "backup"])?;
        call_everywhere(&mut self.fleet, "ready")?;
        self.await_listed(&writes)?;
        self.fleet.check_reports(&["wrote"])?;
        Ok(format!("the cluster {id} and its backup have all {} acknowledged writes", writes.len()))
    }

    fn await_listed(&mut self, writes: &BTreeSet<String>) -> Result {
        (0..INSTANCES)
            .try_for_each(|index| retry(|| require_writes(index, &self.fleet.call(index, "list")?, writes)))
    }

    /// Returns the different ids in the directories of all nodes.
    fn saved_ids(&self) -> Result<BTreeSet<SavedId>> {
        let data = (0..INSTANCES).map(|index| self.fleet.data(index));
        let nodes = data.flat_map(|data| self.program.directories().iter().map(move |name| data.join(name)));
        nodes.map(|directory| SavedId::read(&directory)).collect()
    }

    /// `devts init` runs only after the agreement, so that it cannot be what has made the id.
    fn await_agreed_id(&self) -> Result<String> {
        let id = retry(|| match Vec::from_iter(self.saved_ids()?)[..] {
            [id] if id.is_agreed() => Ok(id),
            ref ids => Err(Error::msg(format!("the nodes have not agreed on one id: {ids:?}"))),
        })?;
        let number = format!("{:016x}", id.number);
        for index in 0..INSTANCES {
            let json: String = self.devts(index, &["init", "--json"])?.split_whitespace().collect();
            let fields = [&format!(r#""id":"{number}""#), r#""is_new":false"#, r#""created":[]"#];
            let is_unchanged = fields.iter().all(|field| json.contains(field));
            require(is_unchanged, format!("`devts init` on the cluster {number} prints {json}"))?;
        }
        require(self.saved_ids()? == [id].into(), "`devts init` has changed the id")?;
        Ok(number)
    }

    fn check_empty_restart(&mut self) -> Result {
        (0..INSTANCES).for_each(|index| self.fleet.kill(index));
        (0..INSTANCES).try_for_each(|index| self.fleet.erase(index))?;
        let writes = self.fleet.reports("wrote").len();
        (0..INSTANCES).try_for_each(|index| self.fleet.restart(index))?;
        await_empty_cluster(&mut self.fleet, "probe")?;
        sleep(EMPTY_TIME);
        await_empty_cluster(&mut self.fleet, "probe")?;
        require(self.fleet.reports("wrote").len() == writes, "an empty instance has acknowledged a write")
    }

    /// Runs a subcommand of `devts` against an instance, and returns its stdout followed by its stderr.
    fn devts(&self, index: usize, arguments: &[&str]) -> Result<String> {
        let address = self.fleet.address(index).to_string();
        let mut command = devts_command(&self.fleet, self.devts, arguments[0], &address)?;
        let output = devts_harness::run(command.args(&arguments[1..]))?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        require(output.status.success(), format!("`devts {}` has failed: {text}", arguments[0]))?;
        Ok(text)
    }
}
