//! A store spreads its votes over the zones of its nodes.

use crate::placement::{more_hosts, own_status, start_all, start_with, voters};
use devts::sim::Fault;
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::machines::{Order, Stock};
use devts_store::StoreHandle;
use futures_util::future::join_all;

const SIX: [&str; 6] = ["a", "a", "b", "b", "c", "c"];

async fn survives_zone_loss(store: &StoreHandle<Stock>) -> Option<bool> {
    own_status(store).await.availability.unwrap().survives_zone_loss
}

/// Returns the zones of the voters, sorted.
async fn voting_zones(stores: &[StoreHandle<Stock>]) -> String {
    let zone = |index: usize| stores[index].node().zone().unwrap();
    let mut zones = Vec::from_iter(voters(stores).await.into_iter().map(zone));
    zones.sort_unstable();
    zones.concat()
}

#[test]
fn vote_moves_when_a_further_zone_gains_safety() {
    with_hosts(1, async |world, hosts| {
        let mut stores = start_all::<Stock>(hosts, &["a", "a", "a"]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        assert_eq!(survives_zone_loss(&stores[0]).await, Some(false));
        let term = own_status(&stores[0]).await.term;
        for (index, zone, zones, survives) in [(3, "b", "aab", false), (4, "c", "abc", true)] {
            stores.push(start_with(&hosts[index], zone, 3, "store").await?);
            world.sleep(3 * SECOND).await;
            assert_eq!(voting_zones(&stores).await, zones);
            assert_eq!(survives_zone_loss(&stores[index]).await, Some(survives));
        }
        assert_eq!(own_status(&stores[4]).await.term, term, "moving the votes has cost an election");
        Ok(())
    });
}

#[test]
fn voter_without_a_zone_is_reported() {
    with_hosts(5, async |_, hosts| {
        let stores = start_all::<Stock>(hosts, &["a", "b", ""]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        stores[2].apply(Order::Tea(1)).await?;
        let availability = own_status(&stores[2]).await.availability.unwrap();
        assert_eq!(availability.survives_zone_loss, Some(false));
        assert!(availability.problem.is_some_and(|problem| problem.contains("has no zone")));
        Ok(())
    });
}

#[test]
fn store_without_zones_reports_nothing_about_them() {
    with_hosts(2, async |_, hosts| {
        let stores = start_all::<Stock>(hosts, &["", "", ""]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        assert_eq!(survives_zone_loss(&stores[0]).await, None);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn six_instances_survive_the_loss_of_each_zone_after_replacements() {
    with_hosts(3, async |world, hosts| {
        let mut hosts = more_hosts(world, hosts, 6);
        let mut stores = start_all::<Stock>(&hosts, &SIX).await?;
        world.sleep(6 * SECOND).await;
        for index in 0..6 {
            stores[index].node().stop().await?;
            stores[index] = start_with(&hosts[index], SIX[index], 3, "new").await?;
            world.sleep(3 * SECOND).await;
            assert_eq!(voting_zones(&stores).await, "abc");
        }
        for lost in [0..2, 2..4, 4..6] {
            hosts[lost.clone()].iter().try_for_each(|host| world.apply(&Fault::power_off(host.id())))?;
            let started = world.now();
            stores[lost.end % 6].apply(Order::Tea(1)).await?;
            assert!(world.now() - started < 5 * SECOND);
            world.sleep(6 * SECOND).await;
            assert_eq!(survives_zone_loss(&stores[lost.end % 6]).await, Some(false));
            for index in lost {
                hosts[index] = hosts[index].start();
                stores[index] = start_with(&hosts[index], SIX[index], 3, "new").await?;
            }
            world.sleep(5 * SECOND).await;
            assert_eq!(voting_zones(&stores).await, "abc");
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn five_voters_among_twenty_instances_are_spread() {
    with_hosts(4, async |world, hosts| {
        let hosts = more_hosts(world, hosts, 20);
        let zone = |index: usize| ["a", "b", "c"][index.saturating_sub(8) / 4];
        let nodes = hosts.iter().enumerate().map(|(index, host)| start_with(host, zone(index), 5, "store"));
        let stores: Vec<StoreHandle<Stock>> = join_all(nodes).await.into_iter().collect::<Result<_, _>>()?;
        world.sleep(8 * SECOND).await;
        let zones = voting_zones(&stores).await;
        assert!(["aabbc", "aabcc", "abbcc"].contains(&zones.as_str()), "{zones}");
        assert_eq!(survives_zone_loss(&stores[19]).await, Some(true));
        Ok(())
    });
}
