//! Tests of ending all sessions of one user.

use crate::sessions::{TTL, sliding};
use crate::updates::{AHEAD, BEHIND, EXACT, SECOND, Three};
use devts::Result;
use devts_nodes::sessions::SessionStore;
use serde_json::{Value, json};
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

impl Three {
    async fn start_session(&self, node: usize, key: &str, value: Value) -> Result<Id> {
        let session = Session::new(None, Arc::new(self.store(node)), sliding(TTL));
        session.insert_value(key, value).await?;
        session.save().await?;
        Ok(session.id().unwrap())
    }
}

#[test]
fn ending_the_sessions_of_a_user_spares_other_users_and_later_logins() {
    Three::run(async |three| {
        let other = three.start_session(EXACT, "user", "Grace".into()).await?;
        let mut ids = vec![three.log_in(AHEAD).await?, three.log_in(EXACT).await?];
        for _ in 0..3 {
            assert_eq!(three.store(AHEAD).end_all("user", "Ada").await?, ids.len());
            for id in ids {
                three.assert_user(id, None).await?;
            }
            // An anonymous session that logs in without a new id counts as a later login too.
            let anonymous = three.start_session(BEHIND, "csrf", 1.into()).await?;
            let login = three.request(BEHIND, anonymous).await?;
            login.insert("user", "Ada").await?;
            login.save().await?;
            ids = vec![anonymous, three.log_in(BEHIND).await?];
            for id in &ids {
                three.assert_user(*id, Some("Ada")).await?;
            }
        }
        for _ in 0..40 {
            three.store(AHEAD).end_all("user", "Ada").await?;
        }
        assert_eq!(three.kv(AHEAD).scan("sessions/ended/").await?.len(), 32);
        three.assert_user(other, Some("Grace")).await
    });
}

#[test]
fn user_is_found_in_the_data_of_axum_login() {
    Three::run(async |three| {
        for user in [json!(42), json!(43), Value::Null] {
            three
                .start_session(EXACT, "axum-login.data", json!({ "user_id": user, "auth_hash": [1] }))
                .await?;
        }
        let store = three.store(BEHIND);
        assert_eq!(store.end_all(SessionStore::AXUM_LOGIN_USER, 42).await?, 1);
        assert_eq!(store.end_all(SessionStore::AXUM_LOGIN_USER, "43").await?, 1);
        assert!(store.end_all(SessionStore::AXUM_LOGIN_USER, None::<u64>).await.is_err());
        assert_eq!(three.kv(AHEAD).scan("session/").await?.len(), 1);
        Ok(())
    });
}

#[test]
fn current_session_is_kept_whenever_its_id_is_cycled() {
    for (cycles_before, cycles_after) in [(false, false), (true, false), (false, true)] {
        Three::run(async |three| {
            let other = three.log_in(AHEAD).await?;
            let current = three.request(BEHIND, three.log_in(AHEAD).await?).await?;
            if cycles_before {
                current.cycle_id().await?;
            }
            assert_eq!(three.store(BEHIND).end_others("user", "Ada", &current).await?, 1);
            if cycles_after {
                current.cycle_id().await?;
            }
            current.save().await?;
            three.assert_user(current.id().unwrap(), Some("Ada")).await?;
            three.assert_user(other, None).await?;

            three.store(EXACT).end_all("user", "Ada").await?;
            three.assert_user(current.id().unwrap(), None).await
        });
    }
}

#[test]
fn ending_wins_over_a_concurrent_save_and_a_concurrent_new_id() {
    Three::run(async |three| {
        let saving = three.request(AHEAD, three.log_in(AHEAD).await?).await?;
        let cycling = three.request(AHEAD, three.log_in(AHEAD).await?).await?;
        cycling.cycle_id().await?;
        three.store(BEHIND).end_all("user", "Ada").await?;
        for session in [saving, cycling] {
            session.insert("cart", 1).await?;
            session.save().await?;
            three.assert_user(session.id().unwrap(), None).await?;
        }
        Ok(())
    });
}

#[test]
fn ending_holds_for_sessions_on_an_instance_that_is_cut_off() {
    Three::run(async |three| {
        let known = three.log_in(AHEAD).await?;
        three.isolate(AHEAD)?;
        let before = three.log_in(AHEAD).await?;
        assert_eq!(three.store(BEHIND).end_all("user", "Ada").await?, 1);
        let cycled = three.request(AHEAD, known).await?;
        cycled.cycle_id().await?;
        cycled.save().await?;
        let later = three.log_in(EXACT).await?;
        three.heal().await?;
        for id in [known, before, cycled.id().unwrap()] {
            three.assert_user(id, None).await?;
        }
        assert_eq!(three.kv(EXACT).scan("session/").await?.len(), 1);
        three.assert_user(later, Some("Ada")).await
    });
}

#[test]
fn login_is_valid_on_a_replica_that_receives_it_before_the_latest_ending() {
    Three::run(async |three| {
        three.store(EXACT).end_all("user", "Ada").await?;
        three.isolate(AHEAD)?;
        three.store(BEHIND).end_all("user", "Ada").await?;
        three.world.sleep(SECOND).await;
        let id = three.log_in(EXACT).await?;
        // The value is copied, because the test cannot choose the order in which emitters catch up.
        let key = SessionStore::key(&id);
        let value = three.kv(EXACT).get(&key).await?.unwrap();
        three.kv(AHEAD).put(key, value).ttl(TTL).await?;
        assert_eq!(three.user(AHEAD, id).await?.as_deref(), Some("Ada"));
        three.heal().await?;
        three.assert_user(id, Some("Ada")).await
    });
}

#[test]
fn endings_on_both_sides_of_a_partition_both_hold() {
    Three::run(async |three| {
        three.isolate(AHEAD)?;
        let early = three.log_in(BEHIND).await?;
        three.store(AHEAD).end_all("user", "Ada").await?;
        let between = three.log_in(AHEAD).await?;
        three.store(BEHIND).end_all("user", "Ada").await?;
        three.heal().await?;
        three.assert_user(early, None).await?;
        three.assert_user(between, None).await
    });
}
