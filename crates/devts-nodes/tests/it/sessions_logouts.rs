//! Tests of the tombstones of logouts and deletes: which ones are written, and for how long they are kept.

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, Three};
use crate::session_requests::{TTL, sliding};
use devts::Result;
use devts::sim::{Fault, MachineId};
use devts_fixtures::{MINUTE, SECOND, logs};
use devts_nodes::Entry;
use devts_nodes::sessions::SessionStore;
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

/// The number of tombstones of one cause that a map always keeps.
const KEPT: usize = 100_000;
const BATCH: usize = 1000;

impl Three {
    pub(crate) async fn entries(&self, node: usize) -> Result<usize> {
        Ok(self.kv(node).node().with(|kv, _| kv.store().entries()).await?)
    }

    /// Writes and deletes more keys than the map always keeps tombstones for.
    async fn delete_many(&self, node: usize) -> Result {
        for batch in 0..=KEPT / BATCH {
            let keys = move || (0..BATCH).map(move |key| format!("{batch}/{key}"));
            self.kv(node).put_all(keys().map(|key| (key, ""))).await?;
            self.kv(node).node().with(move |kv, cx| kv.write(keys().map(|key| (key, None)), cx)).await??;
            self.world.sleep(SECOND / 100).await;
        }
        Ok(())
    }

    /// Revokes, or else deletes, as many unknown keys as the map always keeps tombstones for.
    async fn remove_many_unknown(&self, node: usize, revokes: bool) -> Result {
        for batch in 0..KEPT / BATCH {
            let keys = (0..BATCH).map(move |key| format!("{revokes}/{batch}/{key}"));
            if revokes {
                self.kv(node).revoke(keys).await?;
            } else {
                self.kv(node).node().with(move |kv, cx| kv.write(keys.map(|key| (key, None)), cx)).await??;
            }
            self.world.sleep(SECOND / 100).await;
        }
        self.world.sleep(SECOND).await;
        Ok(())
    }

    async fn has_tombstone(&self, node: usize, key: &'static str) -> Result<bool> {
        Ok(self.kv(node).inspect(move |map, _| map.entry(key).is_some_and(Entry::is_delete)).await?)
    }

    async fn discarded_revocations(&self, node: usize) -> Result<u64> {
        self.counter(node, "devts_kv_revocations_discarded_total").await
    }

    async fn counter(&self, node: usize, name: &str) -> Result<u64> {
        let counters = self.kv(node).node().stats().await?.custom_counters;
        let counter = counters.iter().find(|counter| counter.name == name);
        Ok(counter.map_or(0, |counter| counter.value))
    }
}

#[test]
fn login_and_made_up_cookie_leave_no_tombstone() {
    Three::run(async |three| {
        three.isolate(AHEAD)?;
        for cookie in [None, Some(Id(7))] {
            let login = Session::new(cookie, Arc::new(three.store(EXACT)), sliding(TTL));
            login.cycle_id().await?;
            login.insert("user", "Ada").await?;
            login.save().await?;
        }
        Session::new(Some(Id(8)), Arc::new(three.store(EXACT)), sliding(TTL)).flush().await?;
        assert_eq!(three.entries(EXACT).await?, 2);
        Ok(())
    });
}

#[test]
fn logout_wins_on_an_instance_that_has_not_received_the_session() {
    Three::run(async |three| {
        three.isolate(AHEAD)?;
        let id = three.log_in(AHEAD).await?;
        Session::new(Some(id), Arc::new(three.store(BEHIND)), sliding(TTL)).flush().await?;
        three.heal().await?;
        three.assert_user(id, None).await
    });
}

#[test]
#[ignore = "slow"]
fn logout_and_delete_outlast_other_deletes_while_an_instance_is_cut_off() {
    Three::run_always_serving(async |three| {
        let id = three.log_in(EXACT).await?;
        three.kv(EXACT).put("token", "read").ttl(TTL).everywhere().await?;
        three.isolate(AHEAD)?;
        three.request(EXACT, id).await?.flush().await?;
        three.kv(EXACT).delete("token").await?;
        three.delete_many(EXACT).await?;
        // The partition lasts longer than the TTL, and the other side keeps both alive.
        for _ in 0..5 {
            three.request(AHEAD, id).await?.save().await?;
            assert!(three.kv(AHEAD).renew("token", TTL).await?);
            three.world.sleep(MINUTE).await;
        }
        three.heal().await?;
        three.assert_user(id, None).await?;
        for node in 0..3 {
            assert_eq!(three.kv(node).get("token").await?, None);
        }

        // With all instances back, only the logout stays in addition to the usual number.
        three.world.sleep(3 * MINUTE).await;
        for node in 0..3 {
            assert_eq!(three.entries(node).await?, KEPT + 1);
        }
        Ok(())
    });
}

/// The second logout is an ordinary delete, as on a node of 0.1.2.
#[test]
#[ignore = "slow"]
fn logout_of_a_session_that_was_not_received_outlasts_deletes_of_unknown_keys() {
    Three::run_always_serving(async |three| {
        three.isolate(AHEAD)?;
        let ids = [three.log_in(AHEAD).await?, three.log_in(AHEAD).await?];
        Session::new(Some(ids[0]), Arc::new(three.store(EXACT)), sliding(TTL)).flush().await?;
        three.kv(EXACT).delete(&SessionStore::key(&ids[1])).await?;
        three.remove_many_unknown(EXACT, false).await?;
        assert_eq!(three.entries(EXACT).await?, KEPT + 2);
        assert_eq!(three.discarded_revocations(EXACT).await?, 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn displaced_revocation_is_counted_and_logged() {
    Three::run(async |three| {
        logs::capture();
        three.isolate(AHEAD)?;
        for key in ["late", "raced"] {
            three.kv(AHEAD).create(key, "").await?;
        }
        three.kv(AHEAD).revoke(["raced"]).await?;
        three.kv(EXACT).revoke(["late", "raced"]).await?;
        three.kv(EXACT).create("known", "").everywhere().await?;
        three.kv(EXACT).revoke(["known"]).await?;
        // This later delete replaces the revocation.
        three.kv(AHEAD).delete("known").await?;
        three.heal().await?;
        // A repetition is no evidence that the key has ever existed.
        for _ in 0..2 {
            three.kv(EXACT).revoke(["unknown"]).await?;
        }
        three.isolate(AHEAD)?;
        three.remove_many_unknown(EXACT, true).await?;

        assert!(!three.has_tombstone(EXACT, "unknown").await?);
        assert_eq!(three.discarded_revocations(EXACT).await?, 1);
        assert!(logs::count("discarded 1 revocations") > 0);
        for key in ["late", "raced", "known"] {
            assert!(three.has_tombstone(EXACT, key).await?, "{key}");
        }
        Ok(())
    });
}

#[test]
fn logout_of_an_id_whose_secret_is_unknown_is_counted_and_logged() {
    Three::run_always_serving(async |three| {
        logs::capture();
        three.isolate(AHEAD)?;
        let session = Session::new(None, Arc::new(three.store(AHEAD)), sliding(TTL));
        session.save().await?;
        session.insert("user", "Ada").await?;
        session.save().await?;
        for (node, ignored) in [(AHEAD, 0), (EXACT, 1)] {
            Session::new(session.id(), Arc::new(three.store(node)), sliding(TTL)).flush().await?;
            assert_eq!(three.counter(node, "devts_sessions_logouts_ignored_total").await?, ignored);
        }
        assert_eq!(logs::count("ignored a logout"), 1);

        three.world.sleep(11 * MINUTE).await;
        Session::new(session.id(), Arc::new(three.store(EXACT)), sliding(TTL)).flush().await?;
        assert_eq!(three.counter(EXACT, "devts_sessions_logouts_ignored_total").await?, 2);
        Ok(())
    });
}

/// `cycle_id` deletes a random id if its request has no session.
#[test]
fn login_without_a_cookie_is_not_reported_as_an_ignored_logout() {
    Three::run(async |three| {
        logs::capture();
        let log_in = async || -> Result {
            let login = Session::new(None, Arc::new(three.store(EXACT)), sliding(TTL));
            login.cycle_id().await?;
            login.insert("user", "Ada").await?;
            Ok(login.save().await?)
        };
        log_in().await?;
        three.kv(AHEAD).node().stop().await?;
        log_in().await?;
        three.cluster.apply(&Fault::kill(MachineId(BEHIND)))?;
        three.world.sleep(10 * SECOND).await;
        log_in().await?;
        assert_eq!(three.counter(EXACT, "devts_sessions_logouts_ignored_total").await?, 0);
        assert_eq!(logs::count("ignored a logout"), 0);
        Ok(())
    });
}
