//! What the writer shares with the tests: the simulated instances, and the description of a sample.

use super::{Extras, OwnData};
use devts::sim::{Machine, SimCluster, World};
use devts::{Node, Result};
use devts_nodes::Services;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const INSTANCES: usize = 3;
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// When all TTLs, delays and timers of a sample expire: 30 minutes after the simulator's wall clock starts.
pub(super) const DEADLINE: Duration = Duration::from_secs(1_767_227_400);
pub(super) const EVERY_MINUTE: &str = "* * * * *";
/// A sample has all its data twice, under names that start with the place where the data is on disk.
pub(super) const BATCHES: [&str; 2] = ["checkpoint", "journal"];

/// The values that the release has chosen, and returned to the writer.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Receipts {
    /// The id of each user's session.
    pub(super) sessions: BTreeMap<String, String>,
    /// The version of each key in the store's map.
    pub(super) versions: BTreeMap<String, u64>,
    /// The fencing token of each lease.
    pub(super) fences: BTreeMap<String, u64>,
    /// The last due time that each schedule has run for, in seconds.
    pub(super) runs: BTreeMap<String, u64>,
    /// The id of the job that was running in each queue.
    pub(super) running_jobs: BTreeMap<String, u64>,
    /// The cursor of the first message in each stream.
    pub(super) cursors: BTreeMap<String, String>,
}

/// The last node of each instance, which gives access to the others.
#[derive(Clone)]
pub(super) struct Web {
    pub(super) services: Services,
    pub(super) extras: Extras,
    pub(super) own_data: OwnData,
}

#[devts::node("web")]
impl Node for Web {}

pub(super) struct Instances(pub(super) SimCluster<Web>);

impl Instances {
    pub(super) fn new(world: &World) -> Instances {
        Instances(SimCluster::of_processes(world, INSTANCES, async |process, _| {
            let services = Services::start(&process).await?;
            let extras = Extras::start(&process, &services).await?;
            let own_data = OwnData::start(&process).await?;
            Ok(process.join(Web { services, extras, own_data }))
        }))
    }

    /// Starts all instances, and returns the first one when all are ready.
    pub(super) async fn start(&self) -> Result<Web> {
        (0..INSTANCES).try_for_each(|index| self.0.start(index))?;
        for index in 0..INSTANCES {
            self.until("readiness", || self.0.node(index).and(self.0.process(index))?.ready().ok()).await;
        }
        self.web(0).await
    }

    pub(super) async fn web(&self, index: usize) -> Result<Web> {
        Ok(self.0.node(index).expect("the instance is running").with(|web, _| web.clone()).await?)
    }

    pub(super) fn host(&self, index: usize) -> Machine {
        self.0.machine(index).expect("each instance has a host")
    }

    pub(super) fn time_to_deadline(&self) -> Duration {
        DEADLINE - devts::rt::Runtime::wall(&self.host(0))
    }

    pub(super) async fn sleep(&self, duration: Duration) {
        self.0.world().sleep(duration).await;
    }

    /// Waits until `poll` returns a value, for up to two virtual minutes.
    pub(super) async fn until<T>(&self, subject: &str, poll: impl Fn() -> Option<T>) -> T {
        for _ in 0..1200 {
            if let Some(value) = poll() {
                return value;
            }
            self.sleep(SECOND / 10).await;
        }
        panic!("timed out waiting for {subject}: {:?}", self.0.broken());
    }
}
