//! The `devts` command of an operator: a guest on a host of its own, which is killed on drop.

use super::instance::{Instance, Settings};
use devts::sim::{Fault, Machine, MachineId, World};
use devts::{NodeHandle, Result};
use devts_fixtures::SECOND;
use devts_fixtures::nodes::Operator;
use devts_nodes::__private::creation::{Init, Initialized};
use devts_nodes::backup::Backups;

pub(super) struct Guest {
    host: Host,
    pub(super) node: NodeHandle<Operator>,
}

/// Also kills a guest whose join fails or is dropped.
struct Host(World, Machine);

impl Drop for Host {
    fn drop(&mut self) {
        self.0.apply(&Fault::kill(self.1.id())).unwrap();
    }
}

impl Guest {
    /// Joins through the address of one instance.
    pub(super) async fn join(world: &World, instance: &Instance) -> Result<Guest> {
        let host = Host(world.clone(), world.machine(&format!("operator{}", world.random())));
        let settings = Settings { seeds: format!("{}:4000", instance.name()), ..instance.settings.get() };
        let node = settings.process(&host.1).join_as_guest(Operator).timeout(5 * SECOND).await?;
        Ok(Guest { host, node })
    }

    /// Runs `devts init`, with `--kind` for each of the `kinds`.
    pub(super) async fn init(&self, kinds: &[&str]) -> Result<Initialized> {
        let kinds = kinds.iter().map(|kind| kind.to_string()).collect();
        Init { kinds, import_from: None, timeout: 10 * SECOND }.run(&self.node).await
    }

    pub(super) fn machine_id(&self) -> MachineId {
        self.host.1.id()
    }

    pub(super) fn backups(&self) -> Backups {
        Backups::new(&self.node)
    }

    /// Leaves the cluster, as a command does that is not interrupted.
    pub(super) async fn exit(self) {
        _ = self.node.stop().await;
        drop(self.host);
    }
}
