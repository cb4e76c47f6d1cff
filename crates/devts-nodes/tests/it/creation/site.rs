//! The instances of one service, in a world in which no cluster starts without `devts init`.

use super::guest::Guest;
use super::instance::{Instance, Settings};
use super::replica::{BASE_KINDS, Keys};
use devts::__private::founding::ClusterId;
use devts::rt::Runtime;
use devts::sim::World;
use devts_fixtures::{MILLISECOND, MINUTE, SECOND, finish_within, wait_while, with_world};
use std::sync::atomic::Ordering::Relaxed;

pub(super) struct Site {
    pub(super) world: World,
    pub(super) instances: Vec<Instance>,
}

/// Runs a test with the instances `n1` to `n{count}`, which have not been started.
pub(super) fn with_site(count: usize, test: impl AsyncFnOnce(&Site)) {
    with_world(1, async |world| finish_within(world, 20 * MINUTE, test(&Site::new(world, "n", count))).await);
}

impl Site {
    pub(super) fn new(world: &World, prefix: &str, count: usize) -> Site {
        let hosts = Vec::from_iter((1..=count).map(|number| format!("{prefix}{number}")));
        let settings = Settings {
            seeds: Vec::from_iter(hosts.iter().map(|host| format!("{host}:4000"))).join(","),
            key: None,
            expect: count,
            volume: "data".into(),
            kinds: BASE_KINDS.map(String::from).into(),
            bootstrap: None,
        };
        let instances = Vec::from_iter(hosts.iter().map(|host| Instance::new(world, host, settings.clone())));
        instances[0].machine.transport().has_simulated_cluster().unwrap().store(true, Relaxed);
        Site { world: world.clone(), instances }
    }

    pub(super) fn configure(&self, change: impl Fn(&mut Settings)) {
        self.instances.iter().for_each(|instance| instance.settings.with(&change));
    }

    pub(super) fn kinds(&self) -> Vec<String> {
        self.instances[0].settings.get().kinds
    }

    /// Restarts all instances at once, and waits until their nodes have joined.
    pub(super) async fn restart(&self) {
        self.instances.iter().for_each(Instance::restart);
        self.wait_for(|instance| instance.running().is_some()).await;
    }

    /// Starts the instances, runs `devts init`, and writes the key 1 to each kind.
    pub(super) async fn create(&self) -> ClusterId {
        self.restart().await;
        let id = self.guest().await.init(&[]).await.unwrap().id.unwrap();
        self.until_serving().await;
        self.write(1).await;
        id
    }

    pub(super) async fn guest(&self) -> Guest {
        Guest::join(&self.world, &self.instances[0]).await.unwrap()
    }

    pub(super) async fn until_serving(&self) {
        self.wait_for(|instance| instance.probe().is_ok()).await;
    }

    async fn wait_for(&self, holds: impl Fn(&Instance) -> bool) {
        let deadline = self.world.now() + MINUTE;
        let is_waiting = || {
            let Some(late) = self.instances.iter().find(|instance| !holds(instance)) else { return false };
            assert!(self.world.now() < deadline, "{}: {:?}", late.name(), late.probe());
            true
        };
        wait_while(&self.world, 50 * MILLISECOND, is_waiting).await;
    }

    /// Writes a key to each kind, and lets it reach all disks.
    pub(super) async fn write(&self, key: u32) {
        for replica in self.instances[0].running().unwrap().replicas {
            replica.write(key).await.unwrap();
        }
        self.world.sleep(2 * SECOND).await;
    }

    pub(super) async fn assert_keys<const N: usize>(&self, kind: &str, keys: [u32; N]) {
        for instance in &self.instances {
            let found = instance.replica(kind).read().await.unwrap();
            assert_eq!(found, Keys::from(keys), "`{kind}` on {}", instance.name());
        }
    }

    /// Returns the id that all nodes have.
    pub(super) fn id(&self) -> ClusterId {
        let replicas = self.instances.iter().flat_map(|instance| instance.running().unwrap().replicas);
        let mut ids = Vec::from_iter(replicas.map(|replica| replica.record().id));
        ids.dedup();
        assert_eq!(ids.len(), 1, "{ids:?}");
        ids[0]
    }

    /// Asserts that no instance serves for half a minute, and that each then gives this reason.
    pub(super) async fn assert_waiting(&self, reason: &str) {
        for _ in 0..300 {
            assert!(self.instances.iter().all(|instance| instance.probe().is_err()), "an instance serves");
            self.world.sleep(100 * MILLISECOND).await;
        }
        for instance in &self.instances {
            let given = instance.probe().unwrap_err();
            assert!(given.contains(reason), "{}: {given}", instance.name());
        }
    }
}
