//! Tests of costs, refunds and resets, and of the capacity for keys.

use super::fleet::{DAY, Fleet, codes, fleet};
use devts::Result;
use devts_fixtures::{SECOND, logs};
use devts_nodes::rate_limit::Decision::{Allowed, Denied};
use devts_nodes::{Hub, HubError};
use futures_util::future::try_join_all;

#[test]
fn check_takes_its_whole_cost_or_nothing() {
    fleet(1, 3, async |fleet| {
        let pages = |hub| fleet.hub(hub).rate_limiter("pages", 1000, 1000 * 60 * SECOND);
        assert_eq!(pages(0).check_n("ada", 600).await?, Allowed { remaining: 400 });
        let Denied { retry_after } = pages(1).check_n("ada", 600).await? else { panic!("allowed") };
        assert_eq!(retry_after.as_secs(), 200 * 60 - 1);
        assert_eq!(pages(2).check_n("ada", 0).await?, Allowed { remaining: 400 });
        assert_eq!(pages(2).check("ada").await?, Allowed { remaining: 399 });

        let error = pages(0).check_n("bob", 1001).await.unwrap_err();
        assert_eq!(error, HubError::CostExceedsLimit { cost: 1001, limit: 1000 });
        assert!(!error.is_retryable());
        assert_eq!(pages(0).check_n("bob", 1000).await?, Allowed { remaining: 0 });
        Ok(())
    });
}

#[test]
fn with_refunds_only_failures_count_also_if_they_are_parallel() {
    fleet(1, 3, async |fleet| {
        let log_in = async |hub: usize, is_correct: bool| {
            let failures = codes(&fleet.hub(hub));
            let is_allowed = failures.check("office").await?.is_allowed();
            fleet.world.sleep(SECOND).await;
            if is_allowed && is_correct {
                failures.refund("office", 1).await?;
            }
            Result::Ok(usize::from(is_allowed))
        };
        assert_eq!(log_in(0, false).await?, 1);
        for person in 0..30 {
            assert_eq!(log_in(person, true).await?, 1);
        }
        let guesses = try_join_all((0..50).map(|guess| log_in(guess, false))).await?;
        assert_eq!(guesses.into_iter().sum::<usize>(), 4);
        Ok(())
    });
}

#[test]
fn refund_never_raises_a_bucket_above_its_limit() {
    fleet(1, 1, async |fleet| {
        codes(&fleet.hub(0)).refund("0", 3).await?;
        assert_eq!(fleet.allowed(1).await?, 1);
        codes(&fleet.hub(0)).refund("0", 3).await?;
        assert_eq!(fleet.exhaust(1).await?, 5);
        Ok(())
    });
}

#[test]
fn copy_at_the_former_owner_does_not_undo_a_reset() {
    fleet(1, 2, async |fleet| {
        assert_eq!(fleet.exhaust(20).await?, 100);
        fleet.start().await?;
        for user in 0..20 {
            codes(&fleet.hub(user)).reset(user.to_string()).await?;
        }
        assert_eq!(fleet.allowed(10).await?, 10);
        fleet.stop(2).await?;
        assert_eq!(fleet.exhaust(20).await?, 90);
        Ok(())
    });
}

#[test]
fn limiter_is_announced_at_four_fifths_of_its_share() {
    logs::capture();
    fleet(1, 0, async |fleet| {
        fleet.start_with(Vec::new(), Hub::default().rate_limit_capacity(100)).await?;
        for (keys, percent, warnings) in [(39, 78, 0), (40, 80, 1)] {
            fleet.allowed(keys).await?;
            fleet.world.sleep(2 * SECOND).await;
            let gauges = fleet.hub(0).node().stats().await?.labeled_gauges;
            let usage = gauges.iter().find_map(|gauge| gauge.series.get("rate_limit_keys"));
            assert_eq!((usage, logs::count("rate limiter \"sms\"")), (Some(&percent), warnings));
        }
        Ok(())
    });
}

async fn start_small(fleet: &Fleet) -> Result {
    fleet.start_with(fleet.seeds(), Hub::default().rate_limit_capacity(100)).await?;
    fleet.world.sleep(SECOND).await;
    Ok(())
}

#[test]
fn instance_that_has_taken_over_from_another_accepts_new_keys() {
    fleet(1, 0, async |fleet| {
        start_small(fleet).await?;
        start_small(fleet).await?;
        assert_eq!(fleet.allowed(60).await?, 60);
        fleet.stop(0).await?;
        assert_eq!(fleet.allowed(70).await?, 70);
        Ok(())
    });
}

#[test]
fn flood_during_deployments_resets_no_limit() {
    fleet(1, 0, async |fleet| {
        start_small(fleet).await?;
        start_small(fleet).await?;
        assert_eq!(fleet.exhaust(20).await?, 100);
        for round in 0..5 {
            // The keys of the flood are used as much as those of the victims, and more recently.
            for key in 0..150 {
                let check = codes(&fleet.hub(0)).check_n(format!("{round}/{key}"), 5).await;
                assert!(matches!(check, Ok(Allowed { .. }) | Err(HubError::TooManyKeys)), "{check:?}");
            }
            fleet.stop(0).await?;
            assert!(fleet.hub(0).rate_limiter("search", 5, DAY).check("ada").await?.is_allowed());
            start_small(fleet).await?;
            assert_eq!(fleet.allowed(20).await?, 0, "round {round}");
        }
        Ok(())
    });
}

#[test]
fn hand_over_beyond_its_bound_keeps_the_most_used_keys_and_starves_no_other_limiter() {
    logs::capture();
    fleet(1, 1, async |fleet| {
        assert_eq!(fleet.exhaust(20).await?, 100);
        assert_eq!(fleet.allowed(100).await?, 80);
        fleet.start_with(fleet.seeds(), Hub::default().rate_limit_capacity(15)).await?;
        fleet.stop(0).await?;
        fleet.world.sleep(2 * SECOND).await;
        let gauges = fleet.hub(0).node().stats().await?.gauges;
        let gauge = |name| gauges.iter().find(|gauge| gauge.name == name).unwrap().value;
        assert_eq!([gauge("devts_hub_rate_limit_keys"), gauge("devts_hub_rate_limit_dropped")], [30, 70]);
        assert_eq!(logs::count("cannot take over"), 1);
        assert_eq!(fleet.allowed(20).await?, 0);
        assert!(fleet.hub(0).rate_limiter("search", 1, DAY).check("ada").await?.is_allowed());
        Ok(())
    });
}
