//! A store with three voters is scaled to five instances and back, with unchanged settings.

use devts::Result;
use devts::rt::Runtime;
use devts::sim::{self, World};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{start, start_all, stop_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_store::{Store, StoreHandle, status};
use futures_util::future::try_join_all;
use std::time::Duration;

/// Starts three voters, followed by two spares.
async fn five(world: &World, hosts: &[sim::Machine]) -> Result<Vec<StoreHandle<Stock>>> {
    let mut stores = start_all(&hosts[..3]).await?;
    assert_eq!(stores[0].apply(Order::Tea(1)).await?, 1);
    stores.extend(start_all(&hosts[3..]).await?);
    world.sleep(3 * SECOND).await;
    Ok(stores)
}

/// Returns the indexes of the nodes that are voters.
async fn voters(stores: &[StoreHandle<Stock>]) -> Vec<usize> {
    let all = status(stores[4].node()).await;
    let votes = |at: &usize| {
        all.iter().any(|(id, status)| *id == stores[*at].node().id() && status.as_ref().unwrap().votes)
    };
    (0..stores.len()).filter(votes).collect()
}

#[test]
#[ignore = "slow"]
fn any_two_of_five_instances_can_stop() {
    for (first, second) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1), (0, 3), (4, 1), (3, 4)] {
        for gap in [Duration::ZERO, SECOND] {
            with_hosts(1, async |world, hosts| {
                let stores = five(world, hosts).await?;
                let started = world.now();
                let stop = async |(at, delay): (usize, Duration)| {
                    world.sleep(delay).await;
                    stores[at].node().stop().await
                };
                try_join_all([(first, Duration::ZERO), (second, gap)].map(stop)).await?;
                assert!(world.now() - started < 4 * SECOND, "a stop ran into its timeout");
                let stays = (0..5).find(|at| ![first, second].contains(at)).unwrap();
                assert_eq!(
                    stores[stays].apply(Order::Tea(1)).await,
                    Ok(2),
                    "{first} and {second} stopped {gap:?} apart"
                );
                Ok(())
            });
        }
    }
}

#[test]
fn all_three_voters_can_stop_at_once() {
    with_hosts(2, async |world, hosts| {
        let stores = five(world, hosts).await?;
        stop_all(&stores[..3]).await?;
        assert_eq!(stores[3].apply(Order::Tea(1)).await, Ok(2));
        Ok(())
    });
}

/// A founder normally gets its vote back as soon as it has caught up.
#[test]
fn vote_does_not_return_to_a_node_that_finishes_its_work_before_it_stops() {
    with_hosts(3, async |world, hosts| {
        let stores = five(world, hosts).await?;
        let _guards = [0, 1].map(|at| stores[at].node().delay_stop(8 * SECOND));
        stop_all(&stores[..2]).await?;
        assert_eq!(stores[3].apply(Order::Tea(1)).await, Ok(2));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn votes_return_to_the_founders_after_a_rolling_restart() {
    with_hosts(4, async |world, hosts| {
        let mut stores = five(world, hosts).await?;
        for at in 0..5 {
            stores[at].node().stop().await?;
            world.sleep(2 * SECOND).await;
            stores[at] = start(&hosts[at]).await?;
        }
        world.sleep(3 * SECOND).await;
        assert_eq!(voters(&stores).await, [0, 1, 2]);
        Ok(())
    });
}

#[test]
fn stopping_all_instances_moves_no_vote() {
    with_hosts(5, async |world, hosts| {
        let stores = five(world, hosts).await?;
        let started = world.now();
        stop_all(&stores).await?;
        assert!(world.now() - started < 2 * SECOND, "a stop waited for a handover");
        assert_eq!(start_all::<Stock>(&hosts[1..3]).await?[0].apply(Order::Tea(1)).await, Ok(2));
        Ok(())
    });
}

#[test]
fn only_voter_hands_its_vote_to_a_spare() {
    with_hosts(6, async |world, hosts| {
        let mut stores = Vec::new();
        for (host, seed) in hosts.iter().zip(["", "n1:4000"]) {
            let store = Store::on(Runtime::disk(host, "store".as_ref())?).machine::<Stock>();
            let node = devts::join(seed, store).expect(1).bind(4000).runtime(host.clone()).await?;
            stores.push(StoreHandle::from(node));
            stores[0].apply(Order::Tea(1)).await?;
        }
        world.sleep(3 * SECOND).await;
        stores[0].node().stop().await?;
        assert_eq!(stores[1].apply(Order::Tea(1)).await, Ok(3));
        Ok(())
    });
}
