//! Following the leader, and moving the leadership.

use crate::leader_changes::leader;
use crate::placement::{self, NEVER, own_status};
use devts::sim::{Fault, World};
use devts::{Feed, FeedItem, NodeId, Result};
use devts_fixtures::disks::permit_another_cluster;
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{MILLISECOND, SECOND};
use devts_store::{Leader, Machine, StoreError, StoreHandle};
use futures_util::FutureExt;
use futures_util::future::{join, join_all, select, try_join_all};
use std::pin::pin;
use std::time::Duration;

fn leader_id<M: Machine>(store: &StoreHandle<M>) -> Option<NodeId> {
    store.leader().map(|leader| leader.member.id)
}

/// Waits until a feed names a leader of a later term, and returns it with the time.
async fn next_leader(world: &World, mut feed: Feed<Option<Leader>>, term: u64) -> (Leader, Duration) {
    loop {
        match feed.next().await.unwrap() {
            FeedItem::Item(Some(leader)) if leader.term > term => return (leader, world.now()),
            _ => {}
        }
    }
}

#[test]
fn every_feed_names_the_new_leader_right_after_a_kill() {
    with_hosts(1, async |world, hosts| {
        let mut stores = placement::start_all::<Stock>(hosts, &["a", "b", "c", "c", NEVER]).await?;
        world.sleep(6 * SECOND).await;
        let index = leader(&stores).await?;
        let old = stores[4].leader().unwrap();
        assert_eq!(
            (old.member.id, old.zone.as_deref()),
            (stores[index].node().id(), stores[index].node().zone())
        );
        stores.remove(index);
        let feeds = Vec::from_iter(stores.iter().map(StoreHandle::watch_leader));
        world.apply(&Fault::kill(hosts[index].id()))?;
        let named = join_all(feeds.into_iter().map(|feed| next_leader(world, feed, old.term))).await;
        let new = leader(&stores).await?;
        for (index, (leader, at)) in named.iter().enumerate() {
            assert_eq!((leader.member.id, leader.is_local), (stores[new].node().id(), index == new));
            assert!(at.abs_diff(named[new].1) < 20 * MILLISECOND);
        }
        Ok(())
    });
}

#[test]
fn feed_is_quiet_until_its_leader_is_cut_off_and_ends_with_its_node() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let index = leader(&stores).await?;
        let mut feeds = Vec::from_iter(stores.iter().map(StoreHandle::watch_leader));
        world.sleep(SECOND).await;
        feeds.iter_mut().for_each(|feed| while feed.next().now_or_never().is_some() {});
        world.sleep(10 * SECOND).await;
        assert!(feeds.iter_mut().all(|feed| feed.next().now_or_never().is_none()));

        world.apply(&Fault::isolate(hosts[index].id(), 5))?;
        let cut_at = world.now();
        assert_eq!(feeds[index].next().await, Some(FeedItem::Item(None)));
        assert!(world.now() - cut_at <= 1100 * MILLISECOND);

        world.sleep(5 * SECOND).await;
        let other = &stores[(index + 1) % 3];
        let mut feed = other.watch_leader();
        assert!(matches!(feed.next().await, Some(FeedItem::Item(Some(_)))));
        _ = other.node().stop().await;
        assert_eq!([feed.next().await, feed.next().await], [Some(FeedItem::Item(None)), None]);
        assert_eq!(other.leader(), None);
        Ok(())
    });
}

/// Makes calls of every kind until `end`, and returns the longest time that one has taken.
async fn keep_calling(
    world: &World,
    store: &StoreHandle<Stock>,
    client: usize,
    end: Duration,
) -> Result<Duration> {
    let mut slowest = Duration::ZERO;
    while world.now() < end {
        let started = world.now();
        match client % 4 {
            0 => _ = store.put("key", "value").await?,
            1 => _ = store.get("key").await?,
            _ => _ = store.apply(Order::Tea(1)).await?,
        }
        slowest = slowest.max(world.now() - started);
        world.sleep(5 * MILLISECOND).await;
    }
    Ok(slowest)
}

#[test]
fn no_call_fails_or_waits_long_while_the_leadership_moves() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        world.sleep(SECOND).await;
        let term = own_status(&stores[0]).await.term;
        let end = world.now() + 2 * SECOND;
        let clients = (0..12).map(|client| keep_calling(world, &stores[client % 3], client, end));
        let moves = async {
            for store in stores.iter().cycle().skip(first).take(6) {
                world.sleep(200 * MILLISECOND).await;
                store.take_leadership().await?;
                assert!(stores.iter().all(|other| leader_id(other) == Some(store.node().id())));
            }
            Result::Ok(())
        };
        let (slowest, moved) = join(try_join_all(clients), moves).await;
        assert!(slowest?.iter().all(|time| *time < 150 * MILLISECOND));
        assert_eq!(own_status(&stores[0]).await.term, term + 5, "the first call finds its node leading");
        moved
    });
}

#[test]
fn only_a_voter_takes_the_leadership() {
    with_hosts(4, async |_, hosts| {
        let single = placement::start_with::<Stock>(&hosts[0], "", 1, "single").await?;
        single.take_leadership().await?;
        single.node().stop().await?;
        permit_another_cluster(&hosts[1]);
        let mut stores = placement::start_all::<Stock>(hosts, &["", "", "", NEVER]).await?;
        stores[0].apply(Order::Tea(1)).await?;
        stores.push(start(&hosts[4]).await?);
        for (store, role) in [(&stores[3], "a non-voter"), (&stores[4], "a spare")] {
            let error = store.take_leadership().await.unwrap_err();
            assert!(matches!(error, StoreError::Invalid { text } if text.contains(role)), "{error}");
        }
        Ok(())
    });
}

#[test]
fn voters_that_ask_at_once_all_succeed() {
    with_hosts(5, async |_, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        try_join_all(stores.iter().map(StoreHandle::take_leadership)).await?;
        assert_eq!(stores[0].apply(Order::Tea(1)).await?, 1);
        Ok(())
    });
}

#[test]
fn store_keeps_working_if_the_successor_fails_at_any_step() {
    for delay in 1..8 {
        with_hosts(6, async |world, hosts| {
            let stores = start_all::<Stock>(&hosts[..3]).await?;
            let first = leader(&stores).await?;
            let successor = (first + 1) % 3;
            world.apply(&Fault::slow(hosts[first].id(), hosts[successor].id(), 10 * MILLISECOND))?;
            world.sleep(SECOND).await;
            select(pin!(stores[successor].take_leadership()), world.sleep(delay * 8 * MILLISECOND)).await;
            world.apply(&Fault::power_off(hosts[successor].id()))?;
            let end = world.now() + 3 * SECOND;
            assert!(keep_calling(world, &stores[first], 2, end).await? < 5 * SECOND);
            Ok(())
        });
    }
}

#[test]
fn successor_with_a_full_disk_fails_without_deposing_the_leader() {
    with_hosts(7, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        let successor = (first + 1) % 3;
        world.apply(&Fault::DiskFull { node: hosts[successor].id(), full: true })?;
        stores[first].put("large", vec![0; 500_000]).await?;
        assert_eq!(
            stores[successor].within(3 * SECOND).take_leadership().await,
            Err(StoreError::StorageFull)
        );
        assert!(stores[first].leader().unwrap().is_local);
        Ok(())
    });
}
