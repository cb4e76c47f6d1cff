//! Tests that need the private state of a `Kv`: remote watchers, tombstone eviction and the order of TTL
//! versions.

use super::*;
use crate::{CausalContext, Entry, KvMap, RemoteKv, Stamp, Version, Write};

struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {}

#[test]
fn remote_watcher_is_unregistered_when_dropped_or_disconnected() -> devts::Result {
    devts::block_on(async {
        let node = devts::join((), Kv::default()).await?;
        let guest = devts::join(node.address(), Quiet).guest().await?;
        let has_watchers = async |wanted: usize| {
            for _ in 0..1000 {
                if node.with(|kv, _| kv.notifier.changes.count()).await? == wanted {
                    return Ok(());
                }
                node.sleep(Duration::from_millis(10)).await;
            }
            Err(devts::Error::msg(format!("timed out waiting for {wanted} watchers")))
        };
        let remote = RemoteKv::new(&guest, node.id());
        let first = remote.watch("").await?;
        let _second = remote.watch("").await?;
        has_watchers(2).await?;
        drop(first);
        has_watchers(1).await?;
        guest.stop().await?;
        has_watchers(0).await?;
        Ok(node.stop().await?)
    })
}

/// A node's clock was ahead, so all tombstones are in the future. The next tombstone must not be evicted
/// immediately.
#[test]
fn new_tombstone_is_not_evicted_after_a_clock_was_ahead() {
    let mut map = KvMap::default();
    let mut delete = |key: String, stamp| {
        let entry = Entry {
            version: Version { stamp, node: 1, boot: 1 },
            value: None,
            saw: CausalContext::default(),
        };
        map.apply(Write { key: key.clone(), entry }).unwrap();
        (map.entry(&key).is_some(), map.min_delete_stamp(Duration::ZERO))
    };
    let ahead = |key: u64| Stamp::at(Duration::from_millis(1_000_000 + key));
    let (_, stamp) = (0..=100_000).map(|key| delete(key.to_string(), ahead(key))).last().unwrap();
    assert!(delete("new".into(), stamp).0);
}

/// The joiner's clock is behind, and other nodes may still have tombstones that its donor has evicted.
#[test]
fn joiner_stamps_writes_after_tombstones_that_its_donor_evicted() -> devts::Result {
    let mut donor = Kv::default();
    let mut write = |key: u64, millis, value| {
        let version = Version { stamp: Stamp::at(Duration::from_millis(millis)), node: 1, boot: 1 };
        donor.apply_to_map(Write {
            key: key.to_string(),
            entry: Entry { version, value, saw: CausalContext::default() },
        });
    };
    (0..=100_000).for_each(|key| write(key, 5 + key, None));
    (1..=100_000).for_each(|key| write(key, 200_000, Some("used again".into())));
    let mut joiner = Kv::default();
    let mut rest = Some(donor.snapshot());
    while let Some(snapshot) = rest {
        rest = joiner.restore(snapshot)?;
    }
    assert_eq!(*joiner.map, *donor.map);
    assert!(joiner.map.stamp(["0"], Duration::ZERO) > Stamp::at(Duration::from_millis(5)));
    Ok(())
}

/// Builds a write at wall time `millis`. The writer's node id varies with the time.
fn write_at(map: &KvMap, key: &str, millis: u64, ttl: Option<Duration>) -> Write {
    let stamp = map.stamp([key], Duration::from_millis(millis));
    let value = (key.to_owned(), Some(millis.to_string().into()));
    map.prepare_with_ttl(ttl, Version { stamp, node: 1 + millis % 3, boot: 1 }, [value]).unwrap().remove(0)
}

#[test]
fn expiry_loses_to_renewal_and_both_lose_to_a_later_write() {
    let ttl = Duration::from_secs(1);
    let mut map = KvMap::default();
    let first = write_at(&map, "k", 1_000_000, Some(ttl));
    map.apply(first.clone()).unwrap();
    // The next writer's clock is behind.
    let next = write_at(&map, "k", 0, None).entry;
    for renewed in [first.entry.renewed(ttl, Duration::ZERO), first.entry.renewed(ttl, Duration::MAX)] {
        let tombstones = [first.entry.expiry_tombstone(), renewed.expiry_tombstone()];
        assert!(first.entry.order() < tombstones[0].order() && tombstones[0].order() < renewed.order());
        assert!(renewed.order() < tombstones[1].order());
        assert!(renewed.renewed(ttl, Duration::ZERO).order() > tombstones[1].order());
        for derived in tombstones.iter().chain([&renewed]) {
            assert!(derived.order() < next.order());
            assert!(next.has_seen(derived) && derived.has_seen(&first.entry));
        }
    }
    assert_eq!((first.entry.lifetime(), next.lifetime()), (Some(ttl), None));
}

#[test]
fn expired_keys_do_not_evict_tombstones_of_deletes() {
    let mut map = KvMap::default();
    let version = Version { stamp: Stamp::at(Duration::from_millis(1)), node: 1, boot: 1 };
    map.apply(map.prepare(version, [("deleted".to_owned(), None)]).unwrap().remove(0)).unwrap();
    for key in 0..=100_000 {
        let write = write_at(&map, &key.to_string(), 10 + key, Some(Duration::from_secs(1)));
        map.apply(write.clone()).unwrap();
        map.apply(Write { entry: write.entry.expiry_tombstone(), ..write }).unwrap();
    }
    assert!(map.entry("deleted").is_some());
    assert_eq!((map.entries(), map.bytes()), (100_001, 0));
}

#[test]
fn restore_removes_the_missing_keys_of_every_step() -> devts::Result {
    let mut donor = Kv::default();
    let mut stale = Kv::default();
    for key in 0..10_000 {
        let write = write_at(&donor.map, &key.to_string(), key, None);
        if key % 1000 != 7 {
            donor.apply_to_map(write.clone());
        }
        if key % 1000 != 8 {
            stale.apply_to_map(write);
        }
    }
    let mut rest = Some(donor.snapshot());
    let mut steps = 0;
    while let Some(snapshot) = rest {
        rest = stale.restore(snapshot)?;
        steps += 1;
    }
    assert!(*stale.map == *donor.map);
    assert_eq!(steps, 5);
    Ok(())
}
