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
