//! Tests that rate limits give the same answers while instances come and go.

use super::fleet::{DAY, Fleet, codes, fleet};
use devts::Result;
use devts::sim::{Fault, MachineId};
use devts_fixtures::{MILLISECOND, SECOND, gauge, logs};
use devts_nodes::rate_limit::Decision;
use devts_nodes::{Hub, HubError};
use futures_util::future::{try_join, try_join_all, try_join3};
use std::cell::Cell;
use std::time::Duration;

const USERS: usize = 30;

/// Runs `change` while every key is checked through two hubs at a time. No check may fail, and the allowed
/// checks of a key must count its permits down without a repetition or a hole.
async fn assert_exact_during(fleet: &Fleet, change: impl Future<Output = Result>) -> Result {
    const LIMIT: u32 = 100_000;
    logs::capture();
    let is_done = Cell::new(false);
    let client = async |user: usize| {
        let mut seen = Vec::new();
        while !is_done.get() {
            let limiter = fleet.hub(fleet.world.random() as usize).rate_limiter("api", LIMIT, 366 * DAY);
            match limiter.check(user.to_string()).await? {
                Decision::Allowed { remaining } => seen.push(remaining),
                denied => panic!("{denied:?}"),
            }
            fleet.world.sleep(MILLISECOND * (fleet.world.random() % 40) as u32).await;
        }
        Result::Ok(seen)
    };
    let user = async |user| {
        let (first, second) = try_join(client(user), client(user)).await?;
        let mut seen = [first, second].concat();
        seen.sort_unstable();
        assert!(seen.iter().copied().eq(LIMIT - seen.len() as u32..LIMIT), "user {user}: {seen:?}");
        Result::Ok(())
    };
    let change = async {
        fleet.world.sleep(50 * MILLISECOND).await;
        change.await?;
        fleet.world.sleep(100 * MILLISECOND).await;
        is_done.set(true);
        Ok(())
    };
    // These keys are idle during the change, so only the hand-over in the background can move them.
    assert_eq!(fleet.allowed(USERS).await?, USERS);
    try_join(try_join_all((0..8).map(user)), change).await?;
    assert_eq!(fleet.exhaust(USERS).await?, 4 * USERS);
    assert_eq!(logs::count("rate limit"), 0);
    Ok(())
}

async fn roll(fleet: &Fleet, has_surge: bool) -> Result {
    for _ in 0..fleet.hubs().len() {
        if has_surge {
            fleet.start().await?;
            fleet.stop(0).await?;
        } else {
            fleet.stop(0).await?;
            fleet.start().await?;
        }
    }
    Ok(())
}

#[test]
fn rolling_restart_changes_no_answer() {
    fleet(1, 3, async |fleet| assert_exact_during(fleet, roll(fleet, false)).await);
}

#[test]
#[ignore = "slow"]
fn rolling_restart_with_a_surge_changes_no_answer() {
    for size in [1, 5] {
        fleet(1, size, async |fleet| assert_exact_during(fleet, roll(fleet, true)).await);
    }
}

#[test]
#[ignore = "slow"]
fn scaling_to_twenty_instances_and_to_one_changes_no_answer() {
    fleet(1, 3, async |fleet| {
        let scale = async {
            try_join_all((3..20).map(|_| fleet.start())).await?;
            try_join_all((1..20).map(|_| fleet.stop(0))).await?;
            Ok(())
        };
        assert_exact_during(fleet, scale).await
    });
}

#[test]
#[ignore = "slow"]
fn overlapping_joins_and_stops_change_no_answer() {
    for seed in 1..=6 {
        fleet(seed, 3, async |fleet| {
            let pause =
                |base: u32| fleet.world.sleep(MILLISECOND * (base + fleet.world.random() as u32 % 20));
            let stop = async |_| {
                pause(0).await;
                fleet.stop(0).await
            };
            let start = async |_| {
                pause(990).await;
                fleet.start().await
            };
            let short_lived = async {
                pause(990).await;
                Ok(fleet.join(Hub::default()).await?.stop().await?)
            };
            let change = async {
                try_join3(try_join_all((0..2).map(stop)), try_join_all((0..2).map(start)), short_lived)
                    .await?;
                Ok(())
            };
            assert_exact_during(fleet, change).await
        });
    }
}

#[test]
fn rolling_restart_over_slow_links_with_wrong_wall_clocks_changes_no_answer() {
    fleet(1, 3, async |fleet| {
        let change = async {
            for oldest in 0..3 {
                for machine in 1..3 + oldest {
                    let others: Vec<_> = (0..machine).map(MachineId).collect();
                    fleet.world.apply(&Fault::slow(MachineId(machine), others, 40 * MILLISECOND))?;
                }
                fleet.world.apply(&Fault::WallJump { node: MachineId(oldest), by_ms: 86_400_000 })?;
                fleet.stop(0).await?;
                fleet.start().await?;
            }
            Ok(())
        };
        assert_exact_during(fleet, change).await
    });
}

/// Returns the first `count` keys that the second hub takes over when the first one stops.
fn keys_moving_to_second_hub(fleet: &Fleet, limiter: &str, count: usize) -> Vec<String> {
    let view = fleet.hub(0).node().view();
    let hubs = [0, 1].map(|index| fleet.hub(index).node().id());
    let moves =
        |key: &String| view.owners("hub", format!("{limiter}/{key}")).map(|hub| hub.id).take(2).eq(hubs);
    (0..usize::MAX).map(|key| key.to_string()).filter(moves).take(count).collect()
}

#[test]
fn steady_checks_get_their_buckets_from_the_former_owner_while_another_instance_is_silent() {
    for timeout in [SECOND, 200 * MILLISECOND] {
        fleet(1, 3, async |fleet| {
            let keys = keys_moving_to_second_hub(fleet, "once", 150);
            let limiter = fleet.hub(1).rate_limiter("once", 1, DAY).timeout(timeout);
            try_join_all(keys.iter().map(|key| limiter.check(key))).await?;
            fleet.slow(0, 1..2, 20 * MILLISECOND);
            fleet.fail(2, Fault::power_off);
            let checks = keys.iter().zip(0..).map(async |(key, index)| {
                fleet.world.sleep(200 * MILLISECOND + 10 * MILLISECOND * index).await;
                assert!(!limiter.check(key).await?.is_allowed(), "check {index} within {timeout:?}");
                Result::Ok(())
            });
            let leaver = fleet.hub(0);
            try_join(try_join_all(checks), async { Ok(leaver.node().stop().await?) }).await?;
            Ok(())
        });
    }
}

#[test]
fn reset_fails_if_its_bucket_does_not_arrive_in_time() {
    fleet(1, 3, async |fleet| {
        let user = keys_moving_to_second_hub(fleet, "sms", 1).remove(0);
        let limiter = codes(&fleet.hub(1));
        assert!(limiter.check_n(&user, 5).await?.is_allowed());
        fleet.slow(0, 1..2, 100 * MILLISECOND);
        fleet.fail(2, Fault::power_off);
        let reset = async {
            fleet.world.sleep(1500 * MILLISECOND).await;
            Ok(limiter.clone().timeout(100 * MILLISECOND).reset(&user).await)
        };
        let (reset, ()) = try_join(reset, fleet.stop(0)).await?;
        assert!(matches!(reset, Err(HubError::Unavailable(_))), "{reset:?}");
        fleet.world.sleep(5 * SECOND).await;
        limiter.reset(&user).await?;
        assert!(limiter.check_n(&user, 5).await?.is_allowed());
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn steps_of_a_large_hand_over_share_their_round_trips() {
    const LATENCY: Duration = Duration::from_millis(150);
    let time_to_stop = |keys: usize| {
        let time = Cell::new(Duration::ZERO);
        fleet(1, 2, async |fleet| {
            let limiter = fleet.hub(0).rate_limiter("once", 1, DAY);
            let keys = keys_moving_to_second_hub(fleet, "once", keys);
            for key in &keys {
                assert!(limiter.check(key).await?.is_allowed());
            }
            fleet.slow(0, 1..2, LATENCY);
            let started = fleet.world.now();
            fleet.stop(0).await?;
            time.set(fleet.world.now() - started);
            for key in keys.iter().step_by(100) {
                assert!(!fleet.hub(0).rate_limiter("once", 1, DAY).check(key).await?.is_allowed());
            }
            Ok(())
        });
        time.get()
    };
    let [one_step, four_steps] = [1, 25_000].map(time_to_stop);
    // One step after the other would take at least three more round trips.
    assert!(four_steps < one_step + 3 * 2 * LATENCY, "{one_step:?} and {four_steps:?}");
}

#[test]
fn silent_instance_delays_a_hand_over_without_failing_the_checks_of_other_owners() {
    fleet(1, 3, async |fleet| {
        let survivor = fleet.hub(1);
        let user = keys_moving_to_second_hub(fleet, "sms", 1).remove(0);
        fleet.exhaust(USERS).await?;

        fleet.fail(2, Fault::power_off);
        let checks = async {
            for _ in 0..20 {
                assert!(!codes(&survivor).check(&user).await?.is_allowed());
                fleet.world.sleep(200 * MILLISECOND).await;
            }
            Ok(())
        };
        try_join(checks, fleet.stop(0)).await?;
        Ok(())
    });
}

#[test]
fn joiner_that_is_killed_resets_no_limit() {
    fleet(1, 3, async |fleet| {
        assert_eq!(fleet.exhaust(USERS).await?, 5 * USERS);
        fleet.start().await?;
        fleet.world.sleep(20 * SECOND).await;
        assert_eq!(fleet.allowed(USERS).await?, 0);
        fleet.fail(3, Fault::kill);
        fleet.world.sleep(10 * SECOND).await;
        assert_eq!(fleet.allowed(USERS).await?, 0);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn checks_overtake_a_hand_over_of_many_chunks() {
    const KEYS: usize = 20_000;
    fleet(1, 1, async |fleet| {
        let limiter = |hub| fleet.hub(hub).rate_limiter("once", 1, DAY);
        for key in 0..KEYS {
            assert!(limiter(0).check(key.to_string()).await?.is_allowed());
        }
        fleet.start().await?;
        let successor = limiter(1);
        let checks = async {
            for key in (0..KEYS).step_by(20) {
                assert!(!successor.check(key.to_string()).await?.is_allowed(), "key {key}");
            }
            Ok(())
        };
        try_join(checks, fleet.stop(0)).await?;
        fleet.world.sleep(2 * SECOND).await;
        assert_eq!(gauge(fleet.hub(0).node(), "devts_hub_rate_limit_keys").await, Some(KEYS as u64));
        Ok(())
    });
}

#[test]
fn instances_that_all_stop_do_not_wait_for_each_other() {
    fleet(1, 3, async |fleet| {
        fleet.allowed(USERS).await?;
        let started = fleet.world.now();
        try_join_all((0..3).map(|_| fleet.stop(0))).await?;
        assert!(fleet.world.now() - started < 3 * SECOND);
        Ok(())
    });
}
