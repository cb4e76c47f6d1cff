//! Three simulated `Kv` nodes whose wall clocks are a day apart.

use devts::Result;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts_fixtures::{Operate, SECOND, try_with_world, with_history};
use devts_nodes::{Kv, KvHandle};
use std::time::Duration;

/// The node whose wall clock is a day ahead.
pub(crate) const AHEAD: usize = 0;
/// The node whose wall clock is right.
pub(crate) const EXACT: usize = 1;
/// The node whose wall clock is a day behind.
pub(crate) const BEHIND: usize = 2;
pub(crate) const HISTORY: usize = 1 << 20;

/// Three simulated nodes with data directories and skewed clocks.
pub(crate) struct Three {
    pub(crate) world: World,
    pub(crate) cluster: SimCluster<Kv>,
}

impl Three {
    pub(crate) fn run<F: Future<Output = Result>>(test: impl FnOnce(Three) -> F) {
        Three::run_with(false, test);
    }

    /// Like [`run`](Three::run), but a node that is cut off keeps serving sessions, as each half of an even
    /// number of nodes does.
    pub(crate) fn run_always_serving<F: Future<Output = Result>>(test: impl FnOnce(Three) -> F) {
        Three::run_with(true, test);
    }

    fn run_with<F: Future<Output = Result>>(may_start_alone: bool, test: impl FnOnce(Three) -> F) {
        try_with_world(1, async |world| {
            let cluster = SimCluster::new(world, 3, move |place| {
                let node = devts::join(place.seeds(), Kv::default()).config(with_history(HISTORY));
                node.expect(3).start_alone(may_start_alone).data("kv")
            });
            for (node, by_ms) in [(0, 86_400_000), (2, -86_400_000)] {
                cluster.apply(&Fault::WallJump { node: MachineId(node), by_ms })?;
            }
            cluster.start_together(0..3, 5 * SECOND).await;
            test(Three { world: world.clone(), cluster }).await
        });
    }

    /// Returns a handle with which a test can look at the keys of the sessions too.
    pub(crate) fn kv(&self, node: usize) -> KvHandle {
        KvHandle::from(self.cluster.node(node).expect("the node is running")).with_reserved_keys()
    }

    pub(crate) fn isolate(&self, node: usize) -> Result {
        Ok(self.cluster.apply(&Fault::isolate(MachineId(node as _), 3))?)
    }

    pub(crate) async fn heal(&self) -> Result {
        self.cluster.apply(&Fault::Heal)?;
        self.world.sleep(20 * SECOND).await;
        Ok(())
    }

    /// Cuts the power of all nodes, and starts them again after `downtime`.
    pub(crate) async fn restart_all(&self, downtime: Duration) -> Result {
        (0..3).try_for_each(|node| self.cluster.apply(&Fault::power_off(MachineId(node))))?;
        self.world.sleep(downtime).await;
        self.cluster.start_together(0..3, 10 * SECOND).await;
        Ok(())
    }

    pub(crate) async fn assert_everywhere(&self, key: &str, value: Option<&str>) -> Result {
        for node in 0..3 {
            assert_eq!(self.kv(node).get(key).await?.as_deref(), value.map(str::as_bytes), "node {node}");
        }
        Ok(())
    }
}
