//! Simulated instances of a service on `Services`, for tests of how instances start and when they are ready.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Builder, Node, Process, Result};
use devts_fixtures::SECOND;
use devts_nodes::Services;
use std::time::Duration;

/// How often a test samples the readiness of the instances.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// The last node of each instance. It gives a test access to the services.
pub(crate) struct Web(pub(crate) Services);

#[devts::node("web")]
impl Node for Web {}

pub(crate) struct Instances {
    pub(crate) world: World,
    pub(crate) cluster: SimCluster<Web>,
}

impl Instances {
    /// Runs `test` with `count` instances of plain `Services::start`, once all of them are ready.
    pub(crate) fn run(seed: u64, count: usize, test: impl AsyncFnOnce(&Instances) -> Result) {
        let world = World::new(seed);
        let cluster =
            SimCluster::of_processes(&world, count, async |process: Process, _| plain(process).await);
        Instances { world, cluster }.check(async |instances| {
            (0..count).try_for_each(|instance| instances.cluster.start(instance))?;
            instances.until_all_are_ready(20 * SECOND).await;
            test(instances).await
        });
    }

    pub(crate) fn check(&self, test: impl AsyncFnOnce(&Instances) -> Result) {
        self.world.block_on(test(self)).unwrap().unwrap_or_else(|error| panic!("{error:?}"));
    }

    pub(crate) async fn services(&self, instance: usize) -> Result<Services> {
        let node = self.cluster.node(instance).expect("the instance is running");
        Ok(node.with(|web, _| web.0.clone()).await?)
    }

    /// Returns why an instance is not ready, or `None` if it is.
    pub(crate) fn not_ready(&self, instance: usize) -> Option<String> {
        match self.cluster.process(instance) {
            Some(process) => process.ready().err().map(|reason| reason.to_string()),
            None => Some("it has not started".into()),
        }
    }

    pub(crate) async fn until_all_are_ready(&self, timeout: Duration) {
        let deadline = self.world.now() + timeout;
        loop {
            let reasons: Vec<_> = (0..self.cluster.len()).map(|instance| self.not_ready(instance)).collect();
            if reasons.iter().all(Option::is_none) {
                return;
            }
            assert!(self.world.now() < deadline, "not ready within {timeout:?}: {reasons:?}");
            self.world.sleep(10 * PROBE_INTERVAL).await;
        }
    }

    pub(crate) fn kill(&self, instances: impl IntoIterator<Item = usize>) -> Result {
        Ok(instances
            .into_iter()
            .try_for_each(|instance| self.cluster.apply(&Fault::kill(MachineId(instance))))?)
    }
}

pub(crate) async fn plain(process: Process) -> Result<Builder<Web>> {
    let services = Services::start(&process).await?;
    Ok(process.join(Web(services)))
}
