//! Instances that get more logins than they can confirm refuse only the excess, and no logout.

use crate::common::load::{Outcome, offer};
use devts::Result;
use devts::sim::{SimCluster, World};
use devts_nodes::Kv;
use devts_nodes::sessions::SessionStore;
use futures_util::future::join;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;

const SECOND: Duration = Duration::from_secs(1);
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

#[test]
#[ignore = "slow"]
fn rush_of_logins_costs_only_the_excess_and_no_logout() {
    let world = World::new(1);
    let cluster =
        SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Kv::default()).expect(3).data("kv"));
    let scenario = async {
        (0..3).try_for_each(|instance| cluster.start(instance))?;
        world.sleep(10 * SECOND).await;
        let store = SessionStore::new(cluster.node(0).unwrap().into()).ids_from(cluster.machine(0).unwrap());
        let session = |id| Session::new(id, Arc::new(store.clone()), None);
        let early = session(None);
        assert_eq!(log_in(&early).await, Outcome::Served);

        // Checkpoints write each session a second time.
        cluster.machine(2).unwrap().disk().set_speed(Some(2 * u64::from(CAPACITY) * SESSION_BYTES as u64));
        let rush = offer(&world, &[(6 * CAPACITY, 30), (2, 20)], async |_| log_in(&session(None)).await);
        let log_out = async {
            world.sleep(20 * SECOND).await;
            session(early.id()).flush().await
        };
        let (calls, logged_out) = join(rush, log_out).await;
        let served = calls.served_in(0..30);
        let [busy, unknown] = [Outcome::Busy, Outcome::Unknown].map(|outcome| calls.count(outcome));
        let summary = format!("{served} served, {busy} refused, {unknown} unconfirmed");
        assert!(served >= 30 * CAPACITY as usize * 8 / 10 && busy > 0, "{summary}");
        assert!(unknown < calls.0.len() / 100, "{summary}");
        assert!(calls.slowest_from(45) < SECOND);
        Result::Ok(logged_out?)
    };
    world.block_on(scenario).unwrap().unwrap();
}
