//! Tests of hashed session ids, and of sessions that the last release has stored under their plain ids.
//! `.ci/upgrade` runs that release itself.

use crate::updates::{AHEAD, BEHIND, EXACT, MINUTE, SECOND, Three};
use devts::sim::{Fault, MachineId};
use devts::{Node, Result};
use devts_nodes::Written;
use devts_nodes::sessions::SessionStore;
use futures_util::future::join;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;
use tower_sessions::session::Id;

const WINDOW: Duration = Duration::from_secs(30);
const LONG_TTL: Duration = Duration::from_secs(3600);
const OLD: Id = Id(0x1234_5678_9abc_def0);

/// A member that looks like a `Kv` of the last release.
struct Released;

#[devts::node("kv")]
impl Node for Released {
    #[on]
    fn written(&mut self, _: Written) {}
}

fn plain_key(id: Id) -> String {
    format!("session/{id}")
}

impl Three {
    /// Stores a session as the last release does.
    async fn old_login(&self, id: Id) -> Result {
        self.kv(EXACT).create(plain_key(id), r#"{"data":{"user":"Ada"}}"#).ttl(LONG_TTL).everywhere().await?;
        Ok(())
    }

    /// Starts the rollback window of a node.
    fn upgrade(&self, node: usize) {
        _ = self.store(node).rollback_window(WINDOW);
    }

    /// Returns whether any replica has the id in a key, even in that of a tombstone.
    async fn reveals(&self, id: Id) -> Result<bool> {
        let mut reveals = false;
        for node in self.cluster.running() {
            let map = node.with(|kv, _| kv.store().snapshot()).await?;
            reveals |= map.writes().any(|(key, _)| key.contains(&id.to_string()));
        }
        Ok(reveals)
    }

    async fn change(&self, node: usize, id: Id, user: &str) -> Result {
        let session = Session::new(Some(id), Arc::new(self.store(node)), None);
        session.insert("user", user).await?;
        Ok(session.save().await?)
    }
}

#[test]
fn new_cluster_stores_no_session_id() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        assert!(!three.reveals(id).await?);
        assert!(three.kv(EXACT).get(&SessionStore::key(&id)).await?.is_some());
        Ok(())
    });
}

#[test]
fn old_session_stays_valid_and_keeps_its_deadline_while_its_id_disappears() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        (0..3).for_each(|node| three.upgrade(node));
        three.assert_user(OLD, Some("Ada")).await?;
        three.world.sleep(WINDOW - SECOND).await;
        assert!(three.kv(EXACT).get(&plain_key(OLD)).await?.is_some(), "a rollback would lose the session");
        three.world.sleep(3 * MINUTE).await;
        assert!(!three.reveals(OLD).await?);
        three.assert_user(OLD, Some("Ada")).await?;
        let (_, remaining) = three.kv(BEHIND).get_with_ttl(&SessionStore::key(&OLD)).await?.unwrap();
        assert!(remaining.unwrap().abs_diff(LONG_TTL - WINDOW - 3 * MINUTE) < 2 * SECOND, "{remaining:?}");

        three.change(BEHIND, OLD, "Grace").await?;
        three.assert_user(OLD, Some("Grace")).await?;
        assert_eq!(three.store(AHEAD).end_all("user", "Grace").await?, 1);
        three.assert_user(OLD, None).await
    });
}

#[test]
fn window_starts_without_an_old_member_and_outlasts_restarts() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        // An instance without the setting is first.
        let id = three.log_in(EXACT).await?;
        assert!(three.kv(AHEAD).get(&plain_key(id)).await?.is_some(), "a rollback would lose the login");
        for round in 0..5 {
            _ = three.store(EXACT).rollback_window(4 * WINDOW);
            three.world.sleep(WINDOW).await;
            let is_plain = three.kv(AHEAD).get(&plain_key(OLD)).await?.is_some();
            assert_eq!(is_plain, round < 3, "round {round}");
            three.cluster.apply(&Fault::power_off(MachineId(EXACT as _)))?;
            three.cluster.start(EXACT)?;
            three.world.sleep(5 * SECOND).await;
        }
        three.assert_user(OLD, Some("Ada")).await
    });
}

#[test]
fn first_login_during_the_window_writes_one_tombstone() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        three.log_in(EXACT).await?;
        let before = three.entries(EXACT).await?;
        Session::new(None, Arc::new(three.store(EXACT)), None).cycle_id().await?;
        assert_eq!(three.entries(EXACT).await?, before + 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn logout_by_the_last_release_outlasts_deletes_of_unknown_keys() {
    Three::run(async |three| {
        // A node without the value writes the same tombstone as the last release.
        three.isolate(AHEAD)?;
        three.old_login(OLD).await?;
        three.kv(AHEAD).delete(&plain_key(OLD)).await?;
        three.heal().await?;
        for batch in 0..101 {
            let deletes = (0..1000).map(move |key| (format!("{batch}/{key}"), None));
            three.kv(AHEAD).node().with(move |kv, cx| kv.write(deletes, cx)).await??;
            three.world.sleep(SECOND / 100).await;
        }
        assert!(three.kv(EXACT).inspect(|map, _| map.entry(&plain_key(OLD)).is_some()).await?);
        Ok(())
    });
}

#[test]
fn ending_covers_a_new_id_from_the_last_release_during_the_call() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        let store = three.store(EXACT);
        let slow = three.kv(BEHIND);
        let busy = slow.node().call(|_, cx| Box::pin(cx.sleep(2 * SECOND)));
        let cycle = async {
            three.world.sleep(SECOND).await;
            three.old_login(Id(2)).await
        };
        let (busy, (ended, cycled)) = join(busy, join(store.end_all("user", "Ada"), cycle)).await;
        busy?;
        cycled?;
        assert_eq!(ended?, 2);
        three.world.sleep(SECOND).await;
        three.assert_user(Id(2), None).await
    });
}

#[test]
fn sessions_have_plain_ids_until_one_window_after_the_last_old_instance() {
    Three::run(async |three| {
        (0..3).for_each(|node| three.upgrade(node));
        let seed = three.kv(EXACT).node().address();
        let old = devts::join(seed, Released).runtime(three.world.machine("old")).await?;
        three.world.sleep(SECOND).await;
        let mixed = three.log_in(AHEAD).await?;
        three.world.sleep(2 * WINDOW).await;
        old.stop().await?;
        three.world.sleep(WINDOW / 2).await;
        let upgraded = three.log_in(BEHIND).await?;
        for id in [mixed, upgraded] {
            assert!(three.kv(EXACT).get(&plain_key(id)).await?.is_some());
            three.change(EXACT, id, "Grace").await?;
        }

        three.world.sleep(WINDOW).await;
        assert!(!three.reveals(three.log_in(EXACT).await?).await?);
        three.world.sleep(4 * MINUTE).await;
        for id in [mixed, upgraded] {
            assert!(!three.reveals(id).await?);
            three.assert_user(id, Some("Grace")).await?;
        }
        Ok(())
    });
}

#[test]
fn logout_and_change_win_over_a_migration_on_the_other_side_of_a_partition() {
    let changed = Id(2);
    let old_logout = Id(3);
    for (migrating, serving) in [(AHEAD, BEHIND), (BEHIND, AHEAD)] {
        Three::run(async |three| {
            for id in [OLD, changed, old_logout] {
                three.old_login(id).await?;
            }
            three.isolate(migrating)?;
            three.upgrade(migrating);
            three.request(serving, OLD).await?.flush().await?;
            three.change(serving, changed, "Grace").await?;
            three.kv(serving).delete(&plain_key(old_logout)).await?;
            three.world.sleep(2 * WINDOW).await;
            assert_eq!(three.kv(migrating).get(&plain_key(OLD)).await?, None);
            for id in [OLD, old_logout] {
                three.change(migrating, id, "Mallory").await?;
            }
            three.heal().await?;
            three.assert_user(OLD, None).await?;
            three.assert_user(old_logout, None).await?;
            three.assert_user(changed, Some("Grace")).await?;

            three.world.sleep(4 * MINUTE).await;
            assert!(!three.reveals(changed).await?);
            assert_eq!(three.kv(EXACT).scan("session/").await?.len(), 1);
            three.assert_user(changed, Some("Grace")).await
        });
    }
}

#[test]
fn logout_after_a_migration_wins_over_saves_of_the_plain_key() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        three.isolate(AHEAD)?;
        three.upgrade(BEHIND);
        three.world.sleep(2 * WINDOW).await;
        three.request(BEHIND, OLD).await?.flush().await?;
        three.change(AHEAD, OLD, "Mallory").await?;
        three.heal().await?;
        three.assert_user(OLD, None).await?;

        // A restore from a backup of the last release writes the plain key again.
        three.kv(AHEAD).put(plain_key(OLD), r#"{"data":{"user":"Ada"}}"#).ttl(LONG_TTL).await?;
        three.world.sleep(2 * MINUTE).await;
        assert_eq!(three.kv(EXACT).scan("session/").await?, []);
        three.assert_user(OLD, None).await
    });
}
