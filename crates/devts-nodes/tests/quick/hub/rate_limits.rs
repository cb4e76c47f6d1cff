//! Tests of rate limits.

use super::{Scenario, random_faults, scenario, scenario_with};
use devts::Result;
use devts::membership::{Life, View};
use devts::sim::{Fault, MachineId, Run, Shared, Sim};
use devts_fixtures::{HOUR, MILLISECOND, MINUTE, SECOND};
use devts_nodes::rate_limit::{Decision, RateLimiter};
use devts_nodes::{Hub, HubError, HubHandle};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::time::Duration;

fn logins(hub: &HubHandle) -> RateLimiter {
    hub.rate_limiter("login", 5, HOUR)
}

/// Runs `count` concurrent checks of one key through each of `nodes`, and returns how many were allowed.
async fn allowed(s: &Scenario, nodes: &[usize], count: usize) -> Result<usize> {
    let limiters: Vec<_> = nodes.iter().map(|node| logins(&s.hub(*node))).collect();
    let checks = limiters.iter().flat_map(|limiter| (0..count).map(|_| limiter.check("ada")));
    Ok(try_join_all(checks).await?.into_iter().filter(|decision| decision.is_allowed()).count())
}

fn owner(view: &View, key: &str) -> Option<Life> {
    view.owners("hub", format!("login/{key}")).next().map(|member| member.life())
}

/// Returns the three nodes, starting with the owner of the key that `allowed` checks.
fn owner_first(s: &Scenario) -> [usize; 3] {
    let owner = owner(&s.hub(0).node().view(), "ada").unwrap();
    let mut nodes = [0, 1, 2];
    nodes.sort_by_key(|node| s.hub(*node).node().id() != owner.node);
    nodes
}

#[test]
fn limit_is_exact_across_instances_under_overload_and_wrong_clocks() {
    scenario(async |s| {
        assert_eq!(allowed(&s, &[0, 1, 2], 400).await?, 5);
        for node in 0..3 {
            s.apply(Fault::WallJump { node: MachineId(node), by_ms: 86_400_000 * (node as i64 + 1) });
        }
        let Decision::Denied { retry_after } = logins(&s.hub(1)).check("ada").await? else {
            panic!("allowed")
        };
        assert!((11 * MINUTE..=12 * MINUTE).contains(&retry_after), "{retry_after:?}");
        assert_eq!(logins(&s.hub(1)).check("bob").await?, Decision::Allowed { remaining: 4 });
        Ok(())
    });
}

#[test]
fn check_is_allowed_after_retry_after_and_idle_keys_are_freed() {
    scenario(async |s| {
        let limiter = s.hub(0).rate_limiter("login", 1, 3 * SECOND);
        assert!(limiter.check("ada").await?.is_allowed());
        let Decision::Denied { retry_after } = limiter.check("ada").await? else { panic!("allowed") };
        s.sleep(retry_after).await;
        assert!(limiter.check("ada").await?.is_allowed());

        let [owner, ..] = owner_first(&s);
        assert_eq!(s.gauge(owner, "devts_hub_rate_limit_keys").await, 1);
        s.sleep(3 * SECOND).await;
        assert_eq!(s.gauge(owner, "devts_hub_rate_limit_keys").await, 0);
        Ok(())
    });
}

#[test]
fn silent_owner_fails_checks_until_its_successor_allows_one_more_burst() {
    scenario(async |s| {
        let [owner, second, third] = owner_first(&s);
        assert_eq!(allowed(&s, &[second], 10).await?, 5);
        s.apply(Fault::power_off(MachineId(owner)));
        assert!(matches!(logins(&s.hub(second)).check("ada").await, Err(HubError::Unavailable(_))));
        s.sleep(5 * SECOND).await;
        assert_eq!(allowed(&s, &[second, third], 10).await?, 5);
        Ok(())
    });
}

#[test]
fn guest_shares_the_limit_of_the_unnamed_hubs_and_a_named_hub_has_its_own() {
    scenario(async |s| {
        let hub = |machine| {
            devts::join(s.hub(0).node().address(), Hub::default()).runtime(s.cluster.world().machine(machine))
        };
        let guest = HubHandle::from(hub("guest").guest().await?);
        let named = HubHandle::from(hub("named").name("admin").await?);
        assert_eq!(allowed(&s, &[0], 10).await?, 5);
        assert!(!logins(&guest).check("ada").await?.is_allowed());
        assert_eq!(logins(&named).check("ada").await?, Decision::Allowed { remaining: 4 });
        Ok(())
    });
}

#[test]
fn each_side_of_a_partition_enforces_the_limit() {
    scenario(async |s| {
        let [owner, second, third] = owner_first(&s);
        s.isolate(owner).await;
        assert_eq!(allowed(&s, &[owner], 10).await?, 5);
        assert_eq!(allowed(&s, &[second, third], 10).await?, 5);
        s.heal().await;
        assert_eq!(allowed(&s, &[0, 1, 2], 10).await?, 0);
        Ok(())
    });
}

#[test]
fn no_check_fails_while_the_owner_restarts() {
    scenario(async |s| {
        let [owner, second, _] = owner_first(&s);
        let checks = async {
            let mut total = 0;
            for _ in 0..200 {
                total += allowed(&s, &[second], 1).await?;
                s.sleep(5 * MILLISECOND).await;
            }
            Ok(total)
        };
        let restart = async {
            s.sleep(200 * MILLISECOND).await;
            s.restart(owner).await
        };
        let (total, _) = futures_util::future::try_join(checks, restart).await?;
        assert_eq!(total, 5);
        Ok(())
    });
}

#[test]
fn versions_with_different_limits_each_enforce_their_own() {
    scenario(async |s| {
        let previous = s.hub(0).rate_limiter("login", 5, HOUR);
        let upgraded = s.hub(1).rate_limiter("login", 2, HOUR);
        let mut allowed = [0, 0];
        for _ in 0..10 {
            allowed[0] += u32::from(previous.check("ada").await?.is_allowed());
            allowed[1] += u32::from(upgraded.check("ada").await?.is_allowed());
        }
        assert_eq!(allowed, [5, 2]);
        Ok(())
    });
}

#[test]
fn flood_of_keys_is_refused_and_does_not_reset_a_limit() {
    let small = || Hub::default().rate_limit_capacity(20);
    scenario_with(small, async |s| {
        assert_eq!(allowed(&s, &[0], 10).await?, 5);
        let mut refused = 0;
        for key in 0..200 {
            refused +=
                u32::from(logins(&s.hub(0)).check(key.to_string()).await == Err(HubError::TooManyKeys));
        }
        assert_eq!(refused, 200 - (3 * 10 - 1));
        assert_eq!(allowed(&s, &[0], 10).await?, 0);
        assert!(s.gauge(0, "devts_hub_rate_limit_overflows").await > 0);
        Ok(())
    });
}

/// The start and end of each allowed check, by key and owner.
type Allowed = BTreeMap<(String, Life), Vec<(Duration, Duration)>>;

#[test]
#[ignore = "slow"]
fn no_owner_exceeds_the_limit_under_random_faults() {
    devts::sim::seeds(6).twice(1).check(|sim: &mut Sim<Hub>| {
        random_faults(sim);
        let allowed = Shared::<Allowed>::default();
        let denied = Shared::new(false);
        for _ in 0..2 {
            let allowed = allowed.clone();
            let denied = denied.clone();
            sim.workload(|run| check_keys(run, allowed, denied));
        }
        sim.sometimes("a check is denied", move || denied.get());
        sim.eventually("each owner kept the limit", Duration::ZERO, move || allowed.with(within_limit));
    });
}

async fn check_keys(run: Run<Hub>, allowed: Shared<Allowed>, denied: Shared<bool>) -> Result {
    while !run.is_over() {
        run.sleep(200 * MILLISECOND).await;
        let Some(hub) = run.pick().map(HubHandle::from) else { continue };
        let key = run.below(3).to_string();
        let view = hub.node().view();
        let start = run.now();
        match hub.rate_limiter("login", 3, 6 * SECOND).check(&key).await {
            // If the view changed during the check, its owner is unknown.
            Ok(Decision::Allowed { .. }) if hub.node().view().version() == view.version() => {
                let Some(owner) = owner(&view, &key) else { continue };
                allowed.with(|allowed| allowed.entry((key, owner)).or_default().push((start, run.now())));
            }
            Ok(Decision::Denied { .. }) => denied.set(true),
            Ok(_) | Err(HubError::Unavailable(_) | HubError::Turn(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn within_limit(allowed: &mut Allowed) -> std::result::Result<(), String> {
    // One permit every 2 s, on a clock that may be fast by a twelfth.
    let interval = 2 * SECOND * 12 / 13;
    for (key, checks) in allowed.iter() {
        for (start, end) in checks.iter().flat_map(|first| checks.iter().map(|last| (first.0, last.1))) {
            let count = checks.iter().filter(|check| start <= check.0 && check.1 <= end).count() as u32;
            if interval * count.saturating_sub(3) > end.saturating_sub(start) {
                return Err(format!("{key:?} was allowed {count} times from {start:?} to {end:?}"));
            }
        }
    }
    Ok(())
}

#[test]
fn hub_that_has_stepped_aside_decides_nothing_and_gets_the_current_bucket_back() {
    scenario(async |s| {
        let [hung, first, second] = owner_first(&s);
        let hang = s.hub(hung).node().call(|_, cx| Box::pin(cx.sleep(100 * SECOND)));
        s.cluster.world().spawn(async move { hang.await.unwrap() });
        s.sleep(SECOND).await;
        assert!(allowed(&s, &[first], 1).await.is_err());
        s.sleep(80 * SECOND).await;
        assert_eq!(allowed(&s, &[first, second, hung], 10).await?, 5);
        for _ in 0..400 {
            s.sleep(100 * MILLISECOND).await;
            assert_eq!(allowed(&s, &[hung, first, second], 1).await?, 0);
        }
        assert_eq!(owner_first(&s)[0], hung);
        Ok(())
    });
}
