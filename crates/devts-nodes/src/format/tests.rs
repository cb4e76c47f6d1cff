//! Golden bytes of entries and snapshots, and the order of packed versions. Never change the bytes: existing
//! data directories contain them.

use crate::kv::map::deadlines::Deadline;
use crate::kv::map::deadlines::DeadlineSource::{Assumed, Estimated, Measured};
use crate::kv::order::{FIRST_GENERATION, Rank, Revision};
use crate::kv::snapshot::{Clocks, NodeSnapshot};
use crate::{CausalContext, Entry, KvMap, Stamp, Version, Write};
use devts_store::__private::stamp::RawStamp;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const NOW: Duration = Duration::from_secs(1_800_000_000);
const MINUTE: Duration = Duration::from_secs(60);

fn put(value: &'static str, ttl: Option<Duration>) -> Entry {
    let version = Version { stamp: Stamp::at(NOW), node: 7, boot: 3 };
    Entry::new(version, Some(value.into()), &CausalContext::default(), ttl)
}

fn hex(value: &impl Serialize) -> String {
    postcard::to_vec(value).unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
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
            let bytes = postcard::to_vec(&(entry, entry.lifetime(), entry.ttl_start())).unwrap();
            hash = devts_store::__private::hash::hash_words(&[
                hash,
                devts_store::__private::hash::hash_bytes(&bytes),
            ]);
        }
        entries = next;
    }
    assert_eq!(hash, 0x6c84_007b_49ce_0b35);
}

#[test]
fn snapshot_matches_golden_bytes() {
    let mut map = KvMap::default();
    for (key, entry) in [
        ("d", put("v", Some(MINUTE))),
        ("a", put("long", Some(MINUTE))),
        ("b", put("v", Some(MINUTE))),
        ("c", put("", None)),
    ] {
        map.apply(Write { key: key.into(), entry }).unwrap();
    }
    let version = put("", None).version;
    map.offer_deadline("a", version, Deadline::new(Measured, MINUTE + Duration::from_micros(1500)));
    map.offer_deadline("b", version, Deadline::new(Estimated, Duration::ZERO));
    let clocks = Clocks { node: 9, wall: NOW, now: MINUTE };
    let snapshot = NodeSnapshot::new(map.freeze(), Some(Stamp::at(MINUTE)), Some(clocks));
    let golden = [
        "04016180808080c58bc6d101070301046c6f6e670180808080c58bc6d10100e0d4030180808080c58bc6d10107030162",
        "80808080c58bc6d10107030101760180808080c58bc6d10100e0d4030180808080c58bc6d1010703016380808080c58b",
        "c6d10107030100000180808080c58bc6d1010703016480808080c58bc6d10107030101760180808080c58bc6d10100e0",
        "d4030180808080c58bc6d101070305016380808080c58bc6d1010703010000808080a61d0162000009000081c0e285e3",
        "680162000000000005016200000100000101620000020000c1a907",
    ];
    assert_eq!(hex(&snapshot), golden.concat());

    let decoded: NodeSnapshot = postcard::from_bytes(&postcard::to_vec(&snapshot).unwrap()).unwrap();
    assert_eq!(decoded.rows.sorted(), snapshot.rows.sorted());
    assert_eq!(decoded.newest_evicted, Some(Stamp::at(MINUTE)));
    assert_eq!(decoded.clocks, Some(Clocks { now: Duration::ZERO, ..clocks }));
    let rows = decoded.rows.sorted();
    let entries: Vec<_> = rows
        .iter()
        .filter_map(|(key, slot)| {
            slot.countdown(Duration::ZERO).map(|ttl| (&**key, ttl.time.as_millis(), ttl.source))
        })
        .collect();
    assert_eq!(entries, [("a", 2, Measured), ("b", 0, Estimated), ("d", 60_000, Assumed)]);
}

#[test]
fn snapshot_has_the_schema_of_a_map_with_extras() {
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct EncodedSnapshot {
        map: crate::Snapshot,
        refused: Vec<(Write, i64)>,
    }
    assert_eq!(
        devts::__private::schema_of::<NodeSnapshot>(),
        devts::__private::schema_of::<EncodedSnapshot>()
    );
}

#[test]
fn the_encoding_of_revisions_stays_readable() {
    let hour = 60 * MINUTE;
    let original = put("v", None).version;
    let stored = Version { stamp: original.stamp.next(), node: 0, boot: 0x6b49_d200_6b49_e010 };
    assert_eq!(Rank::from(original).updated(NOW, hour), Some(stored.into()));
    assert_eq!(Rank::from(stored).ttl_start(hour), NOW);
}

/// Draws mostly from the ends of a range, so that ties and carries are frequent.
fn number(min: u64, max: u64) -> impl Strategy<Value = u64> {
    prop_oneof![min..=min + 1, max - 1..=max, min..=max]
}

fn rank() -> impl Strategy<Value = Rank> {
    let word = |min: u32| number(min.into(), u32::MAX.into()).prop_map(|number| number as u32);
    let revision = prop_oneof![
        (number(1, u64::MAX), number(0, u64::MAX)).prop_map(|(node, boot)| Revision::Original { node, boot }),
        number(0, (1 << 48) - 1).prop_map(|at_millis| Revision::Renewed { at_millis }),
        (word(FIRST_GENERATION), word(0))
            .prop_map(|(generation, deadline_secs)| Revision::Updated { generation, deadline_secs }),
    ];
    let stamp = prop_oneof![0..3_u64, number(0, u64::MAX - 1)].prop_map(Stamp::from_raw);
    (stamp, revision).prop_map(|(stamp, revision)| Rank { stamp, revision })
}

proptest! {
    #![proptest_config(Config { cases: 64, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

    #[test]
    fn versions_compare_like_their_ranks(ranks in prop::collection::vec(rank(), 100)) {
        for left in ranks.iter().copied() {
            assert_eq!(Rank::from(Version::from(left)), left);
            for right in ranks.iter().copied() {
                assert_eq!(Version::from(left).cmp(&right.into()), left.cmp(&right), "{left:?}, {right:?}");
            }
        }
    }
}

#[test]
fn newest_released_tombstone_is_a_second_copy_of_a_write() {
    let mut map = KvMap::default();
    map.apply(Write { key: "c".into(), entry: put("", None) }).unwrap();
    let without = NodeSnapshot::new(map.freeze(), Some(Stamp::at(MINUTE)), None);
    let decode =
        |snapshot| postcard::from_bytes::<NodeSnapshot>(&postcard::to_vec(snapshot).unwrap()).unwrap();
    assert_eq!(decode(&without).newest_released, None);

    let released = Some(Stamp::from_raw(7));
    let with = NodeSnapshot {
        newest_released: released,
        ..NodeSnapshot::new(map.freeze(), without.newest_evicted, None)
    };
    let golden = [
        "01016380808080c58bc6d10107030100000180808080c58bc6d101070302016380808080c58bc6d1010703010000808080",
        "a61d016380808080c58bc6d10107030100000e",
    ];
    assert_eq!(hex(&with), golden.concat());
    let decoded = decode(&with);
    assert_eq!((decoded.newest_evicted, decoded.newest_released), (without.newest_evicted, released));
}
