//! Tests that a logout or a revocation is not undone by a partition, a power loss or a restore.

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, HISTORY, Three};
use crate::session_requests::{TTL, save_new, sliding};
use devts::sim::{Fault, MachineId, Nodes, SimCluster};
use devts_fixtures::{Operate, SECOND, try_with_world};
use devts_nodes::Kv;
use devts_nodes::backup::Backups;
use devts_nodes::sessions::SessionStore;
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

impl Three {
    async fn assert_refused(&self, node: usize, id: Id) {
        let user = self.user(node, id).await;
        assert!(user.as_ref().is_err_and(|error| error.to_string().contains("cut off")), "{user:?}");
    }

    fn backups(&self) -> Backups {
        Backups::new(self.kv(EXACT).node())
    }
}

#[test]
fn instance_that_is_cut_off_accepts_no_session_until_it_has_all_logouts() {
    Three::run(async |three| {
        let logged_out = three.log_in(AHEAD).await?;
        let kept = three.log_in(AHEAD).await?;
        three.isolate(EXACT)?;
        three.world.sleep(10 * SECOND).await;
        three.request(AHEAD, logged_out).await?.flush().await?;
        three.assert_refused(EXACT, logged_out).await;
        assert!(three.log_in(EXACT).await.is_err());
        assert_eq!(three.user(BEHIND, kept).await?.as_deref(), Some("Ada"));

        three.cluster.apply(&Fault::Heal)?;
        let deadline = three.world.now() + 20 * SECOND;
        let user = loop {
            assert_eq!(three.user(AHEAD, kept).await?.as_deref(), Some("Ada"));
            match three.user(EXACT, logged_out).await {
                Ok(user) => break user,
                Err(error) => assert!(three.world.now() < deadline, "{error}"),
            }
            three.world.sleep(SECOND / 2000).await;
        };
        assert_eq!(user, None, "the session was accepted during the reconnect");
        three.assert_user(kept, Some("Ada")).await
    });
}

#[test]
fn closed_connections_alone_are_no_sign_that_the_others_have_exited() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let alone = Nodes::from(MachineId(EXACT));
        three.cluster.apply(&Fault::Reset { from: alone.others(3), to: alone })?;
        three.isolate(EXACT)?;
        three.world.sleep(10 * SECOND).await;
        three.assert_refused(EXACT, id).await;
        Ok(())
    });
}

#[test]
fn logout_on_an_instance_that_is_cut_off_fails_and_takes_effect_later() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let session = three.request(EXACT, id).await?;
        three.isolate(EXACT)?;
        three.world.sleep(10 * SECOND).await;
        assert!(session.flush().await.is_err(), "the other instances still accept the session");
        assert!(three.store(EXACT).end_all("user", "Grace").await.is_err());
        three.heal().await?;
        three.assert_user(id, None).await
    });
}

#[test]
fn instances_that_have_exited_may_have_restarted_behind_a_partition() {
    for exited in [vec![BEHIND], vec![AHEAD, BEHIND]] {
        Three::run(async |three| {
            let id = three.log_in(EXACT).await?;
            for node in &exited {
                three.cluster.apply(&Fault::kill(MachineId(*node)))?;
            }
            for _ in 0..100 {
                assert_eq!(three.user(EXACT, id).await?.as_deref(), Some("Ada"));
                three.world.sleep(SECOND / 20).await;
            }
            three.isolate(EXACT)?;
            exited.iter().try_for_each(|node| three.cluster.start(*node))?;
            three.world.sleep(30 * SECOND).await;
            three.request(AHEAD, id).await?.flush().await?;
            three.assert_refused(EXACT, id).await;
            Ok(())
        });
    }
}

#[test]
fn paused_instance_accepts_no_session_while_it_catches_up() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let resumes_at = three.world.now() + 20 * SECOND;
        three.cluster.apply(&Fault::Pause { node: MachineId(EXACT), time: 20 * SECOND })?;
        three.world.sleep(10 * SECOND).await;
        // The logout is not in the event history, so the instance needs a snapshot.
        three.request(AHEAD, id).await?.flush().await?;
        for _ in 0..15 {
            three.kv(AHEAD).put("large", vec![0; HISTORY / 10]).await?;
        }
        three.world.sleep(resumes_at - three.world.now()).await;
        let mut was_catching_up = false;
        while three.world.now() < resumes_at + 5 * SECOND {
            if three.kv(EXACT).node().is_catching_up() {
                was_catching_up = true;
                assert!(!matches!(three.user(EXACT, id).await, Ok(Some(_))));
            }
            three.world.sleep(SECOND / 2000).await;
        }
        assert!(was_catching_up);
        three.assert_user(id, None).await
    });
}

/// Cuts `minority` of `count` instances off for longer than the membership remembers a failure, and restarts
/// the first of them if it can rejoin through another. Returns which instances accept a session.
fn serving_after_partition(count: usize, minority: usize) -> Vec<bool> {
    try_with_world(1, async |world| {
        let mut config = devts::Config::lan();
        config.engine.forget_after = 60 * SECOND;
        let cluster = SimCluster::new(world, count, move |place| {
            devts::join(place.seeds(), Kv::default()).config(config.clone()).expect(count).data("kv")
        });
        cluster.start_together(0..count, 5 * SECOND).await;
        let store = |node| Arc::new(SessionStore::new(cluster.node(node).unwrap().into()));
        let id = save_new(Session::new(None, store(0), None), "user", "Ada").await?;
        for (near, far) in (0..minority).flat_map(|near| (minority..count).map(move |far| (near, far))) {
            cluster.apply(&Fault::partition(MachineId(near), MachineId(far)))?;
        }
        world.sleep(10 * SECOND).await;
        if minority > 1 {
            cluster.apply(&Fault::kill(MachineId(0)))?;
            cluster.start_together(0..1, 30 * SECOND).await;
        }
        world.sleep(150 * SECOND).await;
        let mut serving = Vec::new();
        for node in 0..count {
            serving.push(matches!(
                Session::new(Some(id), store(node), None).get_value("user").await,
                Ok(Some(_))
            ));
        }
        Ok(serving)
    })
}

#[test]
#[ignore = "slow"]
fn only_a_side_with_fewer_than_half_of_the_instances_refuses_sessions() {
    assert_eq!(serving_after_partition(2, 1), [true, true]);
    assert_eq!(serving_after_partition(4, 1), [false, true, true, true]);
    assert_eq!(serving_after_partition(4, 2), [true; 4]);
    assert_eq!(serving_after_partition(5, 2), [false, false, true, true, true]);
}

#[test]
fn withdrawn_right_survives_a_power_loss_at_once() {
    for seed in 0..10 {
        try_with_world(seed, async |world| {
            let cluster =
                SimCluster::new(world, 1, |place| devts::join(place.seeds(), Kv::default()).data("kv"));
            cluster.start_together(0..1, 5 * SECOND).await;
            let store = || Arc::new(SessionStore::new(cluster.node(0).unwrap().into()));
            let id = save_new(Session::new(None, store(), sliding(TTL)), "is_admin", true).await?;
            world.sleep(SECOND).await;
            save_new(Session::new(Some(id), store(), sliding(TTL)), "is_admin", false).await?;
            cluster.apply(&Fault::power_off(MachineId(0)))?;
            cluster.start_together(0..1, 5 * SECOND).await;
            assert_eq!(Session::new(Some(id), store(), None).get("is_admin").await?, Some(false));
            Ok(())
        });
    }
}

#[test]
fn replacement_keeps_logouts_revocations_and_live_sessions_and_deletes_later_keys() {
    Three::run(async |three| {
        let kv = three.kv(EXACT);
        let logged_out = three.log_in(AHEAD).await?;
        let changed = three.log_in(AHEAD).await?;
        kv.create("token/leaked", "Ada").await?;
        kv.create("token/kept", "read").await?;
        kv.put_all([("deleted", "1"), ("price", "3")]).everywhere().await?;
        let backup = three.backups().take().await?;

        three.request(AHEAD, logged_out).await?.flush().await?;
        save_new(three.request(AHEAD, changed).await?, "user", "Grace").await?;
        let later = three.log_in(BEHIND).await?;
        kv.revoke(["token/leaked"]).await?;
        kv.update("token/kept", "write").await?;
        kv.delete("deleted").await?;
        kv.put_all([("price", "0"), ("discount", "100")]).everywhere().await?;

        three.backups().replace(&backup).await?;
        three.assert_everywhere("token/leaked", None).await?;
        three.assert_everywhere("discount", None).await?;
        for (key, value) in [("token/kept", "read"), ("deleted", "1"), ("price", "3")] {
            three.assert_everywhere(key, Some(value)).await?;
        }
        three.assert_user(logged_out, None).await?;
        three.assert_user(changed, Some("Grace")).await?;
        three.assert_user(later, Some("Ada")).await
    });
}

#[test]
fn replacement_loses_against_a_revocation_that_has_not_arrived() {
    Three::run(async |three| {
        three.kv(EXACT).create("token", "Ada").everywhere().await?;
        let backup = three.backups().take().await?;
        three.isolate(BEHIND)?;
        three.kv(BEHIND).revoke(["token"]).everywhere().await?;
        three.world.sleep(10 * SECOND).await;
        three.backups().replace(&backup).await?;
        three.heal().await?;
        three.assert_everywhere("token", None).await
    });
}

#[test]
fn backup_contains_no_session() {
    Three::run(async |three| {
        save_new(Session::new(None, Arc::new(three.store(AHEAD)), None), "token", "a-secret").await?;
        three.kv(EXACT).put("zone", "public").everywhere().await?;
        let file = three.backups().take().await?.into_bytes();
        let file = String::from_utf8_lossy(&file);
        assert!(file.contains("public") && !file.contains("a-secret"));
        Ok(())
    });
}
