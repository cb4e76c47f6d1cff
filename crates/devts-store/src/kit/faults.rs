//! Injects each kind of fault once, in a random order. A fault usually starts before the cluster has
//! recovered from the previous one.

use super::clients::Clients;
use super::disk::Outage;
use super::machine::{Host, NODES, Run, Testbed};
use super::replica::{Call, Replica};
use crate::status::{Status, status};
use devts::sim::host::Rng;
use devts::sim::{Fault, MachineId};
use devts::{Error, Result};
use std::time::Duration;

/// How long a trap waits for its call.
const TRAP_TIMEOUT: Duration = Duration::from_secs(4);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Kind {
    PowerLoss(Call),
    FullDisk(Call),
    Blackout,
    Kill,
    Partition,
    DeletedFiles,
    Replacement,
}

const KINDS: &[Kind] = &[
    Kind::PowerLoss(Call::Open),
    Kind::PowerLoss(Call::Apply),
    Kind::PowerLoss(Call::Sync),
    Kind::PowerLoss(Call::Install),
    Kind::FullDisk(Call::Apply),
    Kind::FullDisk(Call::Install),
    Kind::Blackout,
    Kind::Kill,
    Kind::Partition,
    Kind::DeletedFiles,
    Kind::Replacement,
];

pub(super) struct Injector<'a> {
    pub(super) run: &'a Run,
    pub(super) testbed: &'a Testbed,
    pub(super) clients: &'a Clients,
}

impl Injector<'_> {
    pub(super) async fn inject_all(&self) -> Result {
        self.await_recovery().await?;
        let mut kinds = KINDS.to_vec();
        while !kinds.is_empty() {
            self.pause(1000).await;
            let kind = kinds.swap_remove(self.run.below(kinds.len() as u64) as usize);
            self.inject(kind, self.run.below(NODES as u64) as usize).await?;
        }
        self.await_recovery().await
    }

    async fn inject(&self, kind: Kind, node: usize) -> Result {
        match kind {
            Kind::PowerLoss(call) => {
                self.trap(node, call, Outage::Power).await;
                self.power_off(node);
                self.pause(1000).await;
            }
            Kind::FullDisk(call) => self.fill_disk(node, call).await?,
            Kind::Blackout => {
                (0..NODES).for_each(|node| self.power_off(node));
                self.testbed.coverage.count("power loss of all nodes");
            }
            Kind::Kill => {
                self.note(node, "kill");
                self.kill(node);
            }
            Kind::Partition => {
                self.note(node, "partition");
                for other in (0..NODES).filter(|other| *other != node) {
                    self.run.apply(&Fault::partition(self.machine(node), self.machine(other)))?;
                }
                self.pause(5000).await;
            }
            Kind::DeletedFiles => {
                self.delete_files(node, "deleted files").await?;
                // The first `open` creates the files, so it can fail in other ways than the later ones.
                self.trap(node, Call::Open, Outage::Power).await;
                self.power_off(node);
            }
            Kind::Replacement => {
                self.delete_files(node, "replaced instance").await?;
                self.run.cluster().replace(node)?;
            }
        }
        self.run.cluster().heal();
        Ok(())
    }

    /// Provokes a call, and waits until an outage has started in it.
    async fn trap(&self, node: usize, call: Call, outage: Outage) {
        match call {
            Call::Open => self.power_off(node),
            Call::Install => {
                // The other nodes notice a kill at once, and stop retaining their Raft logs for this node.
                self.note(node, "long absence");
                self.kill(node);
                self.run.sleep(Duration::from_secs(5)).await;
            }
            Call::Apply | Call::Sync => {}
        }
        self.run.cluster().heal();
        let host = &self.testbed.hosts[node];
        host.with(|host| host.replica.trap = Some((call, outage)));
        let deadline = self.run.now() + TRAP_TIMEOUT;
        while host.with(|host| host.replica.trap.is_some()) && self.run.now() < deadline {
            self.pause(10).await;
        }
        if host.with(|host| host.replica.trap.take()).is_none() {
            self.run.note(format_args!("n{}: the disk fails during {}", node + 1, call.name()));
        }
    }

    async fn fill_disk(&self, node: usize, call: Call) -> Result {
        self.trap(node, call, Outage::Full).await;
        let host = &self.testbed.hosts[node];
        // The Raft log may be on the same volume, or on another.
        if self.run.below(2) == 0 {
            self.note(node, "full disk under the Raft log");
            host.with(|host| host.may_stop = true);
            self.run.apply(&Fault::DiskFull { node: self.machine(node), full: true })?;
        }
        self.pause(3000).await;
        host.with(|host| host.replica.free_space());
        Ok(())
    }

    /// Kills a node and deletes the files of its machine, once the cluster can afford to lose them.
    async fn delete_files(&self, node: usize, fault: &str) -> Result {
        self.await_recovery().await?;
        self.note(node, fault);
        self.kill(node);
        let open = (self.testbed.subject.new_instance)()?;
        let replica = Replica::new(open, Rng::new(self.run.random()), self.testbed.coverage.clone());
        self.testbed.hosts[node].with(|host| host.replica = replica);
        Ok(())
    }

    fn kill(&self, node: usize) {
        self.testbed.hosts[node].with(Host::end_process);
        self.run.kill(node);
    }

    fn power_off(&self, node: usize) {
        self.note(node, "power loss");
        self.testbed.hosts[node].with(|host| {
            host.end_process();
            host.replica.power_off();
        });
        self.run.power_off(node);
    }

    /// Waits until every node votes, and has served a command and a read.
    async fn await_recovery(&self) -> Result {
        let deadline = self.run.now() + RECOVERY_TIMEOUT;
        for node in 0..NODES {
            while !(self.votes(node).await
                && self.clients.read(node).await
                && self.clients.write(node).await?)
            {
                if self.run.now() > deadline {
                    return Err(Error::msg(format!(
                        "n{} has not recovered in {RECOVERY_TIMEOUT:?}",
                        node + 1
                    )));
                }
                self.pause(500).await;
            }
            self.testbed.hosts[node].with(|host| host.may_stop = false);
        }
        Ok(())
    }

    async fn votes(&self, node: usize) -> bool {
        let Some(handle) = self.run.node(node) else { return false };
        let votes = |status: Status| status.votes && status.voters == NODES as u64;
        status(&handle).await.into_iter().any(|(id, status)| id == handle.id() && status.is_ok_and(votes))
    }

    fn machine(&self, node: usize) -> MachineId {
        self.run.cluster().machine(node).expect("the cluster has `NODES` nodes").id()
    }

    fn note(&self, node: usize, fault: &str) {
        self.run.note(format_args!("n{}: {fault}", node + 1));
        self.testbed.coverage.count(fault);
    }

    async fn pause(&self, max_millis: u64) {
        self.run.sleep(Duration::from_millis(1 + self.run.below(max_millis))).await;
    }
}
