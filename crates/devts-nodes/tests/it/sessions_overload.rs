//! Instances that get more logins than they can confirm refuse only the excess, and no logout.

use devts::Result;
use devts::sim::{SimCluster, World};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::{Operate, SECOND};
use devts_nodes::Kv;
use devts_nodes::sessions::SessionStore;
use futures_util::future::{Either, join, select};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;
use tower_sessions::session::Id;

const SESSION_BYTES: usize = 5000;
/// The logins per second that the slowest disk can write.
const CAPACITY: u32 = 50;

async fn log_in(session: &Session) -> Outcome {
    session.insert("user", "x".repeat(SESSION_BYTES)).await.unwrap();
    match session.save().await {
        Ok(()) => Outcome::Served,
        Err(error) if error.to_string().contains("overloaded") => Outcome::Busy,
        Err(_) => Outcome::Unknown,
    }
}

struct Site {
    world: World,
    cluster: SimCluster<Kv>,
}

impl Site {
    /// Runs a test on three instances, the last of which can confirm [`CAPACITY`] logins per second.
    fn run(test: impl AsyncFnOnce(&Site) -> Result) {
        let world = World::new(1);
        let cluster = SimCluster::new(&world, 3, |place| {
            devts::join(place.seeds(), Kv::default()).expect(3).data("kv")
        });
        let site = Site { world, cluster };
        let scenario = async {
            site.cluster.start_together(0..3, 10 * SECOND).await;
            // Checkpoints write each session a second time.
            let speed = 2 * u64::from(CAPACITY) * SESSION_BYTES as u64;
            site.cluster.machine(2).unwrap().disk().set_speed(Some(speed));
            test(&site).await
        };
        site.world.block_on(scenario).unwrap().unwrap();
    }

    fn session(&self, instance: usize, id: Option<Id>) -> Session {
        let store = SessionStore::new(self.cluster.node(instance).unwrap().into());
        Session::new(id, Arc::new(store.ids_from(self.cluster.machine(instance).unwrap())), None)
    }
}

#[test]
#[ignore = "slow"]
fn rush_of_logins_costs_only_the_excess_and_no_logout() {
    Site::run(async |site| {
        let early = site.session(0, None);
        assert_eq!(log_in(&early).await, Outcome::Served);

        let phases = [(6 * CAPACITY, 30), (2, 20)];
        let rush = offer(&site.world, &phases, async |_| log_in(&site.session(0, None)).await);
        let log_out = async {
            site.world.sleep(20 * SECOND).await;
            site.session(0, early.id()).flush().await
        };
        let (calls, logged_out) = join(rush, log_out).await;
        let served = calls.served_in(0..30);
        let [busy, unknown] = [Outcome::Busy, Outcome::Unknown].map(|outcome| calls.count(outcome));
        let summary = format!("{served} served, {busy} refused, {unknown} unconfirmed");
        assert!(served >= 30 * CAPACITY as usize * 8 / 10 && busy > 0, "{summary}");
        assert!(unknown < calls.0.len() / 100, "{summary}");
        assert!(calls.slowest_from(45) < SECOND);
        Ok(logged_out?)
    });
}

/// Asserts that all logins on the second instance succeed, while the visitors of the first wait that long.
fn assert_other_instance_is_spared(timeout: Duration) {
    Site::run(async |site| {
        let visit =
            async |_| match select(pin!(log_in(&site.session(0, None))), site.world.sleep(timeout)).await {
                Either::Left((outcome, _)) => outcome,
                Either::Right(_) => Outcome::Unknown,
            };
        let rush = offer(&site.world, &[(6 * CAPACITY, 20)], visit);
        let few = offer(&site.world, &[(2, 20)], async |_| log_in(&site.session(1, None)).await);
        let (_, few) = join(rush, few).await;
        assert_eq!(few.count(Outcome::Served), few.0.len());
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn rush_of_logins_fails_no_login_of_another_instance() {
    assert_other_instance_is_spared(60 * SECOND);
}

#[test]
#[ignore = "slow"]
fn rush_of_cancelled_logins_fails_no_login_of_another_instance() {
    assert_other_instance_is_spared(SECOND / 2);
}
