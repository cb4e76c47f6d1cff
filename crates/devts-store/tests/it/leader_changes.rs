//! Tests that calls follow a change of leader while the deposed leader remains a member.

use devts::sim::{Fault, World};
use devts::{FeedItem, Result};
use devts_fixtures::SECOND;
use devts_fixtures::nodes::Script;
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_store::{Machine, RemoteStore, StoreError, StoreHandle};
use futures_util::future::{join, join_all, join4};

/// Waits for a leader, and returns its index.
pub(crate) async fn leader<M: Machine>(stores: &[StoreHandle<M>]) -> Result<usize> {
    stores[0].get("key").await?;
    let mut statuses = devts_store::status(stores[0].node()).await;
    statuses.retain(|(_, status)| status.as_ref().is_ok_and(|status| status.leads));
    Ok(stores.iter().position(|store| store.node().id() == statuses[0].0).unwrap())
}

/// Runs `test` on a follower from the moment at which the leader hangs, with a client that has been using
/// that leader. Checks that the leader writes nothing when it resumes.
fn with_hung_leader(test: impl AsyncFnOnce(&World, &StoreHandle<Stock>, RemoteStore) -> Result) {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        world.sleep(3 * SECOND).await;
        let leader = leader(&stores).await?;
        let follower = &stores[(leader + 1) % 3];
        let script = devts::join("n1:4000", Script).bind(4000).runtime(hosts[3].clone()).await?;
        world.sleep(SECOND).await;
        let remote = RemoteStore::of_kind(&script, "raft-store/stock");
        remote.get("key").await?;
        let hang = stores[leader].node().call(|_, cx| Box::pin(cx.sleep(20 * SECOND)));
        let calls = async {
            test(world, follower, remote).await?;
            Result::Ok(follower.scan("").await?)
        };
        let entries = join(hang, calls).await.1?;
        world.sleep(2 * SECOND).await;
        assert_eq!(stores[leader].scan("").await?, entries);
        Ok(())
    });
}

#[test]
fn reads_watches_and_commands_follow_a_new_leader() {
    with_hung_leader(async |_, store, _| {
        let (get, read, watch, apply) =
            join4(store.get("key"), store.read(|_| ()), store.watch(""), store.apply(Order::Tea(1))).await;
        assert_eq!((get, read, watch.map(drop), apply), (Ok(None), Ok(()), Ok(()), Ok(1)));
        Ok(())
    });
}

#[test]
fn write_follows_a_new_leader() {
    with_hung_leader(async |_, store, _| {
        let version = store.put("key", "value").await?;
        assert_eq!(store.get("key").await?.unwrap().version, version);
        Ok(())
    });
}

#[test]
fn lease_is_acquired_from_a_new_leader() {
    with_hung_leader(async |world, store, _| {
        let is_held = devts::sim::Shared::new(false);
        let flag = is_held.clone();
        store.lease("job").spawn(move |_| {
            flag.set(true);
            std::future::pending()
        });
        world.sleep(6 * SECOND).await;
        assert!(is_held.get());
        Ok(())
    });
}

#[test]
fn remote_read_follows_a_new_leader() {
    with_hung_leader(async |_, store, remote| {
        let remote = remote.within(60 * SECOND);
        assert_eq!(
            store.node().with_timeout(10 * SECOND, async move { remote.get("key").await }).await??,
            None
        );
        Ok(())
    });
}

#[test]
fn remote_watch_avoids_a_deposed_leader() {
    with_hung_leader(async |_, store, remote| {
        let mut changes =
            store.node().with_timeout(10 * SECOND, async move { remote.watch("").await }).await??;
        store.put("key", "value").await?;
        assert!(changes.next().await?.is_some());
        Ok(())
    });
}

/// The caller hears nothing from the leader, which commits some of its writes with the third node.
#[test]
fn write_that_a_deposed_leader_has_committed_is_not_repeated() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let leader = leader(&stores).await?;
        let caller = (leader + 1) % 3;
        let (_, mut changes) = stores[caller].watch("").await?;
        world.apply(&Fault::one_way(hosts[leader].id(), hosts[caller].id()))?;
        let writes = [0, 1].map(async |number| {
            world.sleep(number * SECOND / 5).await;
            stores[caller].put(number.to_string(), "value").await.map(drop)
        });
        let crash = async {
            world.sleep(SECOND / 10).await;
            world.apply(&Fault::power_off(hosts[leader].id()))
        };
        assert_eq!(join(join_all(writes), crash).await.0, [Err(StoreError::Unknown), Ok(())]);
        stores[caller].put("last", "value").await?;
        for key in ["0", "1", "last"] {
            assert!(matches!(changes.next().await, Some(FeedItem::Item(change)) if change.key == key));
        }
        Ok(())
    });
}

/// Each batch occupies the link for longer than the election timeout.
#[test]
#[ignore = "slow"]
fn lagging_follower_on_a_slow_link_does_not_depose_the_leader_that_it_needs() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        let first = leader(&stores).await?;
        let [second, lagging] = [(first + 1) % 3, (first + 2) % 3];
        world.apply(&Fault::kill(hosts[lagging].id()))?;
        for key in 0..100 {
            stores[first].put(key.to_string(), "x".repeat(30_000)).await?;
        }
        world.apply(&Fault::Slow {
            from: [hosts[first].id(), hosts[second].id()].into_iter().collect(),
            to: hosts[lagging].id().into(),
            both: false,
            latency: SECOND / 1000,
            jitter: SECOND / 1000,
            rate: Some(80_000),
        })?;
        start::<Stock>(&hosts[lagging].start()).await?;
        world.sleep(SECOND).await;
        world.apply(&Fault::kill(hosts[first].id()))?;
        world.sleep(120 * SECOND).await;
        assert!(stores[second].get("99").await?.is_some());
        Ok(())
    });
}
