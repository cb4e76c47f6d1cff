//! Tests of ending all sessions of one user.

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, Three};
use crate::session_requests::{TTL, save_new, sliding};
use devts::Result;
use devts_fixtures::{SECOND, logs};
use devts_nodes::sessions::SessionStore;
use serde_json::{Value, json};
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

impl Three {
    async fn start_session(&self, node: usize, key: &str, value: Value) -> Result<Id> {
        save_new(Session::new(None, Arc::new(self.store(node)), sliding(TTL)), key, value).await
    }

    /// Returns the number of sessions that were ended, and that of all warnings about missed ones so far.
    async fn end_all(&self, store: &SessionStore, field: &str, user: Value) -> (usize, usize) {
        let ended = store.end_all(field, user).await.unwrap();
        self.world.sleep(SECOND).await;
        (ended, logs::count("may still be logged in"))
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
    Three::run_always_serving(async |three| {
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
    Three::run_always_serving(async |three| {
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

#[test]
fn user_is_found_by_the_id_in_a_struct() {
    for known in [1, 0] {
        Three::run(async |three| {
            let ada = json!({ "id": 7, "name": "Ada" });
            let mut ended = Vec::new();
            let mut valid = Vec::new();
            for _ in 0..known {
                ended.push(three.start_session(EXACT, "user", ada.clone()).await?);
                valid.push(three.start_session(EXACT, "user", json!({ "id": 8, "team": 7 })).await?);
            }
            three.isolate(AHEAD)?;
            ended.push(three.start_session(AHEAD, "user", ada.clone()).await?);
            assert_eq!(three.store(BEHIND).end_all("user", 7).await?, known);
            valid.push(three.start_session(EXACT, "user", ada).await?);
            three.heal().await?;
            for id in ended.iter().chain(&valid) {
                let user = three.request(AHEAD, *id).await?.get_value("user").await?;
                assert_eq!(user.is_some(), valid.contains(id));
            }
            Ok(())
        });
    }
}

#[test]
fn ending_fails_if_the_stored_form_can_never_match() {
    Three::run(async |three| {
        let cases = [
            ("other_name", vec![json!({ "user_id": 8 })], json!(7)),
            ("tuple", vec![json!([7, "Ada"])], json!(7)),
            ("flag", vec![json!(true)], json!(7)),
            ("nested", vec![json!({ "id": { "oid": 7 } })], json!(7)),
            ("reversed", vec![json!(7)], json!({ "id": 7 })),
            ("mixed", vec![json!(7), json!({ "user_id": 7 })], json!(7)),
        ];
        for (field, stored, user) in cases {
            for value in stored {
                three.start_session(EXACT, field, value).await?;
            }
            let error = three.store(BEHIND).end_all(field, user).await.expect_err(field).to_string();
            assert!(error.contains(field) && error.contains("JSON pointer"), "{error}");
        }
        assert_eq!(three.kv(AHEAD).scan("session/").await?.len(), 6, "the session that matches has ended");

        // The variants of an enum have different forms.
        for value in [json!("Guest"), json!({ "Member": 7 }), json!({ "Admin": 7 })] {
            three.start_session(EXACT, "role", value).await?;
        }
        assert_eq!(three.store(BEHIND).end_all("role", json!({ "Member": 7 })).await?, 1);
        Ok(())
    });
}

#[test]
fn ending_warns_only_if_it_may_have_missed_the_user() {
    logs::capture();
    Three::run(async |three| {
        let store = three.store(EXACT);
        let end = async |field, user| three.end_all(&store, field, user).await;
        three.start_session(EXACT, "csrf", "token".into()).await?;
        assert_eq!(end("user", json!(7)).await, (0, 0));
        three.start_session(EXACT, "user", json!({ "id": 7, "team": 8 })).await?;
        assert_eq!(end("user", json!(8)).await, (0, 0));
        assert_eq!(end("user_id", json!(7)).await, (0, 1));
        assert_eq!(end("user", json!({ "id": 7, "team": 9 })).await, (0, 2));
        assert_eq!(end("user", json!({ "id": 7, "team": 8 })).await, (1, 2));
        three.start_session(EXACT, "user", json!({ "id": 7, "name": "ada" })).await?;
        assert_eq!(end("user", json!("ada")).await, (0, 3));
        Ok(())
    });
}

#[test]
fn ending_warns_of_a_wrong_field_that_sessions_do_have() {
    logs::capture();
    Three::run(async |three| {
        let store = three.store(EXACT);
        let end = async |field, user| three.end_all(&store, field, user).await;
        let login = json!({ "user_id": 7, "team": 3, "auth_hash": vec![9; 32] });
        three.start_session(EXACT, "login", login).await?;
        three.start_session(EXACT, "name", "grace".into()).await?;
        three.start_session(EXACT, "user", "ada".into()).await?;
        assert_eq!(end("user", json!("bob")).await, (0, 0), "no session mentions this user");
        assert_eq!(end("/login/user_id", json!(9)).await, (0, 0), "a byte of a hash is no id");
        assert_eq!(end("name", json!("ada")).await, (0, 1));
        assert_eq!(end("/login/team", json!(7)).await, (0, 2));

        // After a login handler has changed its key, a user has sessions with both.
        three.start_session(EXACT, "account", "ada".into()).await?;
        assert_eq!(end("account", json!("ada")).await, (1, 3));
        assert_eq!(end("/login/team", json!(3)).await, (1, 3));
        Ok(())
    });
}

/// `axum-login` stores a hash of the password at the login, and flushes a session whose hash is outdated.
#[test]
fn password_change_with_axum_login_keeps_the_current_session() {
    const KEY: &str = "axum-login.data";
    Three::run(async |three| {
        let login = |hash: u8| json!({ "user_id": 7, "auth_hash": [hash] });
        let other = three.start_session(AHEAD, KEY, login(1)).await?;
        let id = three.start_session(AHEAD, KEY, login(1)).await?;
        let current = three.request(EXACT, id).await?;
        let concurrent = three.request(BEHIND, id).await?;

        assert_eq!(three.store(EXACT).end_others(SessionStore::AXUM_LOGIN_USER, 7, &current).await?, 1);
        concurrent.flush().await?;
        current.insert(KEY, login(2)).await?;
        current.cycle_id().await?;
        current.save().await?;
        for (id, expected) in [(other, None), (id, None), (current.id().unwrap(), Some(login(2)))] {
            assert_eq!(three.request(BEHIND, id).await?.get_value(KEY).await?, expected);
        }
        Ok(())
    });
}
