//! Tests of rate limits in a cluster with hubs of the last release, which know only single checks.

use super::fleet::{DAY, Fleet, codes, fleet};
use super::{MILLISECOND, SECOND};
use crate::logs;
use devts::errors::RequestError;
use devts::{Bytes, Event, Node, NodeHandle, Result};
use devts_nodes::rate_limit::Decision;
use devts_nodes::{Hub, HubError, HubHandle};
use futures_util::future::{try_join, try_join_all};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const USERS: usize = 20;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("hub.rate_limit.check", codec = "cbor", reply = Verdict)]
struct Check {
    limiter: String,
    limit: u32,
    period: Duration,
    key: Bytes,
}

#[derive(Serialize, Deserialize)]
enum Verdict {
    Allowed { remaining: u32 },
    Denied { retry_after: Duration },
    TooManyKeys,
}

/// Speaks the protocol of the last release. Its buckets do not refill, because the tests are short.
#[derive(Default)]
struct OldHub(BTreeMap<Vec<u8>, u32>);

#[devts::node("hub")]
impl Node for OldHub {
    #[on]
    fn check(&mut self, check: Check) -> Verdict {
        let remaining = self.0.entry(check.key.to_vec()).or_insert(check.limit);
        if *remaining == 0 {
            return Verdict::Denied { retry_after: check.period / check.limit };
        }
        *remaining -= 1;
        Verdict::Allowed { remaining: *remaining }
    }
}

/// Checks each key once as the last release does, and returns how many checks were allowed.
async fn allowed_through(old: &NodeHandle<OldHub>) -> Result<usize> {
    let checks = (0..USERS).map(|user| {
        let check = Check { limiter: "sms".into(), limit: 5, period: DAY, key: user.to_string().into() };
        old.request_owner("hub", format!("sms/{user}"), check).timeout(SECOND).idempotent()
    });
    Ok(try_join_all(checks)
        .await?
        .iter()
        .filter(|verdict| matches!(verdict, Verdict::Allowed { .. }))
        .count())
}

/// Starts an old hub, takes two permits of each key there, and adds two new hubs.
async fn begin_upgrade(fleet: &Fleet) -> Result<NodeHandle<OldHub>> {
    let old = fleet.join(OldHub::default()).await?;
    fleet.world.sleep(SECOND).await;
    assert_eq!(allowed_through(&old).await? + allowed_through(&old).await?, 2 * USERS);
    try_join_all((0..2).map(|_| fleet.start_with(vec![old.address()], Hub::default()))).await?;
    Ok(old)
}

#[test]
fn both_releases_enforce_one_limit_which_survives_the_old_hub() {
    logs::capture();
    fleet(1, 0, async |fleet| {
        let old = begin_upgrade(fleet).await?;
        let mut total = 0;
        for _ in 0..4 {
            let (through_old, through_new) = try_join(allowed_through(&old), fleet.allowed(USERS)).await?;
            total += through_old + through_new;
        }
        assert_eq!(total, 3 * USERS);
        old.stop().await?;
        assert_eq!(fleet.allowed(USERS).await?, 0);
        assert_eq!(logs::count("WARN"), 0);
        Ok(())
    });
}

#[test]
fn rollback_fails_no_check_and_resets_no_limit_that_an_old_hub_has_seen() {
    fleet(1, 0, async |fleet| {
        let old = begin_upgrade(fleet).await?;
        assert_eq!(fleet.exhaust(USERS).await?, 3 * USERS);
        let checks = async {
            for _ in 0..150 {
                assert_eq!(allowed_through(&old).await?, 0);
                fleet.world.sleep(12 * MILLISECOND).await;
            }
            Ok(())
        };
        let roll_back = async {
            fleet.stop(0).await?;
            fleet.stop(0).await
        };
        try_join(checks, roll_back).await?;
        assert_eq!(allowed_through(&old).await?, 0);
        Ok(())
    });
}

#[test]
fn costs_refunds_and_resets_work_while_an_old_hub_runs() {
    fleet(1, 0, async |fleet| {
        let _old = begin_upgrade(fleet).await?;
        for user in 0..USERS {
            let limiter = codes(&fleet.hub(user));
            let key = user.to_string();
            assert!(!limiter.check_n(&key, 4).await?.is_allowed());
            assert_eq!(limiter.check_n(&key, 3).await?, Decision::Allowed { remaining: 0 });
            limiter.refund(&key, 1).await?;
            assert_eq!(limiter.check(&key).await?, Decision::Allowed { remaining: 0 });
            limiter.reset(&key).await?;
        }
        assert_eq!(fleet.exhaust(USERS).await?, 5 * USERS);
        Ok(())
    });
}

#[test]
fn guest_of_old_hubs_can_only_take_single_permits() {
    fleet(1, 0, async |fleet| {
        let old = fleet.join(OldHub::default()).await?;
        let guest = devts::join(old.address(), Hub::default()).runtime(fleet.new_machine()).guest().await?;
        let limiter = codes(&HubHandle::from(guest));
        assert_eq!(limiter.check("ada").await?, Decision::Allowed { remaining: 4 });
        let reset = limiter.reset("ada").await;
        assert!(matches!(reset, Err(HubError::Unavailable(RequestError::NoHandler { .. }))), "{reset:?}");
        Ok(())
    });
}

/// Starts an old hub on machine 0 and a new one on machine 1, with no permits taken.
async fn one_of_each(fleet: &Fleet) -> Result<NodeHandle<OldHub>> {
    let old = fleet.join(OldHub::default()).await?;
    fleet.start_with(vec![old.address()], Hub::default()).await?;
    fleet.world.sleep(SECOND).await;
    Ok(old)
}

async fn exhaust_through(old: &NodeHandle<OldHub>) -> Result<usize> {
    Ok(try_join_all((0..5).map(|_| allowed_through(old))).await?.into_iter().sum())
}

/// Checks each key once with `cost` through the first new hub, and returns how many checks were allowed.
async fn allowed_with_cost(fleet: &Fleet, cost: u32) -> Result<usize> {
    let limiter = codes(&fleet.hub(0));
    let decisions = try_join_all((0..USERS).map(|user| limiter.check_n(user.to_string(), cost))).await?;
    Ok(decisions.into_iter().filter(|decision| decision.is_allowed()).count())
}

#[test]
fn cost_of_zero_takes_no_permit_from_either_release() {
    fleet(1, 0, async |fleet| {
        let old = one_of_each(fleet).await?;
        assert_eq!(allowed_with_cost(fleet, 0).await?, USERS);
        assert_eq!([exhaust_through(&old).await?, fleet.exhaust(USERS).await?], [5 * USERS, 0]);
        Ok(())
    });
}

#[test]
fn single_checks_stay_shared_after_a_check_with_a_cost() {
    fleet(1, 0, async |fleet| {
        let old = one_of_each(fleet).await?;
        assert_eq!(allowed_with_cost(fleet, 2).await?, USERS);
        exhaust_through(&old).await?;
        assert_eq!(fleet.exhaust(USERS).await?, 0);
        Ok(())
    });
}

#[test]
fn late_denial_of_an_old_hub_does_not_undo_a_reset() {
    fleet(1, 0, async |fleet| {
        let old = one_of_each(fleet).await?;
        exhaust_through(&old).await?;
        fleet.slow(0, 1..2, 100 * MILLISECOND);
        let resets = (0..USERS).map(async |user| {
            fleet.world.sleep(50 * MILLISECOND).await;
            Ok(codes(&fleet.hub(0)).reset(user.to_string()).await?)
        });
        try_join(fleet.allowed(USERS), try_join_all(resets)).await?;
        assert_eq!(fleet.exhaust(USERS).await?, 5 * USERS);
        Ok(())
    });
}

#[test]
fn cost_is_taken_at_the_new_owner_if_the_key_moves_while_an_old_hub_responds() {
    fleet(1, 0, async |fleet| {
        let old = one_of_each(fleet).await?;
        fleet.start().await?;
        fleet.world.sleep(SECOND).await;
        fleet.slow(0, 2..3, 200 * MILLISECOND);
        let leaver = fleet.hub(1);
        let stop = async {
            fleet.world.sleep(50 * MILLISECOND).await;
            Ok(leaver.node().stop().await?)
        };
        assert_eq!(try_join(allowed_with_cost(fleet, 3), stop).await?.0, USERS);
        assert_eq!(allowed_with_cost(fleet, 3).await?, 0);
        Ok(old.stop().await?)
    });
}

#[test]
fn guest_of_many_old_hubs_needs_one_round_trip_once_it_knows_them() {
    const HUBS: usize = 8;
    const LATENCY: Duration = Duration::from_millis(80);
    fleet(1, 0, async |fleet| {
        let first = fleet.join(OldHub::default()).await?;
        let join = |_| devts::join(first.address(), OldHub::default()).runtime(fleet.new_machine());
        let _others = try_join_all((1..HUBS).map(join).map(IntoFuture::into_future)).await?;
        let guest = devts::join(first.address(), Hub::default()).runtime(fleet.new_machine()).guest().await?;
        fleet.world.sleep(2 * SECOND).await;
        fleet.slow(HUBS, 0..HUBS, LATENCY);
        let limiter = codes(&HubHandle::from(guest));
        assert_eq!(limiter.check("ada").await?, Decision::Allowed { remaining: 4 });
        let started = fleet.world.now();
        assert_eq!(limiter.check("ada").await?, Decision::Allowed { remaining: 3 });
        assert!(fleet.world.now() - started < 4 * LATENCY);
        Ok(())
    });
}
