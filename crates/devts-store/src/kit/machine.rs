//! The state that the nodes, the clients and the faults of a run share, and the machine that its stores run.

use super::engine::Subject;
use super::reference::{Command, Reference};
use super::replica::{Replica, crashed};
use super::report::{Coverage, Violation};
use crate::api::node::Store;
use crate::disk_machine::DiskMachine;
use crate::disk_machine::on_disk::OnDisk;
use crate::disk_machine::snapshot::Snapshot;
use crate::machine::At;
use devts::sim::host::Rng;
use devts::sim::{self, Shared};
use devts::{Error, Event, Result};
use serde::{Deserialize, Serialize};
use std::iter::zip;
use std::sync::{Arc, OnceLock};

pub(super) const NODES: usize = 3;

pub(super) type Node = Store<OnDisk<Checked>>;
pub(super) type Run = sim::Run<Node>;

pub(super) struct Host {
    pub(super) replica: Replica,
    /// Increases when a process exits, because clients and blocking work can outlive it.
    pub(super) process: u64,
    /// Whether a fault has given the node a reason to stop.
    pub(super) may_stop: bool,
}

impl Host {
    pub(super) fn end_process(&mut self) {
        self.replica.kill();
        self.process += 1;
    }
}

pub(super) struct Testbed {
    pub(super) subject: Arc<Subject>,
    pub(super) reference: Shared<Reference>,
    pub(super) hosts: Vec<Shared<Host>>,
    pub(super) violation: OnceLock<Violation>,
    pub(super) coverage: Coverage,
}

impl Testbed {
    pub(super) fn new(subject: Arc<Subject>, mut rng: Rng, coverage: Coverage) -> Result<Testbed> {
        let new_host = |_| {
            let replica = Replica::new((subject.new_instance)()?, rng.fork(), coverage.clone());
            Ok(Shared::new(Host { replica, process: 0, may_stop: false }))
        };
        let hosts = (0..NODES).map(new_host).collect::<Result<_>>()?;
        let reference = Shared::new(Reference::open(subject.clone())?);
        Ok(Testbed { subject, reference, hosts, violation: OnceLock::new(), coverage })
    }

    /// Fails the run. Only the first violation is reported, because the later ones may follow from it.
    pub(super) fn fail(&self, node: usize, activity: &str, error: &Error) {
        let Violation { rule, found } = Violation::of(error);
        self.violation
            .get_or_init(|| Violation { rule, found: format!("n{}, {activity}: {found}", node + 1) });
    }
}

/// Each command announces the version that it has produced.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("test-kit.produced")]
pub(super) struct Produced(pub(super) usize);

/// The access of one process to the replica on its host.
pub(super) struct Checked {
    testbed: Arc<Testbed>,
    node: usize,
    process: u64,
}

impl Checked {
    pub(super) fn new(testbed: &Arc<Testbed>, node: usize) -> Checked {
        Checked { testbed: testbed.clone(), node, process: testbed.hosts[node].with(|host| host.process) }
    }

    /// Uses the replica, and fails the run on an error that no fault explains.
    pub(super) fn with<T>(
        &self,
        activity: &str,
        work: impl FnOnce(&mut Replica, &mut Reference) -> Result<T>,
    ) -> Result<T> {
        self.testbed.hosts[self.node].with(|host| {
            if host.process != self.process || host.replica.has_lost_power() {
                return Err(crashed());
            }
            self.testbed.reference.with(|reference| work(&mut host.replica, reference)).inspect_err(|error| {
                match host.replica.excuses(error) {
                    true => host.may_stop = true,
                    false => self.testbed.fail(self.node, activity, error),
                }
            })
        })
    }
}

impl DiskMachine for Checked {
    const NAME: &'static str = "test-kit";
    /// A node that is absent for a few seconds needs a snapshot.
    const LOG_BYTES: u64 = 512;
    type Command = Command;
    /// The version that the command has produced.
    type Reply = usize;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        self.with("when it opens its files", |replica, reference| replica.applied(reference))
    }

    fn apply(&mut self, batch: Vec<(Command, At)>, position: &[u8]) -> Result<Vec<usize>> {
        let contexts = Vec::from_iter(batch.iter().map(|(_, at)| at.clone()));
        let versions =
            self.with("in `apply`", |replica, reference| replica.apply(reference, batch, position))?;
        zip(contexts, &versions).for_each(|(at, version)| at.announce("", || Produced(*version)));
        Ok(versions)
    }

    fn sync(&mut self) -> Result {
        self.with("in `sync`", |replica, _| replica.sync())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let (version, mut records) = self.with("in `snapshot`", |replica, _| replica.snapshot())?;
        records.push(version.to_be_bytes().into());
        Ok(Snapshot::new(records.into_iter().map(Ok)))
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        self.with("in `snapshot_to_compare`", |replica, _| replica.snapshot_to_compare())
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        let mut records: Vec<_> = snapshot.collect::<Result<_>>()?;
        let version = usize::from_be_bytes(records.pop().unwrap_or_default().as_slice().try_into()?);
        self.with("in `install`", |replica, reference| {
            replica.install(reference, version, &records, position)
        })
    }
}
