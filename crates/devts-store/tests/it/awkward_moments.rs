//! Awkward moments for moves of the leadership, non-voters, zones, the leader feed and large commands.

use crate::disk_machine::backups::throttle;
use crate::leader_changes::leader;
use crate::placement::{self, NEVER, own_status, start_with, voters};
use bytes::Bytes;
use devts::sim::{Fault, World};
use devts::{FeedItem, Result};
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{MILLISECOND, SECOND, logs};
use devts_store::{At, Machine, StoreError, StoreHandle};
use futures_util::FutureExt;
use futures_util::future::{Either, join, select, try_join_all};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

/// The number of commands, which can be large.
#[derive(Default, Serialize, Deserialize)]
struct Parcels(usize);

impl Machine for Parcels {
    const NAME: &'static str = "parcels";
    const MAX_COMMAND_BYTES: usize = 8 << 20;
    type Command = Bytes;
    type Reply = usize;

    fn apply(&mut self, _: Bytes, _: &mut At) -> usize {
        self.0 += 1;
        self.0
    }
}

fn parcel(len: usize) -> Bytes {
    vec![7; len].into()
}

/// Waits until `holds` is true, and returns how long that has taken.
async fn time_until(world: &World, holds: impl Fn() -> bool) -> Duration {
    let started = world.now();
    while !holds() {
        assert!(world.now() - started < 20 * SECOND, "the condition has never held");
        world.sleep(5 * MILLISECOND).await;
    }
    world.now() - started
}

/// Starts three voters and a spare. Returns them with the index of the leader.
async fn start_with_spare(
    world: &World,
    hosts: &[devts::sim::Machine],
) -> Result<(Vec<StoreHandle<Stock>>, usize)> {
    let mut stores = start_all::<Stock>(&hosts[..3]).await?;
    stores[0].apply(Order::Tea(1)).await?;
    stores.push(start(&hosts[3]).await?);
    world.sleep(2 * SECOND).await;
    assert_eq!(voters(&stores).await, [0, 1, 2]);
    let first = leader(&stores).await?;
    Ok((stores, first))
}

#[test]
fn leader_resumes_despite_reads_if_its_successor_hangs_and_can_yield_again() {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        let successor = (first + 1) % 3;
        world.apply(&Fault::slow(hosts[first].id(), hosts[successor].id(), 50 * MILLISECOND))?;
        world.sleep(SECOND).await;
        let term = stores[first].leader().unwrap().term;

        // A leader that has yielded names no leader. Its response is then still on the way.
        let yielded = time_until(world, || stores[first].leader().is_none());
        let has_yielded = matches!(
            select(pin!(stores[successor].take_leadership()), pin!(yielded)).await,
            Either::Right(_)
        );
        assert!(has_yielded, "the move was over before the pause");
        world.apply(&Fault::pause(hosts[successor].id(), 3 * SECOND))?;
        let paused_at = world.now();
        let reads = async {
            while world.now() < paused_at + 4 * SECOND {
                stores[first].get("key").await?;
                world.sleep(50 * MILLISECOND).await;
            }
            Result::Ok(())
        };
        let write = stores[first].apply(Order::Tea(1)).map(|total| (total, world.now() - paused_at));
        let (read, (total, waited)) = join(reads, write).await;
        read?;
        assert_eq!(total?, 1);
        assert!(waited < 1500 * MILLISECOND, "{waited:?}");
        assert_eq!(own_status(&stores[first]).await.term, term, "the successor has campaigned too late");
        stores[successor].take_leadership().await?;
        Ok(())
    });
}

#[test]
fn successor_that_is_far_behind_holds_up_no_write_for_long() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Parcels>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        let successor = (first + 1) % 3;
        world.sleep(SECOND).await;
        hosts[successor].disk().set_speed(Some(50_000));
        let writes = async {
            let mut slowest = Duration::ZERO;
            for _ in 0..50 {
                let started = world.now();
                stores[first].apply(parcel(10_000)).await?;
                slowest = slowest.max(world.now() - started);
                world.sleep(100 * MILLISECOND).await;
            }
            Result::Ok(slowest)
        };
        let attempt = async {
            world.sleep(SECOND).await;
            stores[successor].within(3 * SECOND).take_leadership().await
        };
        let (slowest, moved) = join(writes, attempt).await;
        let slowest = slowest?;
        assert!(slowest < SECOND, "{slowest:?}, and the move has ended in {moved:?}");
        Ok(())
    });
}

#[test]
fn taking_the_leadership_without_a_quorum_fails_in_time() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let index = (leader(&stores).await? + 1) % 3;
        world.sleep(SECOND).await;
        world.apply(&Fault::isolate(hosts[index].id(), 5))?;
        // The node first follows a silent leader, then campaigns, and finally knows that it is alone.
        for _ in 0..4 {
            let started = world.now();
            let outcome = stores[index].within(2 * SECOND).take_leadership().await;
            assert_eq!(outcome, Err(StoreError::NoMajority));
            assert!(world.now() - started < 3 * SECOND);
        }
        Ok(())
    });
}

#[test]
fn spare_that_has_missed_its_promotion_helps_to_elect_a_leader() {
    with_hosts(4, async |world, hosts| {
        let (stores, first) = start_with_spare(world, hosts).await?;
        let promotions = logs::count("promoted node");
        world.apply(&Fault::slow(hosts[first].id(), hosts[3].id(), 400 * MILLISECOND))?;
        world.apply(&Fault::kill(hosts[(first + 1) % 3].id()))?;
        // By then, the leader has probed the spare, and will promote it when the response arrives.
        world.sleep(1650 * MILLISECOND).await;
        world.apply(&Fault::Cut { from: hosts[first].id().into(), to: hosts[3].id().into(), both: false })?;
        time_until(world, || logs::count("promoted node") > promotions).await;
        world.apply(&Fault::power_off(hosts[first].id()))?;

        let survivor = stores[(first + 2) % 3].within(20 * SECOND);
        let (status, read) = join(own_status(&stores[3]), survivor.get("key")).await;
        read?;
        assert_eq!(survivor.apply(Order::Tea(1)).await?, 2);
        assert!(!status.votes, "too little coverage: the spare has learned of its promotion");
        Ok(())
    });
}

#[test]
fn idle_non_voter_finds_the_leader_again_and_causes_no_election() {
    with_hosts(5, async |world, hosts| {
        let stores = placement::start_all::<Stock>(hosts, &["", "", "", NEVER]).await?;
        stores[3].apply(Order::Tea(1)).await?;
        world.sleep(SECOND).await;
        let before = stores[3].leader().unwrap();
        world.apply(&Fault::isolate(hosts[3].id(), 5))?;
        time_until(world, || stores[3].leader().is_none()).await;
        world.sleep(SECOND).await;
        world.apply(&Fault::Heal)?;
        time_until(world, || stores[3].leader().is_some()).await;
        assert_eq!(stores[3].apply(Order::Tea(1)).await?, 2);
        let after = stores[3].leader().unwrap();
        assert_eq!((after.member.id, after.term), (before.member.id, before.term));
        Ok(())
    });
}

#[test]
fn leadership_settles_after_a_voter_that_has_missed_its_demotion_returns_as_a_non_voter() {
    with_hosts(6, async |world, hosts| {
        let (mut stores, first) = start_with_spare(world, hosts).await?;
        let absent = (first + 1) % 3;
        world.apply(&Fault::isolate(hosts[absent].id(), 5))?;
        world.sleep(9 * SECOND).await;
        world.apply(&Fault::kill(hosts[absent].id()))?;
        world.apply(&Fault::Heal)?;
        stores[absent] = start_with(&hosts[absent].start(), NEVER, 3, "store").await?;
        world.sleep(8 * SECOND).await;
        let term = own_status(&stores[first]).await.term;
        world.sleep(5 * SECOND).await;
        assert_eq!(stores[absent].apply(Order::Tea(1)).await?, 2);
        assert_eq!(own_status(&stores[first]).await.term, term);
        assert_eq!(voters(&stores).await, Vec::from_iter((0..4).filter(|index| *index != absent)));
        Ok(())
    });
}

#[test]
fn votes_are_spread_again_after_a_voter_restarts_in_another_zone() {
    with_hosts(7, async |world, hosts| {
        let mut stores = placement::start_all::<Stock>(hosts, &["a", "b", "c"]).await?;
        stores[0].take_leadership().await?;
        stores.push(start_with(&hosts[3], "c", 3, "store").await?);
        world.sleep(2 * SECOND).await;
        assert_eq!(voters(&stores).await, [0, 1, 2]);
        world.apply(&Fault::kill(hosts[2].id()))?;
        stores[2] = start_with(&hosts[2].start(), "a", 3, "store").await?;
        world.sleep(6 * SECOND).await;
        assert_eq!(voters(&stores).await, [0, 1, 3]);
        assert_eq!(own_status(&stores[0]).await.availability.unwrap().survives_zone_loss, Some(true));
        Ok(())
    });
}

#[test]
fn losing_a_voter_and_then_the_spare_that_replaces_it_costs_no_quorum() {
    for delay in [1100, 1400, 1700, 2000] {
        with_hosts(8, async |world, hosts| {
            let (stores, first) = start_with_spare(world, hosts).await?;
            let term = own_status(&stores[first]).await.term;
            // The slow links stretch the change of the voters.
            for other in [(first + 2) % 3, 3] {
                world.apply(&Fault::slow(hosts[first].id(), hosts[other].id(), 75 * MILLISECOND))?;
            }
            world.apply(&Fault::kill(hosts[(first + 1) % 3].id()))?;
            world.sleep(delay * MILLISECOND).await;
            world.apply(&Fault::power_off(hosts[3].id()))?;
            world.sleep(3 * SECOND).await;
            assert_eq!(stores[first].apply(Order::Tea(1)).await?, 2);
            assert_eq!(stores[first].leader().map(|leader| leader.term), Some(term));
            Ok(())
        });
    }
}

#[test]
fn unread_feed_delays_no_move_and_ends_with_the_current_leader() {
    with_hosts(9, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let mut feed = stores[0].watch_leader();
        for store in stores.iter().cycle().take(21) {
            store.within(5 * SECOND).take_leadership().await?;
        }
        world.sleep(SECOND).await;
        let items = Vec::from_iter(std::iter::from_fn(|| feed.next().now_or_never().flatten()));
        assert!(matches!(items[0], FeedItem::Lagged(_)), "{items:?}");
        let current = stores[0].leader().unwrap();
        assert_eq!(current.member.id, stores[2].node().id());
        assert_eq!(items.last(), Some(&FeedItem::Item(Some(current))));
        Ok(())
    });
}

#[test]
fn leader_that_is_cut_off_after_a_large_command_soon_stops_naming_itself() {
    with_hosts(10, async |world, hosts| {
        let stores = start_all::<Parcels>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        world.sleep(SECOND).await;
        stores[first].apply(parcel(3 << 20)).await?;
        // Once every node has the command, no heartbeat is queued behind it.
        for store in &stores {
            assert_eq!(store.read(|parcels| parcels.0).await?, 1);
        }
        world.sleep(SECOND / 2).await;
        world.apply(&Fault::isolate(hosts[first].id(), 5))?;
        let time = time_until(world, || !stores[first].leader().is_some_and(|leader| leader.is_local)).await;
        assert!(time < 1500 * MILLISECOND, "{time:?}");
        Ok(())
    });
}

#[test]
fn burst_of_medium_commands_on_slow_links_causes_no_election() {
    with_hosts(11, async |world, hosts| {
        let stores = start_all::<Parcels>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        world.sleep(SECOND).await;
        let term = own_status(&stores[first]).await.term;
        for (from, to) in [(0, 1), (1, 2), (2, 0)] {
            throttle(world, &hosts[from], &hosts[to], 1_000_000)?;
        }
        let patient = stores[first].within(60 * SECOND);
        let replies = try_join_all((0..4).map(|_| patient.apply(parcel(1_550_000)))).await;
        world.sleep(3 * SECOND).await;
        assert_eq!(own_status(&stores[first]).await.term, term, "{replies:?}");
        assert_eq!(replies?.len(), 4);
        Ok(())
    });
}

#[test]
fn restarted_leader_does_not_log_that_it_leads() {
    with_hosts(12, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        hosts[..3].iter().try_for_each(|host| world.apply(&Fault::kill(host.id())))?;
        logs::capture();
        let _alone = start_with::<Stock>(&hosts[first].start(), "", 1, "store").await?;
        world.sleep(SECOND).await;
        assert_eq!(logs::count("is the leader in term"), 0);
        Ok(())
    });
}
