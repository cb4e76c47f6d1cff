//! Tests of the events that a state machine announces. Most run with both kinds of machine.

mod chain;
mod random;

use chain::{Append, CLONE_PANICS, Chain, Files, Instance, Kind, Links, PANICS};
use devts::FeedItem::{Item, Lagged};
use devts::rt::Runtime;
use devts::sim::{self, Fault, Shared, World};
use devts::{Event, Result};
use devts_fixtures::disks::{Image, image_of, put_back};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, logs};
use devts_nodes::backup::Backups;
use devts_store::{At, Check, Machine, OnDisk, Store, StoreError, StoreHandle};
use futures_util::FutureExt;
use futures_util::future::{join, join_all, try_join_all};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Declares a test for each kind of machine from a generic function.
macro_rules! with_both_kinds {
    ($($(#[$attribute:meta])* $name:ident,)*) => {
        mod in_memory {
            $(#[test] $(#[$attribute])* fn $name() { super::with_hosts(1, super::$name::<super::Chain>) })*
        }
        mod on_disk {
            type Kind = super::OnDisk<super::Files>;
            $(#[test] $(#[$attribute])* fn $name() { super::with_hosts(1, super::$name::<Kind>) })*
        }
    };
}

with_both_kinds!(
    subscriber_gets_the_matching_events_of_each_later_command_before_its_reply,
    subscribers_that_start_during_commands_miss_none,
    events_are_not_repeated_after_a_disk_error,
    loss_of_the_raft_log_is_reported_as_a_lag,
    #[ignore = "slow"]
    snapshot_is_reported_as_a_lag,
    restore_is_reported_as_a_lag,
    restore_does_not_announce_the_commands_of_the_backup_again,
    subscriber_that_never_reads_keeps_a_bounded_buffer_and_lags,
    stalled_subscribers_share_one_bound_and_spare_a_quick_one,
    panics_of_a_subscriber_or_an_event_stop_no_node,
    panic_in_the_clone_of_an_event_is_reported_as_a_lag,
    feed_ends_when_it_keeps_a_server_waiting_or_its_node_stops,
);

/// Returns the items that are queued, each as the index of its command, or as `None` for `Lagged`.
fn queued(feed: &mut Links) -> Vec<Option<u64>> {
    let items = std::iter::from_fn(|| feed.next().now_or_never().flatten());
    items.map(|item| if let Item(announced) = item { Some(announced.index) } else { None }).collect()
}

async fn subscriber_gets_the_matching_events_of_each_later_command_before_its_reply<K: Kind>(
    _: &World,
    hosts: &[sim::Machine],
) -> Result {
    #[derive(Clone, Serialize, Deserialize, Event)]
    #[event("chain.other")]
    struct Other;

    let nodes = Instance::<K>::start_three(hosts).await?;
    let earlier = nodes[0].store.apply(Append::to(&["a/0"])).await?;
    let (last, mut feed) = nodes[1].subscribe("a/").await?;
    let (_, mut remote) = nodes[2].subscribe("").await?;
    let ((), mut other_type) = nodes[1].store.subscribe::<Other, _>("", |_| ()).await?;
    assert_eq!(last, earlier);

    let unmatched = nodes[1].store.apply(Append::to(&["b"])).await?;
    let index = nodes[1].store.apply(Append::to(&["a/2", "b", "a/1"])).await?;
    let Some(Some(Item(announced))) = feed.next().now_or_never() else { panic!("no event is queued") };
    assert_eq!(announced.index, index);
    assert_eq!(Vec::from_iter(announced.events.iter().map(|link| &link.key)), ["a/2", "a/1"]);
    assert_eq!(queued(&mut feed), []);
    assert!(other_type.next().now_or_never().is_none());

    nodes[2].subscribe("").await?; // a linearizable read
    assert_eq!(queued(&mut remote), [Some(unmatched), Some(index)]);
    Ok(())
}

#[test]
fn events_are_queued_before_a_local_read_or_an_observer_sees_their_command() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::<Chain>::start_three(hosts).await?;
        let store = &nodes[1].store;
        let (before, feed) = nodes[1].subscribe("").await?;
        let (_, feed_of_observer) = nodes[1].subscribe("").await?;
        let last_of = |feed: Links| {
            let subscription = Shared::new((before, feed));
            move |chain: &Chain| {
                subscription.with(|(last, feed)| {
                    *last = queued(feed).pop().flatten().unwrap_or(*last);
                    (chain.last_command(), *last)
                })
            }
        };
        let compare = last_of(feed);
        let mut observed = store.observe(last_of(feed_of_observer)).await?;
        observed.next().await;
        for _ in 0..5 {
            let (_, seen) = join(nodes[0].store.apply(Append::to(&[""])), observed.next()).await;
            let Some(Item((command, event))) = seen else { panic!("the observer has no value") };
            assert!(command > before && command == event, "{command} and {event}");
            for _ in 0..3 {
                assert_eq!(store.read_local(compare.clone()).await?, (command, command));
            }
            world.sleep(SECOND / 10).await;
        }
        Ok(())
    });
}

async fn subscribers_that_start_during_commands_miss_none<K: Kind>(
    world: &World,
    hosts: &[sim::Machine],
) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    let write = async |number: u32| {
        world.sleep(SECOND / 1000 * number).await;
        nodes[0].store.apply(Append::to(&[""])).await.unwrap();
    };
    let subscribe = async |number: u32| {
        world.sleep(SECOND / 1000 * number).await;
        let (last, mut feed) = nodes[number as usize % 3].subscribe("").await.unwrap();
        let Some(Item(next)) = feed.next().await else { panic!("the first item is no event") };
        assert_eq!(next.events[0].previous, last);
    };
    nodes[0].store.apply(Append::to(&[])).await?;
    join(join_all((0..200).map(write)), join_all((0..100).map(subscribe))).await;
    Ok(())
}

async fn events_are_not_repeated_after_a_disk_error<K: Kind>(
    world: &World,
    hosts: &[sim::Machine],
) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    let (_, mut feed) = nodes[0].subscribe("").await?;
    logs::capture();
    let mut indexes = vec![Some(nodes[0].store.apply(Append::to(&[""])).await?)];
    hosts[0].disk().fail_next_sync();
    _ = nodes[1].store.put("key", "meets the error").await;
    world.sleep(10 * SECOND).await;
    assert_eq!(logs::count("disk failed, reopening it"), 1);
    indexes.push(Some(nodes[0].store.apply(Append::to(&[""])).await?));
    assert_eq!(queued(&mut feed), indexes);
    Ok(())
}

/// Replaces the disk of a running node, which notices that after its next write.
fn swap_disk(host: &sim::Machine, image: &Image) -> Result {
    put_back(host, image)?;
    host.disk().fail_next_sync();
    Ok(())
}

async fn loss_of_the_raft_log_is_reported_as_a_lag<K: Kind>(world: &World, hosts: &[sim::Machine]) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    nodes[1].store.take_leadership().await?;
    let (_, mut feed) = nodes[0].subscribe("").await?;
    let before = nodes[0].store.apply(Append::to(&[""])).await?;

    let old_id = nodes[0].store.disk_id().await?;
    swap_disk(&hosts[0], &Image::new())?;
    _ = nodes[1].store.put("key", "meets the error").await;
    world.sleep(10 * SECOND).await;
    assert_ne!(nodes[0].store.disk_id().await?, old_id);

    let after = nodes[0].store.apply(Append::to(&[""])).await?;
    let items = queued(&mut feed);
    assert!(items.starts_with(&[Some(before), None]) && items.ends_with(&[Some(after)]), "{items:?}");
    Ok(())
}

/// The store keeps its id, and gives new commands the indexes of those that the subscriber has seen.
#[test]
fn rollback_of_the_store_under_a_running_node_is_reported_as_a_lag() {
    for keeps_disk_id in [false, true] {
        with_hosts(1, async |world, hosts| {
            let nodes = Instance::<Chain>::start_three(hosts).await?;
            nodes[1].store.take_leadership().await?;
            world.sleep(SECOND).await;
            let mut images = Vec::from_iter(hosts[..3].iter().map(image_of));
            if !keeps_disk_id {
                images[0].clear();
            }
            for _ in 0..20 {
                nodes[0].store.apply(Append::to(&[""])).await?;
            }
            let (_, mut feed) = nodes[0].subscribe("").await?;

            swap_disk(&hosts[0], &images[0])?;
            nodes[1].store.put("key", "meets the error").await?;
            world.sleep(SECOND / 5).await;
            for (host, image) in hosts[1..].iter().zip(&images[1..]) {
                world.apply(&Fault::power_off(host.id()))?;
                put_back(host, image)?;
            }
            world.sleep(10 * SECOND).await;
            let restart =
                async |host: &sim::Machine| Instance::<Chain>::start(&host.start(), Files::default()).await;
            let peers = try_join_all(hosts[1..3].iter().map(restart)).await?;
            world.sleep(30 * SECOND).await;

            let index = peers[0].store.apply(Append::to(&[""])).await?;
            world.sleep(SECOND).await;
            assert_eq!(queued(&mut feed), [None, Some(index)], "keeps its disk id: {keeps_disk_id}");
            Ok(())
        });
    }
}

async fn snapshot_is_reported_as_a_lag<K: Kind>(world: &World, hosts: &[sim::Machine]) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    let (_, mut feed) = nodes[0].subscribe("").await?;
    world.apply(&Fault::isolate(hosts[0].id(), hosts.len()))?;
    world.sleep(10 * SECOND).await;
    for _ in 0..8 {
        nodes[1].store.apply(Append::to(&[""]).padded(K::PADDING)).await?;
    }
    world.sleep(10 * SECOND).await;
    world.apply(&Fault::Heal)?;
    assert!(matches!(feed.next().await, Some(Lagged(_))));
    let index = nodes[0].store.apply(Append::to(&[""])).await?;
    assert_eq!(queued(&mut feed).last(), Some(&Some(index)));
    Ok(())
}

async fn restore_is_reported_as_a_lag<K: Kind>(_: &World, hosts: &[sim::Machine]) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    let backups = Backups::new(nodes[0].store.node());
    let kept = nodes[0].store.apply(Append::to(&[""])).await?;
    let backup = backups.take().await?;
    nodes[0].store.apply(Append::to(&[""])).await?;
    let feeds = join_all(nodes.iter().map(|node| node.subscribe(""))).await;
    backups.replace(&backup).await?;
    for (node, feed) in nodes.iter().zip(feeds) {
        assert_eq!(node.subscribe("").await?.0, kept);
        assert_eq!(queued(&mut feed?.1), [None]);
    }
    Ok(())
}

/// The backup of a disk machine has its files, and the commands that they did not include yet.
async fn restore_does_not_announce_the_commands_of_the_backup_again<K: Kind>(
    world: &World,
    hosts: &[sim::Machine],
) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    let backups = Backups::new(nodes[0].store.node());
    nodes[0].store.apply(Append::to(&[""])).await?;
    nodes.iter().for_each(|node| node.files.is_full.set(true));
    let back_up = async {
        world.sleep(SECOND).await;
        let backup = backups.take_stale().await;
        nodes.iter().for_each(|node| node.files.is_full.set(false));
        backup
    };
    let (kept, backup) = join(nodes[0].store.apply(Append::to(&[""])), back_up).await;
    let kept = kept?;

    let feeds = join_all(nodes.iter().map(|node| node.subscribe(""))).await;
    backups.replace(&backup?).await?;
    for (node, feed) in nodes.iter().zip(feeds) {
        assert_eq!(node.subscribe("").await?.0, kept);
        assert_eq!(queued(&mut feed?.1), [None]);
    }
    Ok(())
}

async fn subscriber_that_never_reads_keeps_a_bounded_buffer_and_lags<K: Kind>(
    world: &World,
    hosts: &[sim::Machine],
) -> Result {
    let node = &Instance::<K>::start_three(hosts).await?[0];
    let (_, mut feed) = node.subscribe("").await?;
    for _ in 0..40 {
        node.store.apply(Append::to(&[""]).with_events_of(1_000_000)).await?;
    }
    assert_eq!(feed.next().await, Some(Lagged(24)));
    assert_eq!(queued(&mut feed).len(), 16);

    world.sleep(2 * SECOND).await;
    let stats = node.store.node().stats().await?;
    let lagged =
        stats.custom_counters.iter().find(|count| count.name == "devts_store_subscribers_lagged_total");
    assert_eq!(lagged.map(|count| count.value), Some(24));
    let subscribers = stats.gauges.iter().find(|gauge| gauge.name == "devts_store_subscribers");
    assert_eq!(subscribers.map(|gauge| gauge.value), Some(1));
    Ok(())
}

async fn stalled_subscribers_share_one_bound_and_spare_a_quick_one<K: Kind>(
    _: &World,
    hosts: &[sim::Machine],
) -> Result {
    let node = &Instance::<K>::start_three(hosts).await?[0];
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    let stalled = join_all(keys.map(|key| node.subscribe(key))).await;
    let (_, mut quick) = node.subscribe("").await?;
    for key in keys.iter().cycle().take(150) {
        let index = node.store.apply(Append::to(&[key]).with_events_of(1_000_000)).await?;
        assert_eq!(queued(&mut quick), [Some(index)]);
    }
    let items = Vec::from_iter(stalled.into_iter().flat_map(|feed| queued(&mut feed.unwrap().1)));
    assert!(items.contains(&None));
    assert!((1..=68).contains(&items.iter().flatten().count()), "{items:?}");
    Ok(())
}

async fn panics_of_a_subscriber_or_an_event_stop_no_node<K: Kind>(
    world: &World,
    hosts: &[sim::Machine],
) -> Result {
    let node = &Instance::<K>::start_three(hosts).await?[0];
    let broken = node.store.subscribe::<chain::Link, ()>("", |_| panic!("no such table")).await;
    assert_eq!(broken.err(), Some(StoreError::Panicked { message: "no such table".into() }));

    let (_, mut of_other_keys) = node.subscribe("other").await?;
    node.store.apply(Append::to(&[PANICS])).await?;
    assert_eq!(queued(&mut of_other_keys), [], "no subscriber wants that event, so it is not created");

    let (_, mut feed) = node.subscribe("").await?;
    logs::capture();
    node.store.apply(Append::to(&[PANICS])).await?;
    let index = node.store.apply(Append::to(&[""])).await?;
    assert_eq!(queued(&mut feed), [None, Some(index)]);
    world.sleep(SECOND).await;
    assert_eq!(logs::count("a bug in the closure"), 1, "only the node with a subscriber runs the closure");
    Ok(())
}

async fn panic_in_the_clone_of_an_event_is_reported_as_a_lag<K: Kind>(
    _: &World,
    hosts: &[sim::Machine],
) -> Result {
    let node = &Instance::<K>::start_three(hosts).await?[0];
    let (_, mut feed) = node.subscribe("").await?;
    logs::capture();
    node.store.apply(Append::to(&[CLONE_PANICS])).await?;
    let index = node.store.apply(Append::to(&[""])).await?;
    assert_eq!(queued(&mut feed), [None, Some(index)]);
    assert_eq!(logs::count("a bug in `clone`"), 1);
    Ok(())
}

async fn feed_ends_when_it_keeps_a_server_waiting_or_its_node_stops<K: Kind>(
    world: &World,
    hosts: &[sim::Machine],
) -> Result {
    let nodes = Instance::<K>::start_three(hosts).await?;
    let (_, mut of_server) = nodes[0].subscribe("").await?;
    let (_, mut of_task) = nodes[1].subscribe("").await?;
    let refusal = Shared::default();
    let signal = nodes[0].process.shutdown_signal();
    let server = async {
        signal.await;
        let signalled = world.now();
        assert_eq!(of_server.next().await, None);
        refusal.set(Some((nodes[0].subscribe("").await.err(), world.now() - signalled < 3 * SECOND)));
    };
    nodes[0].process.drain();
    _ = nodes[0].process.run_until(server).await;
    assert_eq!(refusal.get(), Some((Some(StoreError::Stopped), true)));

    _ = nodes[1].store.node().stop().await;
    assert_eq!(of_task.next().await, None);
    Ok(())
}

/// A replica with a full disk has both the last commands of a backup and a new command to apply.
#[test]
fn lag_of_a_restore_does_not_cover_a_later_command() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::<OnDisk<Files>>::start_three(hosts).await?;
        let backups = Backups::new(nodes[0].store.node());
        nodes[0].store.apply(Append::to(&[""])).await?;
        let (_, mut feed) = nodes[1].subscribe("").await?;
        nodes.iter().for_each(|node| node.files.is_full.set(true));

        // The commands of a batch that fails are retried one by one, which would hide the bug. The first
        // command is large enough to fill that batch, so the second one is still batched as usual.
        let commands = [(1 << 20) - 128, 0].map(|bytes| Append::to(&[""]).padded(bytes));
        let stuck = join_all(commands.map(|command| nodes[0].store.apply(command)));
        let restore = async {
            world.sleep(SECOND).await;
            backups.replace(&backups.take_stale().await?).await
        };
        join(stuck, restore).await.1?;
        world.sleep(5 * SECOND).await;

        nodes[0].files.is_full.set(false);
        nodes[2].files.is_full.set(false);
        world.sleep(5 * SECOND).await;
        let later = nodes[0].store.apply(Append::to(&[""])).await?;
        world.sleep(SECOND).await;

        nodes[1].files.is_full.set(false);
        world.sleep(5 * SECOND).await;
        assert_eq!(queued(&mut feed), [None, Some(later)]);
        Ok(())
    });
}

#[test]
fn batch_that_fails_on_a_full_disk_announces_only_when_it_succeeds() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::<OnDisk<Files>>::start_three(hosts).await?;
        let (_, mut feed) = nodes[0].subscribe("").await?;
        nodes[0].files.is_full.set(true);
        let index = nodes[1].store.apply(Append::to(&[""])).await?;
        world.sleep(3 * SECOND).await;
        assert_eq!(queued(&mut feed), []);
        nodes[0].files.is_full.set(false);
        world.sleep(3 * SECOND).await;
        let Some(Item(announced)) = feed.next().await else { panic!("the first item is no event") };
        assert_eq!((announced.index, announced.events.len()), (index, 1));
        assert_eq!(queued(&mut feed), []);
        Ok(())
    });
}

/// Starts the only voter of a store.
async fn start_alone<M: Machine>(
    host: &sim::Machine,
    seeds: &[&str],
    check: &Check<M>,
) -> Result<StoreHandle<M>> {
    let store = Store::on(Runtime::disk(host, "store".as_ref())?).machine::<M>().check(check);
    Ok(devts::join(seeds.to_vec(), store).expect(1).bind(4000).runtime(host.clone()).await?.into())
}

#[test]
fn feed_of_a_superseded_store_ends() {
    with_hosts(1, async |_, hosts| {
        let longer = start_alone::<Chain>(&hosts[0], &[], &Check::default()).await?;
        for _ in 0..4 {
            longer.apply(Append::to(&[])).await?;
        }
        longer.node().stop().await?;
        let shorter = start_alone::<Chain>(&hosts[1], &[], &Check::default()).await?;
        let ((), mut feed): ((), Links) = shorter.subscribe("", |_| ()).await?;
        start_alone::<Chain>(&hosts[0], &["n2:4000"], &Check::default()).await?;
        assert_eq!(feed.next().await, None);
        Ok(())
    });
}

#[test]
fn check_finds_events_that_differ_between_replicas() {
    #[derive(Clone, Serialize, Deserialize, Event)]
    #[event("dice.rolled")]
    struct Rolled(u64);

    #[derive(Default, Serialize, Deserialize)]
    struct Dice;

    impl Machine for Dice {
        const NAME: &'static str = "dice";
        type Command = ();
        type Reply = ();

        fn apply(&mut self, (): (), at: &mut At) {
            static ROLLS: AtomicU64 = AtomicU64::new(0);
            at.announce("die", || Rolled(ROLLS.fetch_add(1, Relaxed)));
        }
    }

    with_hosts(1, async |_, hosts| {
        let check = Check::<Dice>::default();
        start_alone(&hosts[0], &[], &check).await?.apply(()).await?;
        let violation = check.verdict().unwrap_err();
        assert!(violation.contains("differ") && violation.contains("`dice.rolled`"), "{violation}");
        Ok(())
    });
}
