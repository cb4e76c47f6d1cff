//! Tests of a missing session on an instance that has lost contact with the others.

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, Three};
use crate::session_requests::{TTL, sliding};
use devts::Result;
use devts::sim::{Fault, MachineId};
use devts_fixtures::{MINUTE, SECOND};
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;
use tower_sessions::session::Id;

impl Three {
    async fn assert_cookie_is_kept(&self, node: usize, id: Id) {
        let session = Session::new(Some(id), Arc::new(self.store(node)), sliding(TTL));
        let error = session.get_value("user").await.unwrap_err().to_string();
        assert!(error.contains("cut off"), "{error}");
        assert!(!session.is_empty().await, "the layer deletes the cookie of an empty session");
    }

    async fn assert_login_works(&self, node: usize, cookie: Option<Id>) -> Result {
        let session = Session::new(cookie, Arc::new(self.store(node)), sliding(TTL));
        session.cycle_id().await?;
        session.insert("user", "Grace").await?;
        session.save().await?;
        assert_eq!(self.user(node, session.id().unwrap()).await?.as_deref(), Some("Grace"));
        Ok(())
    }

    /// Returns an id that the store has issued, and of which no replica has a trace.
    async fn forgotten_id(&self) -> Result<Id> {
        let session = Session::new(None, Arc::new(self.store(EXACT)), sliding(Duration::ZERO));
        session.save().await?;
        Ok(session.id().unwrap())
    }
}

#[test]
fn instance_that_is_cut_off_keeps_the_cookie_of_an_unknown_session() {
    Three::run_always_serving(async |three| {
        let known = three.log_in(AHEAD).await?;
        three.isolate(EXACT)?;
        let id = three.log_in(AHEAD).await?;
        three.world.sleep(2 * SECOND).await;
        three.assert_cookie_is_kept(EXACT, id).await;
        assert_eq!(three.user(EXACT, known).await?.as_deref(), Some("Ada"));
        let forgotten = three.forgotten_id().await?;
        assert_eq!(three.user(AHEAD, forgotten).await?, None, "the majority is not cut off");

        three.cluster.apply(&Fault::Heal)?;
        let deadline = three.world.now() + 20 * SECOND;
        let user = loop {
            match three.user(EXACT, id).await {
                Ok(user) => break user,
                Err(error) => assert!(three.world.now() < deadline, "{error}"),
            }
            three.world.sleep(SECOND / 5000).await;
        };
        assert_eq!(user.as_deref(), Some("Ada"), "the session was missing during the reconnect");
        three.heal().await?;
        three.assert_user(forgotten, None).await
    });
}

#[test]
fn instance_that_is_cut_off_keeps_the_cookie_of_a_session_that_was_renewed_elsewhere() {
    Three::run_always_serving(async |three| {
        let id = three.log_in(EXACT).await?;
        three.isolate(EXACT)?;
        three.world.sleep(TTL / 2).await;
        three.request(AHEAD, id).await?.save().await?;
        three.world.sleep(TTL / 2 + 5 * SECOND).await;
        three.assert_cookie_is_kept(EXACT, id).await;
        three.heal().await?;
        three.assert_user(id, Some("Ada")).await
    });
}

#[test]
#[ignore = "slow"]
fn lone_survivor_lets_users_log_in() {
    Three::run_always_serving(async |three| {
        let expired = three.log_in(EXACT).await?;
        three.world.sleep(TTL + 20 * SECOND).await;
        let logged_out = three.log_in(AHEAD).await?;
        three.request(AHEAD, logged_out).await?.flush().await?;
        for node in [AHEAD, BEHIND] {
            three.cluster.apply(&Fault::power_off(MachineId(node)))?;
        }
        three.world.sleep(10 * SECOND).await;
        let empty = Session::new(None, Arc::new(three.store(EXACT)), sliding(TTL));
        empty.save().await?;
        for cookie in [None, Some(Id(7)), Some(logged_out), Some(expired), empty.id()] {
            three.assert_login_works(EXACT, cookie).await?;
        }

        // A login that starts with `flush` loads nothing, so it works with any cookie.
        let login = Session::new(Some(three.forgotten_id().await?), Arc::new(three.store(EXACT)), None);
        login.flush().await?;
        login.insert("user", "Ada").await?;
        login.save().await?;
        assert_eq!(three.user(EXACT, login.id().unwrap()).await?.as_deref(), Some("Ada"));

        let forgotten = three.forgotten_id().await?;
        three.world.sleep(9 * MINUTE).await;
        three.assert_cookie_is_kept(EXACT, forgotten).await;
        three.world.sleep(MINUTE).await;
        three.assert_login_works(EXACT, Some(forgotten)).await
    });
}

#[test]
fn instance_is_not_cut_off_by_others_that_stop_or_are_killed() {
    for is_killed in [false, true] {
        Three::run(async |three| {
            for node in [AHEAD, BEHIND] {
                match is_killed {
                    true => three.cluster.apply(&Fault::kill(MachineId(node)))?,
                    false => three.kv(node).node().stop().await?,
                }
            }
            three.world.sleep(10 * SECOND).await;
            three.assert_login_works(EXACT, Some(three.forgotten_id().await?)).await
        });
    }
}

#[test]
fn request_that_has_waited_for_a_paused_instance_finds_a_new_session() {
    Three::run(async |three| {
        three.log_in(EXACT).await?;
        let resumes_at = three.world.now() + 10 * SECOND;
        three.cluster.apply(&Fault::Pause { node: MachineId(EXACT), time: 10 * SECOND })?;
        three.world.sleep(8 * SECOND).await;
        let id = three.log_in(AHEAD).await?;
        three.world.sleep(resumes_at - three.world.now()).await;
        assert_eq!(three.user(EXACT, id).await?.as_deref(), Some("Ada"));
        Ok(())
    });
}
