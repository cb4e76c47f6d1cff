//! Nodes that replicate a store, and never vote.

use crate::mixed_versions::{Later, LaterOrder};
use crate::placement::{NEVER, more_hosts, own_status, start_all, start_with, voters};
use devts::rt::Runtime;
use devts::sim::{Fault, World};
use devts::{Result, sim};
use devts_fixtures::store::hosts::{stop_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use devts_store::{StoreError, StoreHandle};
use futures_util::future::{join, try_join_all};
use std::time::Duration;

const THREE_AND_TWO: [&str; 5] = ["", "", "", NEVER, NEVER];

fn ids(hosts: &[sim::Machine]) -> Vec<sim::MachineId> {
    hosts.iter().map(sim::Machine::id).collect()
}

/// Returns the longest time that a command takes, among those that are sent for this long.
async fn slowest_command(world: &World, store: &StoreHandle<Stock>, time: Duration) -> Result<Duration> {
    let end = world.now() + time;
    let mut slowest = Duration::ZERO;
    while world.now() < end {
        let started = world.now();
        store.apply(Order::Tea(1)).await?;
        slowest = slowest.max(world.now() - started);
        world.sleep(SECOND / 20).await;
    }
    Ok(slowest)
}

#[test]
fn non_voters_found_no_store_and_do_not_count_as_expected() {
    with_hosts(1, async |world, hosts| {
        let mut stores = start_all::<Stock>(hosts, &[NEVER, NEVER, NEVER, "", ""]).await?;
        assert_eq!(stores[0].apply(Order::Tea(1)).await, Err(StoreError::NoMajority));
        assert!(logs::count("has found 2. Non-voters") > 0);
        stores.push(start_with(&more_hosts(world, hosts, 6)[5], "", 3, "store").await?);
        assert_eq!(stores[0].apply(Order::Tea(1)).await?, 1);
        assert_eq!(stores[1].read(|stock| format!("{stock:?}")).await?, "Stock { tea: 1 }");
        assert_eq!(voters(&stores).await, [3, 4, 5]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn distant_non_voters_get_no_vote_while_all_voters_are_replaced() {
    with_hosts(2, async |world, hosts| {
        world.apply(&Fault::slow(ids(&hosts[..3]), ids(&hosts[3..]), Duration::from_millis(75)))?;
        let mut stores = start_all::<Stock>(hosts, &THREE_AND_TWO).await?;
        stores[3].apply(Order::Tea(1)).await?;
        for index in 0..3 {
            let started = world.now();
            stores[index].node().stop().await?;
            assert!(world.now() - started < SECOND, "the stop has waited for a non-voter to take the vote");
            world.sleep(12 * SECOND).await;
            stores[index] = start_with(&hosts[index], "", 3, "new").await?;
            world.sleep(3 * SECOND).await;
            assert_eq!(voters(&stores).await, [0, 1, 2]);
        }
        world.apply(&Fault::partition(ids(&hosts[..3]), ids(&hosts[3..])))?;
        assert!(slowest_command(world, &stores[0], 10 * SECOND).await? < Duration::from_millis(50));
        Ok(())
    });
}

/// A spare with other commands would have to confirm each one, and its pause would stop them all.
#[test]
fn slow_non_voter_with_another_binary_delays_no_command() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Stock>(hosts, &["", "", ""]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        world.apply(&Fault::slow(ids(&hosts[..3]), hosts[3].id(), Duration::from_millis(75)))?;
        let disturb = async {
            let far = start_with::<Later>(&hosts[3], NEVER, 3, "store").await?;
            assert!(matches!(far.apply(LaterOrder::Rice(1)).await, Err(StoreError::NotYet { .. })));
            Result::Ok(world.apply(&Fault::pause(hosts[3].id(), 3 * SECOND))?)
        };
        let (slowest, disturbed) = join(slowest_command(world, &stores[0], 8 * SECOND), disturb).await;
        assert!(slowest? < Duration::from_millis(50));
        disturbed
    });
}

#[test]
fn new_command_waits_for_a_non_voter_that_does_not_know_it() {
    with_hosts(4, async |world, hosts| {
        let old = start_all::<Stock>(hosts, &["", "", "", NEVER]).await?;
        old[3].apply(Order::Tea(1)).await?;
        world.sleep(SECOND).await;
        stop_all(&old[..3]).await?;
        let new = start_all::<Later>(hosts, &["", "", ""]).await?;
        assert_eq!(new[0].apply(LaterOrder::Tea(1)).await?, 2);
        assert_eq!(
            new[0].apply(LaterOrder::Rice(1)).await,
            Err(StoreError::NotYet { node: old[3].node().id() })
        );
        Ok(())
    });
}

#[test]
fn voter_that_becomes_a_non_voter_keeps_its_vote_until_a_spare_takes_it() {
    with_hosts(5, async |world, hosts| {
        let mut stores = start_all::<Stock>(hosts, &["", "", ""]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        stores[0].node().stop().await?;
        stores[0] = start_with(&hosts[0], NEVER, 3, "store").await?;
        world.sleep(5 * SECOND).await;
        assert_eq!(voters(&stores).await, [0, 1, 2]);
        let problem = own_status(&stores[1]).await.availability.unwrap().problem.unwrap();
        assert!(problem.contains("still votes despite `vote(false)`"), "{problem}");
        stores.push(start_with(&hosts[3], "", 3, "store").await?);
        world.sleep(5 * SECOND).await;
        assert_eq!(voters(&stores).await, [1, 2, 3]);
        assert_eq!(own_status(&stores[1]).await.availability.unwrap().problem, None);
        Ok(())
    });
}

#[test]
fn single_voter_with_non_voters_stays_single_and_healthy() {
    with_hosts(6, async |world, hosts| {
        let mut stores = vec![start_with::<Stock>(&hosts[0], "", 1, "store").await?];
        stores
            .extend(try_join_all(hosts[1..3].iter().map(|host| start_with(host, NEVER, 1, "store"))).await?);
        world.sleep(15 * SECOND).await;
        assert_eq!(stores[2].apply(Order::Tea(1)).await?, 1);
        assert_eq!(voters(&stores).await, [0]);
        assert_eq!(own_status(&stores[0]).await.availability.unwrap().problem, None);
        stop_all(&stores).await
    });
}

#[test]
fn store_is_recovered_from_a_non_voter_after_all_voters_are_lost() {
    with_hosts(7, async |world, hosts| {
        let mut stores = start_all::<Stock>(hosts, &THREE_AND_TWO).await?;
        stores[3].apply(Order::Tea(5)).await?;
        hosts[..3].iter().try_for_each(|host| world.apply(&Fault::kill(host.id())))?;
        world.sleep(3 * SECOND).await;
        let backups = Backups::new(stores[3].node());
        stores[0] = start_with(&hosts[0].start(), "", 3, "new").await?;
        let refusal = backups.plan_recovery().await.unwrap_err().to_string();
        assert!(refusal.contains("only 1 of the 3 expected nodes"), "{refusal}");
        for index in 1..3 {
            stores[index] = start_with(&hosts[index].start(), "", 3, "new").await?;
        }
        world.sleep(3 * SECOND).await;
        backups.recover(&backups.plan_recovery().await?[0]).await?;
        for (store, total) in stores.iter().zip(6..) {
            assert_eq!(store.apply(Order::Tea(1)).await?, total);
        }
        assert_eq!(voters(&stores).await, [0, 1, 2]);
        Ok(())
    });
}

#[test]
fn backup_on_a_non_voter_keeps_an_empty_store_from_starting() {
    with_hosts(8, async |_, hosts| {
        let old = start_with::<Stock>(&hosts[0], "", 1, "old").await?;
        old.apply(Order::Tea(5)).await?;
        let backup = Backups::new(old.node()).take().await?;
        old.node().stop().await?;
        let file = Runtime::disk(&hosts[0], "store".as_ref())?.open("backup")?;
        file.write_at(0, &backup.clone().into_bytes())?;
        logs::capture();
        let stores = start_all::<Stock>(hosts, &[NEVER, "", "", ""]).await?;
        assert_eq!(stores[1].apply(Order::Tea(1)).await, Err(StoreError::NoMajority));
        assert!(logs::count("it is a non-voter and cannot found the store") > 0);
        Backups::new(stores[1].node()).restore(&backup).await?;
        assert_eq!(stores[0].apply(Order::Tea(1)).await?, 6);
        Ok(())
    });
}
