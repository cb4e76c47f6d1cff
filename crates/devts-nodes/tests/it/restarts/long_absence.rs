//! Tests that a replica which returns after `forget_after` brings no removed key back.
//!
//! Most tests remove a key by renaming it, because that tombstone is released without 100 000 other deletes.

use super::Replicas;
use devts::Result;
use devts::sim::{Fault, MachineId};
use devts_fixtures::{MINUTE, Operate, SECOND, logs};
use std::time::Duration;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Runs a test on replicas that all have the key `old`. Three replicas are expected.
fn run(count: usize, test: impl AsyncFnOnce(&Replicas) -> Result) {
    assert_eq!(first_failure(count, test), None);
}

/// Runs a test on four replicas, in which the last one has to give up its map.
fn run_with_stale_map(test: impl AsyncFnOnce(&Replicas) -> Result) {
    let failure = first_failure(4, test).expect("the replica fails");
    assert!(
        failure.contains("node: 3") && failure.contains("Move the directory of this map away"),
        "{failure}"
    );
}

fn first_failure(count: usize, test: impl AsyncFnOnce(&Replicas) -> Result) -> Option<String> {
    logs::capture();
    Replicas::first_failure(
        count,
        |config| {
            config.engine.forget_after = MINUTE;
            config.engine.history = 1 << 20;
        },
        async |replicas| {
            replicas.kv(0).put("old", "Ada").ttl(YEAR).everywhere().await?;
            test(replicas).await
        },
    )
}

impl Replicas {
    /// Cuts off the last replica, and overflows its event history, so that the others must merge its map.
    async fn diverge_last(&self, count: usize) -> Result {
        self.cluster.apply(&Fault::isolate(MachineId(count - 1), count))?;
        self.overflow_history(count - 1, "unreplicated").await
    }

    async fn overflow_history(&self, node: usize, key: &str) -> Result {
        for _ in 0..15 {
            self.kv(node).put(key, vec![0; 100_000]).await?;
        }
        Ok(())
    }

    async fn rename_old(&self) -> Result {
        assert!(self.kv(0).node().with(|kv, cx| kv.rename("old", "new", cx)).await??);
        self.overflow_history(0, "new").await
    }

    /// Deletes `old`, and then more keys than a map always keeps tombstones for.
    async fn delete_old_among_many(&self) -> Result {
        self.kv(0).delete("old").everywhere().await?;
        for batch in 0..101 {
            self.world.sleep(SECOND / 10).await;
            let keys = move || (0..1000).map(move |key| format!("{batch}/{key}"));
            self.kv(0).put_all(keys().map(|key| (key, ""))).await?;
            self.kv(0).node().with(move |kv, cx| kv.write(keys().map(|key| (key, None)), cx)).await??;
        }
        Ok(())
    }

    /// Waits until departed replicas are forgotten, and tombstones that no replica needs are released.
    async fn settle(&self) {
        self.world.sleep(5 * MINUTE).await;
    }

    async fn assert_keys(&self, expected: &[&str], tombstones: usize) -> Result {
        for node in self.cluster.running() {
            let map = node.with(|kv, _| kv.store().clone()).await?;
            assert_eq!(map.scan("").map(|(key, _)| key).collect::<Vec<_>>(), expected);
            assert_eq!(map.entries(), expected.len() + tombstones);
        }
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn forgotten_replica_brings_no_deleted_key_back() {
    run(3, async |replicas| {
        replicas.diverge_last(3).await?;
        replicas.delete_old_among_many().await?;
        replicas.settle().await;
        replicas.kv(2).touch("old", YEAR).await?;
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.settle().await;
        replicas.assert_keys(&["unreplicated"], 100_000).await
    });
}

#[test]
#[ignore = "slow"]
fn absence_of_an_additional_replica_outlasts_a_restart_of_all_others() {
    run(4, async |replicas| {
        replicas.diverge_last(4).await?;
        replicas.settle().await;
        (0..3).try_for_each(|node| replicas.cluster.apply(&Fault::power_off(MachineId(node))))?;
        replicas.cluster.start_together(0..3, 20 * SECOND).await;
        replicas.rename_old().await?;
        replicas.settle().await;
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.settle().await;
        replicas.assert_keys(&["new", "unreplicated"], 0).await
    });
}

#[test]
#[ignore = "slow"]
fn expected_replica_is_awaited_although_no_member_saw_it_fail() {
    run(3, async |replicas| {
        (0..2).try_for_each(|node| replicas.cluster.apply(&Fault::power_off(MachineId(node))))?;
        replicas.diverge_last(3).await?;
        replicas.cluster.start_together(0..2, MINUTE).await;
        replicas.rename_old().await?;
        replicas.settle().await;
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.settle().await;
        replicas.assert_keys(&["new", "unreplicated"], 0).await
    });
}

#[test]
#[ignore = "slow"]
fn replica_that_was_scaled_away_holds_no_tombstones_and_returns_without_removed_keys() {
    run(4, async |replicas| {
        replicas.take_down(3, true).await?;
        replicas.rename_old().await?;
        replicas.settle().await;
        replicas.assert_keys(&["new"], 0).await?;
        replicas.start(3).await?;
        replicas.world.sleep(MINUTE).await;
        replicas.assert_keys(&["new"], 0).await
    });
}

impl Replicas {
    /// Lets the first three of four replicas give up on the last one.
    async fn abandon_last(&self) -> Result {
        for (days, has_given_up) in [(0, false), (13, false), (2, true)] {
            for node in (0..4).map(MachineId) {
                self.cluster.apply(&Fault::WallJump { node, by_ms: 1 + days * 86_400_000 })?;
            }
            self.settle().await;
            assert_eq!(logs::count("no longer keeping tombstones") > 0, has_given_up);
        }
        self.settle().await;
        Ok(())
    }

    async fn keys_of(&self, node: usize) -> Result<Vec<String>> {
        Ok(self.kv(node).scan("").await?.into_iter().map(|(key, _)| key).collect())
    }
}

#[test]
#[ignore = "slow"]
fn old_disk_that_has_missed_discarded_tombstones_is_refused_and_kept() {
    run_with_stale_map(async |replicas| {
        replicas.diverge_last(4).await?;
        replicas.take_down(3, false).await?;
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.delete_old_among_many().await?;
        replicas.abandon_last().await?;
        for _ in 0..2 {
            replicas.cluster.start(3)?;
            replicas.world.sleep(MINUTE).await;
            assert_eq!(replicas.kv(0).get("old").await?, None);
            assert!(replicas.cluster.node(3).is_none(), "the replica serves deleted keys");
            replicas.take_down(3, false).await?;
        }
        let disk = replicas.cluster.machine(3).unwrap().disk();
        assert!(disk.used() > 100_000, "the unreplicated value is gone");
        disk.list().iter().try_for_each(|name| disk.remove(name))?;
        replicas.start(3).await?;
        assert_eq!(replicas.keys_of(3).await?, replicas.keys_of(0).await?);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn running_replica_that_has_missed_discarded_tombstones_stops() {
    run_with_stale_map(async |replicas| {
        replicas.diverge_last(4).await?;
        replicas.delete_old_among_many().await?;
        replicas.abandon_last().await?;
        let last = replicas.kv(3);
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.settle().await;
        assert_eq!(replicas.kv(0).get("old").await?, None);
        assert!(last.node().stopped().await.is_err());
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn abandoned_replica_is_merged_if_no_tombstone_was_discarded() {
    run(4, async |replicas| {
        replicas.diverge_last(4).await?;
        replicas.overflow_history(0, "new").await?;
        replicas.abandon_last().await?;
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.settle().await;
        for node in 0..4 {
            assert_eq!(replicas.keys_of(node).await?, ["new", "old", "unreplicated"]);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn awaited_replica_is_merged_although_earlier_tombstones_were_discarded() {
    run(3, async |replicas| {
        replicas.delete_old_among_many().await?;
        replicas.settle().await;
        replicas.diverge_last(3).await?;
        replicas.overflow_history(0, "new").await?;
        replicas.settle().await;
        replicas.cluster.apply(&Fault::Heal)?;
        replicas.settle().await;
        for node in 0..3 {
            assert_eq!(replicas.keys_of(node).await?, ["new", "unreplicated"]);
        }
        Ok(())
    });
}
