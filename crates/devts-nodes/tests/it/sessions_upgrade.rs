//! Tests of hashed session ids, and of sessions that 0.1.0 or 0.1.1 has stored under their plain ids.

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, Three};
use devts::Result;
use devts_fixtures::{MINUTE, SECOND};
use devts_nodes::sessions::SessionStore;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::session::Id;
use tower_sessions::{Session, SessionStore as _};

const LONG_TTL: Duration = Duration::from_secs(3600);
const OLD: Id = Id(0x1234_5678_9abc_def0);

fn plain_key(id: Id) -> String {
    format!("session/{id}")
}

impl Three {
    /// Stores a session as 0.1.0 does.
    async fn old_login(&self, id: Id) -> Result {
        self.kv(EXACT).create(plain_key(id), r#"{"data":{"user":"Ada"}}"#).ttl(LONG_TTL).everywhere().await?;
        Ok(())
    }

    /// Starts the session store of a node, which migrates the sessions that it has now, and then once a
    /// minute.
    async fn migrate(&self, node: usize) {
        _ = self.store(node);
        self.world.sleep(SECOND).await;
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
        three.assert_user(OLD, Some("Ada")).await?;
        three.world.sleep(3 * MINUTE).await;
        assert!(!three.reveals(OLD).await?);
        three.assert_user(OLD, Some("Ada")).await?;
        let (_, remaining) = three.kv(BEHIND).get_with_ttl(&SessionStore::key(&OLD)).await?.unwrap();
        assert!(remaining.unwrap().abs_diff(LONG_TTL - 3 * MINUTE) < 2 * SECOND, "{remaining:?}");

        three.change(BEHIND, OLD, "Grace").await?;
        three.assert_user(OLD, Some("Grace")).await?;
        assert_eq!(three.store(AHEAD).end_all("user", "Grace").await?, 1);
        three.assert_user(OLD, None).await
    });
}

#[test]
fn logout_after_a_migration_holds_for_an_old_session_that_has_not_arrived() {
    Three::run_always_serving(async |three| {
        three.old_login(Id(2)).await?;
        three.isolate(BEHIND)?;
        three.old_login(OLD).await?;
        let [_, cut_off] = [EXACT, BEHIND].map(|node| three.store(node));
        three.world.sleep(5 * SECOND).await;
        cut_off.delete(&OLD).await?;
        three.heal().await?;
        three.assert_user(Id(2), Some("Ada")).await?;
        three.assert_user(OLD, None).await
    });
}

#[test]
#[ignore = "slow"]
fn logout_by_0_1_0_outlasts_deletes_of_unknown_keys() {
    Three::run(async |three| {
        // A node without the value writes the same tombstone as 0.1.0 has in its journal.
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
fn plain_keys_of_0_1_1_work_beside_hashed_keys_and_then_disappear() {
    Three::run(async |three| {
        for node in 0..3 {
            three.migrate(node).await;
        }
        let value = r#"{"group":17,"new":true,"data":{"user":"Ada"}}"#;
        three.kv(EXACT).create(plain_key(OLD), value).ttl(LONG_TTL).everywhere().await?;
        let hashed = three.log_in(AHEAD).await?;
        for id in [OLD, hashed] {
            three.change(BEHIND, id, "Grace").await?;
        }
        assert!(three.kv(EXACT).get(&plain_key(OLD)).await?.is_some());
        assert!(!three.reveals(hashed).await?);

        three.world.sleep(4 * MINUTE).await;
        for id in [OLD, hashed] {
            assert!(!three.reveals(id).await?);
            three.assert_user(id, Some("Grace")).await?;
        }
        Ok(())
    });
}

#[test]
fn sessions_of_0_1_0_are_migrated_at_once() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        three.assert_user(OLD, Some("Ada")).await?;
        three.world.sleep(SECOND).await;
        assert_eq!(three.kv(EXACT).get(&plain_key(OLD)).await?, None);
        three.assert_user(OLD, Some("Ada")).await
    });
}

#[test]
fn logout_and_change_win_over_a_migration_on_the_other_side_of_a_partition() {
    let changed = Id(2);
    let old_logout = Id(3);
    for (migrating, serving) in [(AHEAD, BEHIND), (BEHIND, AHEAD)] {
        Three::run_always_serving(async |three| {
            three.migrate(serving).await;
            for id in [OLD, changed, old_logout] {
                three.old_login(id).await?;
            }
            three.isolate(migrating)?;
            three.request(serving, OLD).await?.flush().await?;
            three.change(serving, changed, "Grace").await?;
            three.kv(serving).delete(&plain_key(old_logout)).await?;
            three.migrate(migrating).await;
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
        three.migrate(AHEAD).await;
        three.old_login(OLD).await?;
        three.isolate(AHEAD)?;
        three.migrate(BEHIND).await;
        three.request(BEHIND, OLD).await?.flush().await?;
        three.change(AHEAD, OLD, "Mallory").await?;
        assert!(three.kv(AHEAD).get(&plain_key(OLD)).await?.is_some());
        three.heal().await?;
        three.assert_user(OLD, None).await?;

        // A restore from a backup of 0.1.0 writes the plain key again.
        three.kv(AHEAD).put(plain_key(OLD), r#"{"data":{"user":"Ada"}}"#).ttl(LONG_TTL).await?;
        three.world.sleep(2 * MINUTE).await;
        assert_eq!(three.kv(EXACT).scan("session/").await?, []);
        three.assert_user(OLD, None).await
    });
}

#[test]
fn plain_key_disappears_if_its_session_has_a_later_save_under_the_hashed_key() {
    Three::run(async |three| {
        three.old_login(OLD).await?;
        three.isolate(BEHIND)?;
        _ = three.store(EXACT);
        three.world.sleep(10 * SECOND).await;
        three.kv(BEHIND).touch(&plain_key(OLD), LONG_TTL).await?;
        three.change(EXACT, OLD, "Grace").await?;
        three.heal().await?;
        three.world.sleep(5 * MINUTE).await;
        assert!(!three.reveals(OLD).await?);
        assert_eq!(three.kv(EXACT).scan("session/").await?.len(), 1);
        three.assert_user(OLD, Some("Grace")).await
    });
}
