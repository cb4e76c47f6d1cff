//! Tests of the session store through `tower_sessions::Session`, on simulated nodes with skewed clocks.

mod cut_off;
mod ended;
mod privacy;

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, Three};
use crate::session_requests::{TTL, sliding};
use devts_fixtures::{MINUTE, SECOND};
use futures_util::future::join;
use std::time::Duration;
use time::OffsetDateTime;
use tower_sessions::session::Record;
use tower_sessions::{Expiry, SessionStore as _};

#[test]
fn login_change_and_logout_are_visible_on_every_instance_at_once() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        three.assert_user(id, Some("Ada")).await?;
        let change = three.request(BEHIND, id).await?;
        change.insert("user", "Grace").await?;
        change.save().await?;
        three.assert_user(id, Some("Grace")).await?;

        let cycle = three.request(EXACT, id).await?;
        cycle.cycle_id().await?;
        cycle.save().await?;
        let new_id = cycle.id().unwrap();
        three.assert_user(id, None).await?;
        three.assert_user(new_id, Some("Grace")).await?;

        let slow = three.request(AHEAD, new_id).await?;
        three.request(BEHIND, new_id).await?.flush().await?;
        slow.insert("cart", 1).await?;
        slow.save().await?;
        three.assert_user(new_id, None).await
    });
}

#[test]
fn session_that_starts_after_a_logout_gets_a_new_id() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let slow = three.request(BEHIND, id).await?;
        let logout = three.request(EXACT, id).await?;
        logout.flush().await?;
        logout.insert("flash", "You are logged out").await?;
        logout.save().await?;
        assert_ne!(logout.id(), Some(id));

        slow.insert("cart", 1).await?;
        slow.save().await?;
        three.assert_user(id, None).await
    });
}

#[test]
fn logout_during_a_partition_succeeds_and_wins_after_it() {
    Three::run_always_serving(async |three| {
        let id = three.log_in(AHEAD).await?;
        three.isolate(AHEAD)?;
        three.request(BEHIND, id).await?.flush().await?;
        assert_eq!(three.user(EXACT, id).await?, None);
        let cut_off = three.request(AHEAD, id).await?;
        cut_off.insert("user", "Grace").await?;
        cut_off.save().await?;
        assert_eq!(three.user(AHEAD, id).await?.as_deref(), Some("Grace"));
        three.heal().await?;
        three.assert_user(id, None).await
    });
}

#[test]
fn logout_fails_but_still_applies_if_a_live_instance_does_not_confirm_it() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let stuck = three.kv(BEHIND);
        let busy = stuck.node().call(|_, cx| Box::pin(cx.sleep(15 * SECOND)));
        let (ended, deleted) = join(busy, three.store(AHEAD).delete(&id)).await;
        ended?;
        assert!(deleted.unwrap_err().to_string().contains("did not confirm"));
        three.world.sleep(SECOND).await;
        three.assert_user(id, None).await
    });
}

#[test]
fn active_session_is_renewed_rarely_and_expires_when_idle() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let before = three.events_emitted().await?;
        for second in 0..150 {
            three.world.sleep(SECOND).await;
            let session = three.request(second % 3, id).await?;
            assert!(session.get::<String>("user").await?.is_some());
            session.save().await?;
        }
        // The first event marks the session as used.
        let renewals = three.events_emitted().await? - before - 1;
        assert!((13..=15).contains(&renewals), "one renewal per tenth of the TTL, but got {renewals}");
        three.world.sleep(TTL - TTL / 10 - SECOND).await;
        three.assert_user(id, Some("Ada")).await?;
        three.world.sleep(TTL / 10 + 2 * SECOND).await;
        three.assert_user(id, None).await
    });
}

#[test]
fn request_that_only_reads_does_not_revert_a_concurrent_change() {
    for is_partitioned in [false, true] {
        Three::run_always_serving(async |three| {
            let id = three.log_in(AHEAD).await?;
            let reader = three.request(AHEAD, id).await?;
            if is_partitioned {
                three.isolate(AHEAD)?;
            }
            let writer = three.request(BEHIND, id).await?;
            writer.insert("user", "Grace").await?;
            writer.save().await?;
            three.world.sleep(TTL / 5).await;
            reader.save().await?;
            three.heal().await?;
            three.assert_user(id, Some("Grace")).await
        });
    }
}

#[test]
fn request_can_revert_its_own_saved_change() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let session = three.request(BEHIND, id).await?;
        for user in ["Grace", "Ada"] {
            session.insert("user", user).await?;
            session.save().await?;
            three.assert_user(id, Some(user)).await?;
        }
        Ok(())
    });
}

#[test]
fn shortened_and_past_expiry_dates_take_effect() {
    Three::run(async |three| {
        let past = Some(Expiry::AtDateTime(OffsetDateTime::UNIX_EPOCH));
        for (expiry, wait) in [(sliding(5 * SECOND), 5 * SECOND), (past, Duration::ZERO)] {
            let id = three.log_in(AHEAD).await?;
            let session = three.request(BEHIND, id).await?;
            session.set_expiry(expiry);
            session.save().await?;
            three.world.sleep(wait).await;
            three.assert_user(id, None).await?;
        }
        Ok(())
    });
}

#[test]
fn create_replaces_an_id_that_is_in_use() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let data = [("user".to_owned(), "Grace".into())].into();
        let mut record = Record { id, data, expiry_date: OffsetDateTime::now_utc() + MINUTE };
        three.store(BEHIND).create(&mut record).await?;
        three.assert_user(id, Some("Ada")).await?;
        three.assert_user(record.id, Some("Grace")).await
    });
}

#[test]
fn oversized_and_too_deeply_nested_sessions_are_refused() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let large = serde_json::Value::from("x".repeat(1 << 20));
        let nested = (0..200).fold(serde_json::Value::Null, |inner, _| vec![inner].into());
        let reserved = serde_json::json!({"$serde_json::private::RawValue": "x"});
        for (value, reason) in [(large, "shorten it"), (nested, "recursion limit"), (reserved, "reserved")] {
            let session = three.request(BEHIND, id).await?;
            session.insert_value("user", value).await?;
            let error = session.save().await.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        three.assert_user(id, Some("Ada")).await
    });
}
