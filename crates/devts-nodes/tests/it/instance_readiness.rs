//! Tests that an instance is ready only while it can serve sessions: not on a full disk, and not while it
//! catches up after a partition.

use crate::instances::{Instances, PROBE_INTERVAL};
use crate::session_requests::save_new;
use devts::Result;
use devts::sim::{Fault, MachineId, Nodes};
use devts_fixtures::{MILLISECOND, SECOND, slow_link};
use devts_nodes::Services;
use devts_nodes::sessions::SessionStore;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::session::Id;
use tower_sessions::{Expiry, Session};

const TTL: Duration = Duration::from_secs(600);
const MEGABYTE: usize = 1_000_000;

fn session(services: &Services, id: Option<Id>) -> Session {
    Session::new(id, Arc::new(services.sessions()), Some(Expiry::OnInactivity(TTL.try_into().unwrap())))
}

async fn log_in(services: &Services) -> Result<Id> {
    save_new(session(services, None), "user", "Ada").await
}

/// Loads and saves a session as a request that changes nothing does, and returns its user.
async fn view_page(services: &Services, id: Id) -> Result<Option<String>> {
    let session = session(services, Some(id));
    let user = session.get("user").await?;
    if user.is_some() {
        session.save().await?;
    }
    Ok(user)
}

async fn write_values(services: &Services, prefix: &str, megabytes: usize) -> Result {
    for number in 0..10 * megabytes {
        services.kv().put(format!("{prefix}/{number}"), vec![7; MEGABYTE / 10]).await?;
    }
    Ok(())
}

/// Writes `megabytes` of values and then a session, which is therefore the last to be replicated.
async fn write_backlog(services: &Services, prefix: &str, megabytes: usize) -> Result<Id> {
    write_values(services, prefix, megabytes).await?;
    log_in(services).await
}

async fn has_session(services: &Services, id: Id) -> Result<bool> {
    Ok(services.kv().with_reserved_keys().get(&SessionStore::key(&id)).await?.is_some())
}

impl Instances {
    /// Limits the links of `instances` to the others, so that a backlog takes a while to arrive.
    fn limit_bandwidth(&self, instances: &[usize], bytes_per_second: usize) -> Result {
        let from = machines(instances);
        let to = from.others(self.cluster.len());
        Ok(self.cluster.apply(&slow_link(from, to, MILLISECOND, Some(bytes_per_second as u64)))?)
    }

    async fn cut_off(&self, instances: &[usize]) -> Result {
        let side = machines(instances);
        self.cluster.apply(&Fault::partition(side.clone(), side.others(self.cluster.len())))?;
        self.world.sleep(8 * SECOND).await;
        Ok(())
    }

    fn reconnect(&self, instances: &[usize], bytes_per_second: usize) -> Result {
        self.cluster.apply(&Fault::Heal)?;
        self.limit_bandwidth(instances, bytes_per_second)
    }

    fn is_catching_up(&self, instance: usize) -> bool {
        self.not_ready(instance)
            .is_some_and(|reason| reason.contains("node `kv` is not ready: it is catching up"))
    }

    async fn until_catching_up(&self, instance: usize) {
        let deadline = self.world.now() + 60 * SECOND;
        while !self.is_catching_up(instance) {
            assert!(self.world.now() < deadline, "instance {instance} never reports that it is catching up");
            self.world.sleep(PROBE_INTERVAL).await;
        }
    }
}

fn machines(instances: &[usize]) -> Nodes {
    instances.iter().copied().map(MachineId).collect::<Vec<_>>().into()
}

#[test]
fn instance_with_a_full_disk_is_not_ready_until_space_is_freed() {
    Instances::run(1, 3, async |instances| {
        let services = instances.services(0).await?;
        instances.cluster.apply(&Fault::DiskFull { node: MachineId(0), full: true })?;
        write_backlog(&instances.services(1).await?, "fill", 1).await?;
        assert!(log_in(&services).await.is_err());
        let reason = instances.not_ready(0).expect("the instance cannot log a user in");
        assert!(reason.contains("node `kv` is not ready: its disk is full"), "{reason}");
        assert_eq!((instances.not_ready(1), instances.not_ready(2)), (None, None));

        instances.cluster.apply(&Fault::DiskFull { node: MachineId(0), full: false })?;
        instances.until_all_are_ready(5 * SECOND).await;
        log_in(&services).await.map(drop)
    });
}

#[test]
#[ignore = "slow"]
fn reads_succeed_on_a_full_disk_when_a_renewal_is_due() {
    Instances::run(1, 1, async |instances| {
        let services = instances.services(0).await?;
        let id = log_in(&services).await?;
        services.kv().put("token", "Ada").ttl(TTL).await?;
        instances.cluster.apply(&Fault::DiskFull { node: MachineId(0), full: true })?;
        assert!(write_backlog(&services, "fill", 1).await.is_err());
        instances.world.sleep(TTL / 2).await;
        assert_eq!(view_page(&services, id).await?.as_deref(), Some("Ada"));
        assert!(services.kv().get_and_renew("token", TTL).await?.is_some());

        instances.cluster.apply(&Fault::DiskFull { node: MachineId(0), full: false })?;
        instances.world.sleep(5 * SECOND).await;
        view_page(&services, id).await?;
        instances.world.sleep(TTL * 3 / 4).await;
        assert!(has_session(&services, id).await?, "the first view after the outage renews the session");
        Ok(())
    });
}

/// Both sides write during the partition, so each has a backlog. Only the smaller side may become unready.
#[test]
#[ignore = "slow"]
fn smaller_side_of_a_partition_is_ready_only_after_it_has_caught_up() {
    let cases: [(usize, &[usize], usize); 4] = [(3, &[0], 1), (3, &[2], 8), (5, &[0, 1], 1), (4, &[3], 1)];
    let mut has_outlasted_store = false;
    for (seed, (count, minority, minority_megabytes)) in (0..).zip(cases) {
        Instances::run(seed, count, async |instances| {
            let majority: Vec<usize> = (0..count).filter(|instance| !minority.contains(instance)).collect();
            let returning = instances.services(minority[0]).await?;
            instances.cut_off(minority).await?;
            let id = write_backlog(&instances.services(majority[0]).await?, "majority", 6).await?;
            write_values(&returning, "minority", minority_megabytes).await?;
            assert!(instances.not_ready(minority[0]).is_some(), "the store has no quorum");
            instances.reconnect(minority, 4 * MEGABYTE)?;
            let deadline = instances.world.now() + 60 * SECOND;
            while let Some(reason) = instances.not_ready(minority[0]) {
                assert!(instances.world.now() < deadline, "{reason}");
                has_outlasted_store |= !reason.contains("raft-store");
                assert!(!majority.iter().any(|instance| instances.is_catching_up(*instance)));
                instances.world.sleep(PROBE_INTERVAL).await;
            }
            assert!(has_session(&returning, id).await?, "{minority:?} of {count} was ready too early");
            Ok(())
        });
    }
    assert!(has_outlasted_store, "too little coverage: the store was always the last to become ready");
}

#[test]
#[ignore = "slow"]
fn after_an_even_split_only_the_side_that_is_further_behind_reports_catching_up() {
    for behind in [0, 1] {
        Instances::run(1, 2, async |instances| {
            let ahead = 1 - behind;
            let returning = instances.services(behind).await?;
            instances.cut_off(&[behind]).await?;
            let id = write_backlog(&instances.services(ahead).await?, "more", 3).await?;
            write_backlog(&returning, "less", 1).await?;
            instances.reconnect(&[behind], 5 * MEGABYTE)?;
            instances.until_catching_up(behind).await;
            while instances.is_catching_up(behind) {
                assert!(!instances.is_catching_up(ahead), "{:?}", instances.not_ready(ahead));
                instances.world.sleep(PROBE_INTERVAL).await;
            }
            assert!(has_session(&returning, id).await?);
            Ok(())
        });
    }
}

/// A paused process sees no member fail. It learns from the others that they had removed it.
#[test]
#[ignore = "slow"]
fn instance_that_was_paused_is_not_ready_until_it_has_caught_up() {
    Instances::run(1, 3, async |instances| {
        let paused = instances.services(2).await?;
        instances.limit_bandwidth(&[2], 5 * MEGABYTE)?;
        instances.cluster.apply(&Fault::pause(MachineId(2), 15 * SECOND))?;
        instances.world.sleep(8 * SECOND).await;
        let id = write_backlog(&instances.services(0).await?, "backlog", 3).await?;
        instances.until_catching_up(2).await;
        instances.until_all_are_ready(10 * SECOND).await;
        assert!(has_session(&paused, id).await?);
        Ok(())
    });
}

/// `tower-sessions` deletes the cookie of a session that is reported as missing, but not after an error.
#[test]
#[ignore = "slow"]
fn session_is_not_reported_missing_while_the_instance_is_behind() {
    for (bytes_per_second, arrives_in_time) in [(5 * MEGABYTE, true), (MEGABYTE / 5, false)] {
        // The smaller side of an uneven split refuses all sessions instead.
        Instances::run(1, 2, async |instances| {
            let returning = instances.services(0).await?;
            instances.cut_off(&[0]).await?;
            let id = write_backlog(&instances.services(1).await?, "backlog", 3).await?;
            instances.reconnect(&[0], bytes_per_second)?;
            while returning.kv().get("backlog/0").await?.is_none() {
                instances.world.sleep(PROBE_INTERVAL).await;
            }
            match view_page(&returning, id).await {
                Ok(user) => assert_eq!((user.as_deref(), arrives_in_time), (Some("Ada"), true)),
                Err(error) => {
                    assert!(!arrives_in_time && error.to_string().contains("catching up"), "{error}")
                }
            }
            instances.until_all_are_ready(60 * SECOND).await;
            assert_eq!(view_page(&returning, id).await?.as_deref(), Some("Ada"));
            assert_eq!(view_page(&returning, Id(7)).await?, None);
            Ok(())
        });
    }
}

#[test]
fn survivors_of_a_killed_majority_keep_serving_sessions() {
    Instances::run(1, 5, async |instances| {
        let survivor = instances.services(0).await?;
        let id = log_in(&survivor).await?;
        // A tunnel through the other survivor then fails after the direct dial has been refused.
        instances.cluster.apply(&slow_link(machines(&[0]), machines(&[1]), 20 * MILLISECOND, None))?;
        instances.kill(2..5)?;
        for _ in 0..200 {
            assert_eq!(view_page(&survivor, id).await?.as_deref(), Some("Ada"));
            instances.world.sleep(SECOND / 10).await;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backlog_without_a_partition_makes_no_instance_unready() {
    Instances::run(1, 3, async |instances| {
        instances.limit_bandwidth(&[0], 2 * MEGABYTE)?;
        let writer = instances.services(0).await?;
        let reader = instances.services(1).await?;
        instances.world.spawn(async move { _ = write_backlog(&writer, "load", 4).await });
        while reader.kv().get("load/39").await?.is_none() {
            assert!(!(0..3).any(|instance| instances.is_catching_up(instance)));
            instances.world.sleep(PROBE_INTERVAL).await;
        }
        Ok(())
    });
}
