//! Tests that need the private state of a `Kv`: remote watchers, tombstone eviction and the order of TTL
//! versions.

use super::*;
use crate::{Entry, RemoteKv, Saw};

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
                if node.with(|kv, _| kv.reports.changes.count()).await? == wanted {
                    return Ok(());
                }
                node.sleep(Duration::from_millis(10)).await;
            }
            Err(devts::Error::msg(format!("timed out waiting for {wanted} watchers")))
        };
        let remote = RemoteKv::new(&guest, node.id());
        let one = remote.watch("").await?;
        let _two = remote.watch("").await?;
        has_watchers(2).await?;
        drop(one);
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
        let entry = Entry { version: Version { stamp, node: 1, boot: 1 }, value: None, saw: Saw::default() };
        map.apply(Write { key: key.clone(), entry }).unwrap();
        (map.entry(&key).is_some(), map.delete_stamp(Duration::ZERO))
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
            entry: Entry { version, value, saw: Saw::default() },
        });
    };
    (0..=100_000).for_each(|key| write(key, 5 + key, None));
    (1..=100_000).for_each(|key| write(key, 200_000, Some("used again".into())));
    let mut joiner = Kv::default();
    joiner.restore(donor.snapshot())?;
    assert_eq!(*joiner.map, *donor.map);
    assert!(joiner.map.stamp(["0"], Duration::ZERO) > Stamp::at(Duration::from_millis(5)));
    Ok(())
}

/// Builds a write at wall time `millis`. The writer's node id varies with the time.
fn write_at(map: &KvMap, key: &str, millis: u64, lifetime: Option<Duration>) -> Write {
    let stamp = map.stamp([key], Duration::from_millis(millis));
    let value = (key.to_owned(), Some(millis.to_string().into()));
    map.prepare_with_ttl(lifetime, Version { stamp, node: 1 + millis % 3, boot: 1 }, [value])
        .unwrap()
        .remove(0)
}

/// Older releases know nothing about TTLs and only compare versions, so the version order alone must give the
/// right result.
#[test]
fn expiry_loses_to_renewal_and_both_lose_to_a_later_write() {
    let lifetime = Duration::from_secs(1);
    let mut map = KvMap::default();
    let first = write_at(&map, "k", 1_000_000, Some(lifetime));
    map.apply(first.clone()).unwrap();
    // The next writer's clock is behind.
    let next = write_at(&map, "k", 0, None).entry;
    for renewed in
        [first.entry.renewed(lifetime, Duration::ZERO), first.entry.renewed(lifetime, Duration::MAX)]
    {
        let tombstones = [first.entry.expiry_tombstone(), renewed.expiry_tombstone()];
        assert!(first.entry.order() < tombstones[0].order() && tombstones[0].order() < renewed.order());
        assert!(renewed.order() < tombstones[1].order());
        assert!(renewed.renewed(lifetime, Duration::ZERO).order() > tombstones[1].order());
        for derived in tombstones.iter().chain([&renewed]) {
            assert!(derived.order() < next.order());
            assert!(next.has_seen(derived) && derived.has_seen(&first.entry));
        }
    }
    assert_eq!((first.entry.lifetime(), next.lifetime()), (Some(lifetime), None));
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

const NOW: Duration = Duration::from_secs(1_800_000_000);
const MINUTE: Duration = Duration::from_secs(60);

fn put(value: &'static str, ttl: Option<Duration>) -> Entry {
    let version = Version { stamp: Stamp::at(NOW), node: 7, boot: 3 };
    Entry::new(version, Some(value.into()), &Saw::default(), ttl)
}

fn hex(value: &impl Serialize) -> String {
    postcard::to_allocvec(value).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn entries_match_golden_bytes() {
    let original = put("v", Some(MINUTE));
    let renewed = original.renewed(MINUTE, NOW + MINUTE);
    let updated = original.updated("w".into(), Some(MINUTE), NOW + MINUTE).unwrap();
    let entries = [
        put("v", None),
        original.clone(),
        original.expiry_tombstone(),
        renewed.clone(),
        renewed.expiry_tombstone(),
        updated.clone(),
        updated.renewed(MINUTE, NOW + 2 * MINUTE),
        updated.expiry_tombstone(),
    ];
    let golden = [
        "80808080c58bc6d101070301017600",
        "80808080c58bc6d10107030101760180808080c58bc6d10100e0d403",
        "81808080c58bc6d1010000000180808080c58bc6d1010703",
        "81808080c58bc6d10100e0f4f4c2b1340101760281808080c58bc6d10100e0d40380808080c58bc6d1010703",
        "81808080c58bc6d10100e1f4f4c2b134000180808080c58bc6d1010703",
        "81808080c58bc6d10100f8a4a7dac6c7f4a46b0101770281808080c58bc6d10100e0d40380808080c58bc6d1010703",
        "81808080c58bc6d10100b4a5a7dac6c7f4a46b0101770281808080c58bc6d10100e0d40380808080c58bc6d1010703",
        "81808080c58bc6d10100f9a4a7dac6c7f4a46b000180808080c58bc6d1010703",
    ];
    assert_eq!(entries.map(|entry| hex(&entry)), golden);
}

/// Covers every sequence of four steps, with clocks and TTLs that include the extremes.
#[test]
fn sequences_of_derived_entries_match_a_golden_hash() {
    let mut hash = 0;
    let mut entries = vec![put("v", Some(MINUTE))];
    for _ in 0..4 {
        let mut next = Vec::new();
        for entry in &entries {
            next.push(entry.expiry_tombstone());
            for wall in [Duration::ZERO, NOW + MINUTE / 7, Duration::MAX] {
                for ttl in [Duration::ZERO, MINUTE, Duration::MAX] {
                    next.push(entry.renewed(ttl, wall));
                    next.extend(entry.updated("w".into(), Some(ttl).filter(|ttl| !ttl.is_zero()), wall));
                }
            }
        }
        for entry in &next {
            let bytes = postcard::to_allocvec(&(entry, entry.lifetime(), entry.ttl_start())).unwrap();
            hash = crate::hash::hash_words(&[hash, crate::hash::hash_bytes(&bytes)]);
        }
        entries = next;
    }
    assert_eq!(hash, 0x6c84_007b_49ce_0b35);
}

#[test]
fn snapshot_matches_golden_bytes() {
    let mut kv = Kv::default();
    for (key, entry) in [
        ("a", put("long", Some(MINUTE))),
        ("b", put("v", Some(MINUTE))),
        ("c", put("", None)),
        ("d", put("v", Some(MINUTE))),
    ] {
        kv.apply_to_map(Write { key: key.into(), entry });
    }
    kv.map.forgotten = Some(Stamp::at(MINUTE));
    let mut snapshot = kv.snapshot();
    snapshot.refused.extend(countdowns::encode(&snapshot.map, 9, NOW, |key, _| match key {
        "a" => (Source::Measured, Duration::from_micros(1500)),
        "b" => (Source::Estimated, Duration::ZERO),
        _ => (Source::Assumed, MINUTE),
    }));
    let golden = [
        "04016180808080c58bc6d101070301046c6f6e670180808080c58bc6d10100e0d4030180808080c58bc6d10107030162",
        "80808080c58bc6d10107030101760180808080c58bc6d10100e0d4030180808080c58bc6d1010703016380808080c58b",
        "c6d10107030100000180808080c58bc6d1010703016480808080c58bc6d10107030101760180808080c58bc6d10100e0",
        "d4030180808080c58bc6d101070305016380808080c58bc6d1010703010000808080a61d0162000009000081c0e285e3",
        "680162000000000005016200000100000101620000020000c1a907",
    ];
    assert_eq!(hex(&snapshot), golden.concat());
}
