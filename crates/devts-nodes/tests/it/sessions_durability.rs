//! Logins, changes and logouts survive a crash or a power loss, although only one instance fsyncs them at
//! once.

use devts::Result;
use devts::sim::{Disk, Fault, MachineId, SimCluster, World};
use devts_fixtures::{SECOND, try_with_world};
use devts_nodes::sessions::SessionStore;
use devts_nodes::{Kv, KvHandle};
use futures_util::future::try_join_all;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;
use tower_sessions::session::Id;

/// A power loss keeps a random part of the unsynced data, so each test runs with several random seeds.
const SEEDS: Range<u64> = 0..6;

struct Site {
    world: World,
    cluster: SimCluster<Kv>,
}

impl Site {
    fn run<F: Future<Output = Result<T>>, T>(instances: usize, seed: u64, test: impl FnOnce(Site) -> F) -> T {
        try_with_world(seed, async |world| {
            let cluster = SimCluster::new(world, instances, move |place| {
                devts::join(place.seeds(), Kv::default()).expect(instances).data("kv")
            });
            let site = Site { world: world.clone(), cluster };
            site.start(site.all()).await?;
            // The first event of a process is fsynced together with its type.
            for instance in site.all() {
                site.log_in(instance).await?;
            }
            world.sleep(SECOND).await;
            test(site).await
        })
    }

    fn all(&self) -> Range<usize> {
        0..self.cluster.len()
    }

    async fn start(&self, instances: Range<usize>) -> Result {
        instances.into_iter().try_for_each(|instance| self.cluster.start(instance))?;
        self.world.sleep(10 * SECOND).await;
        Ok(())
    }

    fn fail(&self, instances: Range<usize>, fault: fn(MachineId) -> Fault) -> Result {
        Ok(instances.into_iter().try_for_each(|at| self.cluster.apply(&fault(MachineId(at as _))))?)
    }

    async fn restart_all(&self, fault: fn(MachineId) -> Fault) -> Result {
        self.fail(self.all(), fault)?;
        self.start(self.all()).await
    }

    fn kv(&self, instance: usize) -> KvHandle {
        self.cluster.node(instance).expect("the instance is running").into()
    }

    fn disk(&self, instance: usize) -> Disk {
        self.cluster.machine(instance).unwrap().disk()
    }

    fn session(&self, instance: usize, id: Option<Id>) -> Session {
        let store = SessionStore::new(self.kv(instance)).ids_from(self.cluster.machine(instance).unwrap());
        Session::new(id, Arc::new(store), None)
    }

    async fn log_in(&self, instance: usize) -> Result<Id> {
        let session = self.session(instance, None);
        session.insert("user", "Ada").await?;
        session.insert("token", "7".repeat(600)).await?; // spans two sectors, so that it can be torn
        session.save().await?;
        Ok(session.id().unwrap())
    }

    /// Logs in on each of the instances in turn.
    async fn log_in_many(&self, instances: Range<usize>, count: usize) -> Result<Vec<Id>> {
        let mut ids = Vec::new();
        for instance in instances.cycle().take(count) {
            ids.push(self.log_in(instance).await?);
        }
        Ok(ids)
    }

    /// Returns how many of the sessions have a user. All instances must agree.
    async fn logged_in(&self, ids: &[Id]) -> Result<usize> {
        let mut count = 0;
        for id in ids {
            let user = async |instance| self.session(instance, Some(*id)).get::<String>("user").await;
            let users = try_join_all(self.all().map(user)).await?;
            assert!(users.iter().all(|user| *user == users[0]), "the instances disagree: {users:?}");
            count += usize::from(users[0].is_some());
        }
        Ok(count)
    }
}

#[test]
fn logins_and_changes_wait_for_the_fsync_of_one_instance() {
    Site::run(3, 0, async |site| {
        let fsyncs = || Vec::from_iter(site.all().map(|instance| site.disk(instance).counts().syncs));
        // The creation of the tail takes fsyncs, and so does the first use of an event type.
        site.log_in_many(site.all(), 6).await?;
        site.world.sleep(SECOND).await;
        let before = fsyncs();
        for id in site.log_in_many(0..1, 6).await? {
            let session = site.session(0, Some(id));
            session.insert("cart", 1).await?;
            session.save().await?;
            site.session(0, Some(id)).load().await?;
        }
        assert_eq!(fsyncs(), [before[0] + 12, before[1], before[2]]);
        Ok(())
    });
}

fn logins_survive_kills(instances: usize) {
    Site::run(instances, 0, async |site| {
        let mut ids = Vec::new();
        for _ in 0..2 {
            ids.extend(site.log_in_many(site.all(), 10).await?);
            site.restart_all(Fault::kill).await?;
        }
        // What the last process recovered from the tail is durable by now.
        site.restart_all(Fault::power_off).await?;
        assert_eq!(site.logged_in(&ids).await?, 20);
        Ok(())
    });
}

#[test]
fn logins_survive_a_kill_of_all_instances() {
    [1, 3].into_iter().for_each(logins_survive_kills);
}

#[test]
#[ignore = "slow"]
fn logins_survive_a_kill_of_many_instances() {
    [5, 20].into_iter().for_each(logins_survive_kills);
}

#[test]
#[ignore = "slow"]
fn logins_survive_a_power_loss_of_their_instance_and_a_kill_of_the_others() {
    for seed in SEEDS {
        Site::run(3, seed, async |site| {
            let ids = site.log_in_many(0..1, 10).await?;
            site.fail(0..1, Fault::power_off)?;
            site.world.sleep(Duration::from_millis(10)).await;
            site.fail(1..3, Fault::kill)?;
            site.start(site.all()).await?;
            assert_eq!(site.logged_in(&ids).await?, 10);
            Ok(())
        });
    }
}

#[test]
fn logins_survive_a_power_loss_of_all_instances_at_once() {
    for (seed, instances) in SEEDS.flat_map(|seed| [(seed, 1), (seed, 3)]) {
        Site::run(instances, seed, async |site| {
            let ids = site.log_in_many(site.all(), 6).await?;
            site.restart_all(Fault::power_off).await?;
            assert_eq!(site.logged_in(&ids).await?, 6);
            Ok(())
        });
    }
}

#[test]
fn logouts_and_writes_of_the_map_survive_a_power_loss_at_once() {
    for (seed, write) in
        SEEDS.flat_map(|seed| ["flush", "remove", "put", "create"].map(|write| (seed, write)))
    {
        Site::run(1, seed, async |site| {
            let id = site.log_in(0).await?;
            site.world.sleep(SECOND).await;
            let session = site.session(0, Some(id));
            match write {
                "flush" => session.flush().await?,
                "remove" => {
                    session.remove_value("user").await?;
                    session.save().await?;
                }
                "put" => site.kv(0).put("flag", "on").await?,
                _ => assert!(site.kv(0).create("flag", "on").await?),
            }
            site.restart_all(Fault::power_off).await?;
            let is_logout = ["flush", "remove"].contains(&write);
            assert_eq!(site.logged_in(&[id]).await? == 0, is_logout, "{write}");
            assert_eq!(site.kv(0).get("flag").await?.is_none(), is_logout, "{write}");
            Ok(())
        });
    }
}

#[test]
fn confirmed_logins_survive_if_the_disk_fills_up_before_their_fsync() {
    for is_reported_at_fsync in [false, true] {
        Site::run(1, 0, async |site| {
            let mut ids = site.log_in_many(site.all(), 5).await?;
            site.disk(0).set_late(is_reported_at_fsync);
            site.disk(0).set_full(true);
            for _ in 0..5 {
                ids.extend(site.log_in(0).await);
            }
            site.world.sleep(SECOND).await;
            site.disk(0).set_full(false);
            site.restart_all(Fault::power_off).await?;
            assert_eq!(site.logged_in(&ids).await?, ids.len());
            Ok(())
        });
    }
}

#[test]
fn graceful_stop_fsyncs_the_logins_of_other_instances() {
    for seed in SEEDS {
        Site::run(3, seed, async |site| {
            let ids = site.log_in_many(1..3, 6).await?;
            site.kv(0).node().stop().await?;
            site.fail(site.all(), Fault::power_off)?;
            for disk in (1..3).map(|instance| site.disk(instance)) {
                disk.list().iter().try_for_each(|name| disk.remove(name))?;
            }
            site.start(site.all()).await?;
            assert_eq!(site.logged_in(&ids).await?, 6);
            Ok(())
        });
    }
}
