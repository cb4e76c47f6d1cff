//! Tests of empty sessions, and of the capacity of the sessions and of the map.

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, Three};
use crate::session_requests::{TTL, save_new, sliding};
use devts::Result;
use devts::sim::{Fault, MachineId, SimCluster, World};
use devts_fixtures::{Operate, SECOND, logs, try_with_world};
use devts_nodes::sessions::SessionStore;
use devts_nodes::{Kv, KvConfig, KvHandle, Limits, Services};
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

const MAP: Limits = Limits { entries: 80, bytes: 80_000 };
/// The default capacity of the sessions in such a map.
const SESSIONS: usize = MAP.entries;

/// Instances with a small map. The clock of the first one is a day behind.
struct Small {
    world: World,
    cluster: SimCluster<Kv>,
}

impl Small {
    fn run<F: Future<Output = Result>>(count: usize, test: impl FnOnce(Small) -> F) {
        logs::capture();
        try_with_world(1, async |world| {
            let cluster = SimCluster::new(world, count, move |place| {
                let kv = Kv::new(KvConfig { limits: MAP, ..KvConfig::default() });
                devts::join(place.seeds(), kv).expect(count).data("kv")
            });
            cluster.apply(&Fault::WallJump { node: MachineId(0), by_ms: -86_400_000 })?;
            cluster.start_together(0..count, 10 * SECOND).await;
            test(Small { world: world.clone(), cluster }).await
        });
    }

    fn kv(&self, node: usize) -> KvHandle {
        KvHandle::from(self.cluster.node(node % self.cluster.len()).unwrap()).with_reserved_keys()
    }

    fn session(&self, node: usize, id: Option<Id>) -> Session {
        Session::new(id, Arc::new(SessionStore::new(self.kv(node))), None)
    }

    async fn start_session(&self, node: usize, key: &str, value: &str) -> Result<Id> {
        save_new(self.session(node, None), key, value).await
    }

    async fn crawl(&self, requests: usize, token: &str) -> Result {
        for request in 0..requests {
            self.start_session(request, "csrf", token).await?;
        }
        Ok(())
    }

    async fn is_logged_in(&self, node: usize, id: Id) -> Result<bool> {
        Ok(self.session(node, Some(id)).get::<String>("user").await?.is_some())
    }

    /// Logs in users, each of whom makes a second request.
    async fn regulars(&self, count: usize) -> Result<Vec<Id>> {
        let mut ids = Vec::new();
        for user in 0..count {
            ids.push(self.start_session(user, "user", "regular").await?);
            assert!(self.is_logged_in(user + 1, ids[user]).await?);
        }
        Ok(ids)
    }

    async fn assert_converged(&self, sessions: usize) -> Result {
        self.world.sleep(3 * SECOND).await;
        let expected = self.kv(0).scan("session/").await?;
        assert_eq!(expected.len(), sessions);
        for node in 1..self.cluster.len() {
            assert!(self.kv(node).scan("session/").await? == expected, "node {node} has other sessions");
        }
        Ok(())
    }

    async fn counter(&self, name: &str) -> Result<u64> {
        let mut total = 0;
        for node in self.cluster.running() {
            let counters = node.stats().await?.custom_counters;
            total += counters.iter().find(|counter| counter.name == name).map_or(0, |counter| counter.value);
        }
        Ok(total)
    }

    async fn used_percent(&self, bound: &str) -> Result<Option<u64>> {
        let gauges = self.kv(0).node().stats().await?.labeled_gauges;
        Ok(gauges.iter().find_map(|gauge| gauge.series.get(bound).copied()))
    }
}

impl Three {
    /// Does what the middleware does for a 404 with `with_always_save`, and returns the new cookie.
    async fn replace_cookie(&self, cookie: Id) -> Result<Id> {
        let session = Session::new(Some(cookie), Arc::new(self.store(EXACT)), sliding(TTL));
        session.save().await?;
        session.save().await?;
        assert_ne!(session.id(), Some(cookie));
        Ok(session.id().unwrap())
    }

    /// Logs in without loading the session.
    async fn clear_and_log_in(&self, node: usize, cookie: Id) -> Result {
        let session = Session::new(Some(cookie), Arc::new(self.store(node)), sliding(TTL));
        session.clear().await;
        session.insert("user", "Ada").await?;
        Ok(session.save().await?)
    }
}

#[test]
fn login_with_clear_works_on_an_issued_id_and_fails_on_any_other() {
    Three::run(async |three| {
        let expired = three.log_in(AHEAD).await?;
        three.world.sleep(2 * TTL).await;
        for cookie in [expired, Id(7)] {
            let issued = three.replace_cookie(cookie).await?;
            three.clear_and_log_in(BEHIND, issued).await?;
            three.assert_user(issued, Some("Ada")).await?;

            let error = three.clear_and_log_in(BEHIND, cookie).await.unwrap_err();
            assert!(error.to_string().contains("call `flush`"), "{error}");
            three.assert_user(cookie, None).await?;
        }
        Ok(())
    });
}

#[test]
fn logout_wins_over_a_login_with_clear() {
    Three::run_always_serving(async |three| {
        let issued = three.replace_cookie(Id(7)).await?;
        let emptied = three.request(EXACT, three.log_in(EXACT).await?).await?;
        emptied.clear().await;
        emptied.save().await?;
        three.isolate(AHEAD)?;
        let ids = [issued, emptied.id().unwrap()];
        for id in ids {
            Session::new(Some(id), Arc::new(three.store(BEHIND)), sliding(TTL)).flush().await?;
            three.clear_and_log_in(EXACT, id).await?;
            three.clear_and_log_in(AHEAD, id).await?;
        }
        three.heal().await?;
        for id in ids {
            three.assert_user(id, None).await?;
        }
        Ok(())
    });
}

#[test]
fn emptied_session_can_get_data_again() {
    Three::run(async |three| {
        let id = three.log_in(AHEAD).await?;
        let session = three.request(BEHIND, id).await?;
        session.remove_value("user").await?;
        session.save().await?;
        session.insert("user", "Grace").await?;
        session.save().await?;
        three.assert_user(id, Some("Grace")).await?;

        session.clear().await;
        session.save().await?;
        three.clear_and_log_in(EXACT, id).await?;
        three.assert_user(id, Some("Ada")).await
    });
}

#[test]
fn upgrade_of_a_full_map_evicts_nothing_and_then_empty_sessions_first() {
    Small::run(1, async |small| {
        let users = SESSIONS as i128 - 10;
        for id in 0..SESSIONS as i128 - 1 {
            let value = if id < users { r#"{"data":{"user":"Ada"}}"# } else { r#"{"data":{}}"# };
            small.kv(0).create(format!("session/{}", Id(id)), value).ttl(TTL).await?;
        }
        small.crawl(1, "token").await?;
        assert_eq!(small.counter("devts_kv_evicted_total").await?, 0);
        small.crawl(20, "token").await?;
        for id in 0..users {
            assert!(small.is_logged_in(0, Id(id)).await?);
        }
        Ok(())
    });
}

#[test]
fn sessions_do_not_fill_the_map_of_a_worker() -> Result {
    devts::block_on(async {
        let process = devts::Process::temporary()?;
        let builder = Services::builder().kv_config(KvConfig { limits: MAP, ..KvConfig::default() });
        let kv = builder.start(&process).await?.kv().with_reserved_keys();
        kv.node().sleep(SECOND / 5).await;
        kv.put_all((0..SESSIONS).map(|key| (format!("session/~{key}"), "{}"))).await?;
        kv.put("flag", "on").await?;
        process.stop().await
    })
}

#[test]
fn request_with_a_made_up_cookie_stores_nothing() {
    Three::run(async |three| {
        let mut before = None;
        for cookie in 0..3 {
            three.replace_cookie(Id(cookie)).await?;
            // The first request stores the secret that signs the ids.
            let emitted = three.events_emitted().await?;
            assert_eq!(*before.get_or_insert(emitted), emitted);
        }
        assert_eq!(three.kv(EXACT).scan("session/").await?, []);
        Ok(())
    });
}

#[test]
fn session_that_was_saved_empty_can_get_data_in_the_same_request() {
    Three::run(async |three| {
        let session = Session::new(None, Arc::new(three.store(EXACT)), sliding(TTL));
        session.save().await?;
        let id = session.id().unwrap();
        for user in ["Ada", "Grace"] {
            session.insert("user", user).await?;
            session.save().await?;
            three.assert_user(id, Some(user)).await?;
        }
        Ok(())
    });
}

#[test]
fn emptied_session_is_logged_out() {
    Three::run(async |three| {
        for clears in [false, true] {
            let id = three.log_in(AHEAD).await?;
            let slow = three.request(AHEAD, id).await?;
            let session = three.request(BEHIND, id).await?;
            match clears {
                true => session.clear().await,
                false => _ = session.remove_value("user").await?,
            }
            session.save().await?;
            slow.insert("cart", 1).await?;
            slow.save().await?;
            three.assert_user(id, None).await?;
        }
        Ok(())
    });
}

fn crawler_displaces_only_its_own_sessions(instances: usize) {
    Small::run(instances, async |small| {
        let mut users = small.regulars(20).await?;
        users.push(small.start_session(0, "user", "has not come back yet").await?);
        small.crawl(2 * SESSIONS, "token").await?;
        users.push(small.start_session(0, "user", "logs in at the bound").await?);
        small.crawl(SESSIONS, "token").await?;
        small.kv(0).put("flag/block-crawlers", "on").await?;
        small.assert_converged(SESSIONS).await?;
        for id in users {
            assert!(small.is_logged_in(1, id).await?);
        }
        assert_eq!(small.counter("devts_kv_evicted_total").await?, 22 + 2 * SESSIONS as u64);
        assert_eq!(small.counter("devts_kv_evicted_in_use_total").await?, 0);
        assert_eq!(small.used_percent("sessions").await?, Some(100));
        assert!(logs::count("evicting keys under \"session/\" that are unused") > 0);
        Ok(())
    });
}

#[test]
fn crawler_displaces_only_its_own_sessions_on_one_instance() {
    crawler_displaces_only_its_own_sessions(1);
}

#[test]
#[ignore = "slow"]
fn crawler_displaces_only_its_own_sessions_on_many_instances() {
    [3, 5, 20].into_iter().for_each(crawler_displaces_only_its_own_sessions);
}

#[test]
fn large_sessions_are_evicted_by_their_size() {
    Small::run(1, async |small| {
        let user = small.start_session(0, "user", "Ada").await?;
        small.crawl(30, &"x".repeat(10_000)).await?;
        small.assert_converged(1 + 7).await?;
        assert!(small.is_logged_in(0, user).await?);
        let oversized = small.start_session(0, "csrf", &"x".repeat(90_000)).await;
        assert!(oversized.is_err(), "one session must not evict all others");
        small.assert_converged(1 + 7).await
    });
}

#[test]
fn new_logins_survive_if_all_other_sessions_are_in_use() {
    Small::run(3, async |small| {
        let regulars = small.regulars(SESSIONS).await?;
        small.world.sleep(SECOND).await;
        let first = small.start_session(0, "user", "Ada").await?;
        small.crawl(20, "token").await?;
        assert!(small.is_logged_in(1, first).await?);
        assert_eq!(small.counter("devts_kv_evicted_in_use_total").await?, 2);
        assert!(!small.is_logged_in(1, regulars[0]).await? && small.is_logged_in(1, regulars[2]).await?);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn sessions_return_to_their_capacity_after_a_partition_and_a_restart() {
    // Only an even split leaves both sides with sessions.
    Small::run(2, async |small| {
        let regulars = small.regulars(5).await?;
        small.cluster.apply(&Fault::isolate(MachineId(0), 2))?;
        small.crawl(3 * SESSIONS, "token").await?;
        small.cluster.apply(&Fault::Heal)?;
        small.world.sleep(20 * SECOND).await;
        small.cluster.apply(&Fault::power_off(MachineId(0)))?;
        small.cluster.start_and_wait(0, 20 * SECOND).await;
        small.crawl(1, "token").await?;
        small.assert_converged(SESSIONS).await?;
        for id in regulars {
            assert!(small.is_logged_in(0, id).await?);
        }
        Ok(())
    });
}

#[test]
fn map_that_fills_up_is_announced_and_stops_no_login() {
    Small::run(1, async |small| {
        for key in 0..MAP.entries {
            small.kv(0).put(key.to_string(), "").await?;
            small.world.sleep(SECOND).await;
            assert_eq!(logs::count("`kv_keys` is at") > 0, key + 1 >= MAP.entries * 8 / 10, "key {key}");
        }
        assert_eq!(small.used_percent("kv_keys").await?, Some(100));
        assert!(small.kv(0).put("one more", "").await.is_err());
        let id = small.start_session(0, "user", "Ada").await?;
        assert!(small.is_logged_in(0, id).await?);
        assert_eq!(SessionStore::new(small.kv(0)).end_all("user", "Ada").await?, 1);
        Ok(())
    });
}

#[test]
fn capacity_applies_to_every_store_of_the_node() {
    Small::run(1, async |small| {
        small.crawl(10, "token").await?;
        _ = SessionStore::new(small.kv(0)).capacity(Limits { entries: 4, ..MAP });
        small.crawl(1, "token").await?;
        small.assert_converged(4).await
    });
}

#[test]
fn services_pass_the_capacity_on() -> Result {
    devts::block_on(async {
        let process = devts::Process::temporary()?;
        let builder = Services::builder().session_capacity(Limits { entries: 3, ..MAP });
        let services = builder.start(&process).await?;
        for _ in 0..5 {
            let session = Session::new(None, Arc::new(services.sessions()), None);
            session.insert("csrf", "token").await?;
            session.save().await?;
        }
        assert_eq!(services.kv().with_reserved_keys().scan("session/").await?.len(), 3);
        process.stop().await
    })
}

#[test]
fn policies_of_services_hold_from_the_first_moment() {
    logs::capture();
    try_with_world(1, async |world| {
        let machine = world.machine("a");
        let capacity = Limits { entries: 2 * MAP.entries, ..MAP };
        let start = async || {
            let process = devts::Process::new(()).with_data("data").with_runtime(machine.clone());
            let builder = Services::builder().kv_config(KvConfig { limits: MAP, ..KvConfig::default() });
            let services = builder.session_capacity(capacity.clone()).start(&process).await?;
            Result::Ok((process, services.kv().with_reserved_keys()))
        };
        // These writes bypass the session store, which would install the policies.
        let (process, kv) = start().await?;
        let fsyncs = machine.disk().counts().syncs;
        for number in 0..=capacity.entries {
            kv.create(format!("session/~{number}"), "{}").await?;
        }
        assert!(machine.disk().counts().syncs - fsyncs < capacity.entries as u64 / 2);
        process.stop().await?;

        // A node first checks its bounds while it joins, before any task can reach it.
        let (process, kv) = start().await?;
        let usage = kv.inspect(|map, _| map.quota_usage("session/")).await?.unwrap();
        assert_eq!((usage.used.entries, &usage.limits), (capacity.entries, &capacity));
        world.sleep(SECOND).await;
        assert_eq!(logs::count("`kv_keys` is at"), 0, "the sessions were counted against the map");
        process.stop().await
    });
}

/// Gives the test access to the services of an instance.
struct Instance(Services);

#[devts::node("instance")]
impl devts::Node for Instance {}

#[test]
fn replicated_sessions_do_not_fill_the_map_of_a_worker() {
    try_with_world(1, async |world| {
        let cluster = SimCluster::of_processes(world, 3, async |process, _| {
            let builder = Services::builder().kv_config(KvConfig { limits: MAP, ..KvConfig::default() });
            let services = builder.start(&process).await?;
            Ok(process.join(Instance(services)))
        });
        cluster.start_together(0..3, 10 * SECOND).await;
        let web = cluster.node(0).unwrap().with(|instance, _| instance.0.sessions()).await?;
        let worker =
            cluster.node(1).unwrap().with(|instance, _| instance.0.kv().with_reserved_keys()).await?;
        for user in 0..SESSIONS {
            let session = Session::new(None, Arc::new(web.clone()), None);
            session.insert("user", user).await?;
            session.save().await?;
        }
        worker.put_all((0..MAP.entries).map(|key| (key.to_string(), ""))).await?;
        assert_eq!(worker.scan("").await?.len(), SESSIONS + MAP.entries);
        Ok(())
    });
}
