//! Simulated instances that run `Services` and streams, and helpers that read subscriptions.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Builder, Node, Process, Result};
use devts_fixtures::{HOUR, SECOND, finish_within, logs};
use devts_nodes::Services;
use devts_nodes::streams::{Entry, Retention, StreamItem, Streams, Subscription};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The last node of each instance. It gives a test access to the others.
#[derive(Clone)]
pub(crate) struct Web {
    pub(crate) services: Services,
    pub(crate) streams: Streams,
}

#[devts::node("web")]
impl Node for Web {}

pub(crate) async fn start(process: Process, retention: Retention) -> Result<Builder<Web>> {
    let services = Services::start(&process).await?;
    let streams = Streams::start_with(&process, retention).await?;
    Ok(process.join(Web { services, streams }))
}

pub(crate) struct Instances(pub(crate) SimCluster<Web>);

impl Instances {
    /// Runs `test` in virtual time, once `count` instances are ready.
    pub(crate) fn run(count: usize, retention: Retention, test: impl AsyncFnOnce(&Instances) -> Result) {
        Instances::run_with(count, move |process| start(process, retention), test);
    }

    pub(crate) fn run_with<F>(
        count: usize,
        start: impl Fn(Process) -> F + Send + 'static,
        test: impl AsyncFnOnce(&Instances) -> Result,
    ) where
        F: Future<Output = Result<Builder<Web>>> + Send + 'static,
    {
        Instances::run_seeded(1, count, start, test);
    }

    pub(crate) fn run_seeded<F>(
        seed: u64,
        count: usize,
        start: impl Fn(Process) -> F + Send + 'static,
        test: impl AsyncFnOnce(&Instances) -> Result,
    ) where
        F: Future<Output = Result<Builder<Web>>> + Send + 'static,
    {
        logs::capture();
        let world = World::new(seed);
        let instances = Instances(SimCluster::of_processes(&world, count, move |process, _| start(process)));
        let test = async {
            instances.start(0..count).await?;
            test(&instances).await
        };
        world.block_on(finish_within(&world, HOUR, test)).unwrap().unwrap();
    }

    /// Starts instances, and waits until they are ready.
    pub(crate) async fn start(&self, instances: impl Iterator<Item = usize> + Clone) -> Result {
        instances.clone().try_for_each(|instance| self.0.start(instance))?;
        for instance in instances {
            self.until_ready(instance).await;
        }
        Ok(())
    }

    pub(crate) async fn until_ready(&self, instance: usize) {
        while self
            .0
            .node(instance)
            .and(self.0.process(instance))
            .is_none_or(|process| process.ready().is_err())
        {
            self.sleep(SECOND / 20).await;
        }
    }

    pub(crate) fn kill(&self, instance: usize) -> Result {
        Ok(self.0.apply(&Fault::kill(MachineId(instance)))?)
    }

    pub(crate) fn erase_disk(&self, instance: usize) -> Result {
        let disk = self.0.machine(instance).unwrap().disk();
        Ok(disk.list().iter().try_for_each(|name| disk.remove(name))?)
    }

    /// Stops an instance gracefully, and starts one with an empty disk in its place.
    pub(crate) async fn replace(&self, instance: usize) -> Result {
        self.0.process(instance).unwrap().stop().await?;
        self.kill(instance)?;
        self.erase_disk(instance)?;
        self.start(instance..=instance).await
    }

    /// Fills the Raft log with commands that change nothing, so that no replica can replay the earlier ones.
    pub(crate) async fn force_snapshot(&self) -> Result {
        let streams = self.streams(0).await;
        for _ in 0..12 {
            streams.clear("x".repeat(900 << 10)).await?;
        }
        self.sleep(2 * SECOND).await;
        Ok(())
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.0.world().sleep(duration).await;
    }

    pub(crate) async fn web(&self, instance: usize) -> Web {
        self.0.node(instance).expect("the instance is running").with(|web, _| web.clone()).await.unwrap()
    }

    pub(crate) async fn streams(&self, instance: usize) -> Streams {
        self.web(instance).await.streams
    }
}

/// Returns the next entry that is not a heartbeat.
pub(crate) async fn next_entry<T: DeserializeOwned>(subscription: &mut Subscription<T>) -> Entry<T> {
    loop {
        let entry = subscription.next().await.expect("the subscription is open");
        if !matches!(entry.item, StreamItem::Heartbeat) {
            return entry;
        }
    }
}

/// Returns the next `N` messages, with `None` for `Lagged`.
pub(crate) async fn take<const N: usize>(subscription: &mut Subscription<u64>) -> [Option<u64>; N] {
    let mut items = [None; N];
    for item in &mut items {
        if let StreamItem::Message(message) = next_entry(subscription).await.item {
            *item = Some(message);
        }
    }
    items
}
