//! Tests of `RateLimitLayer` while the owner of a key does not respond.

use super::{Fleet, call, fleet, layer, plain};
use crate::hub::fleet::DAY;
use axum::Router;
use devts::sim::Fault;
use devts_fixtures::{MILLISECOND, SECOND, gauge, logs};
use devts_nodes::Hub;
use devts_nodes::rate_limit::{RateLimitLayer, WhenUnavailable};
use futures_util::future::join_all;

async fn status(app: &Router, client: u32) -> u16 {
    call(app, Some(&format!("203.0.113.{client}:4000")), &[]).await.status
}

/// Returns a client whose key the first hub does not own, without using a permit.
async fn remote_client(fleet: &Fleet) -> u32 {
    let other_rate = plain().layer(layer(fleet, 0, 1000));
    for client in 0..100 {
        let started = fleet.world.now();
        status(&other_rate, client).await;
        if fleet.world.now() > started {
            return client;
        }
    }
    panic!("the first hub owns all keys");
}

#[test]
fn clients_below_their_limit_are_served_while_a_machine_vanishes() {
    fleet(1, 3, async |fleet| {
        fleet.fail(2, Fault::power_off);
        let apps = [
            plain().layer(layer(fleet, 0, 100)),
            plain().layer(layer(fleet, 1, 100).when_unavailable(WhenUnavailable::default())),
        ];
        let request = async |number: u32| {
            fleet.world.sleep(20 * number * MILLISECOND).await;
            status(&apps[number as usize % 2], number % 49).await
        };
        let statuses = join_all((0..300).map(request)).await;
        assert_eq!(statuses.iter().filter(|status| **status != 200).count(), 0);
        Ok(())
    });
}

#[test]
fn local_bucket_enforces_the_limit_for_all_layers_and_is_reported() {
    logs::capture();
    fleet(1, 2, async |fleet| {
        let client = remote_client(fleet).await;
        fleet.fail(1, Fault::power_off);
        let request = async |_| status(&plain().layer(layer(fleet, 0, 3)), client).await;
        let mut statuses = join_all((0..5).map(request)).await;
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 200, 200, 429, 429]);

        fleet.world.sleep(2 * SECOND).await;
        assert!(logs::contain("from a local bucket"));
        assert_eq!(gauge(fleet.hub(0).node(), "devts_hub_rate_limit_local").await, Some(5));
        Ok(())
    });
}

#[test]
fn explicit_choice_applies_while_the_owner_is_silent() {
    for (choice, expected) in [(WhenUnavailable::Reject, 503), (WhenUnavailable::Allow, 200)] {
        fleet(1, 2, async |fleet| {
            let client = remote_client(fleet).await;
            fleet.fail(1, Fault::power_off);
            let app = plain().layer(layer(fleet, 0, 1).when_unavailable(choice));
            assert_eq!(join_all((0..3).map(|_| status(&app, client))).await, [expected; 3]);
            Ok(())
        });
    }
}

#[test]
fn one_request_at_a_time_waits_for_a_silent_owner_until_it_responds() {
    fleet(1, 2, async |fleet| {
        let client = remote_client(fleet).await;
        let limiter = fleet.hub(0).rate_limiter("http", 100, DAY).timeout(200 * MILLISECOND);
        let app = plain().layer(RateLimitLayer::new(limiter));
        let has_waited = async |_| {
            let started = fleet.world.now();
            assert_eq!(status(&app, client).await, 200);
            usize::from(fleet.world.now() > started)
        };
        let sent_to_owner = async || join_all((0..5).map(&has_waited)).await.into_iter().sum::<usize>();

        fleet.slow(1, 0..1, 120 * MILLISECOND);
        assert_eq!([sent_to_owner().await, sent_to_owner().await, sent_to_owner().await], [5, 1, 1]);
        fleet.slow(1, 0..1, MILLISECOND);
        assert_eq!([sent_to_owner().await, sent_to_owner().await], [1, 5]);

        fleet.slow(1, 0..1, 120 * MILLISECOND);
        sent_to_owner().await;
        fleet.slow(1, 0..1, MILLISECOND);
        fleet.world.sleep(SECOND).await;
        assert_eq!(sent_to_owner().await, 5, "an old failure says nothing about the owner");
        Ok(())
    });
}

#[test]
fn key_that_its_owner_has_no_capacity_for_gets_no_local_bucket() {
    fleet(1, 0, async |fleet| {
        fleet.start_with(Vec::new(), Hub::default().rate_limit_capacity(2)).await?;
        let app = plain().layer(layer(fleet, 0, 1));
        assert_eq!([status(&app, 1).await, status(&app, 2).await], [200, 503]);
        Ok(())
    });
}
