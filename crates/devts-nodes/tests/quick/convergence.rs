//! Tests of the `KvMap` CRDT without a network: in any delivery order, the replicas converge and report every
//! lost write.

use bytes::Bytes;
use devts_nodes::{Applied, KvMap, Limits, Stamp, Version, Write, WriteError};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const KEYS: [&str; 3] = ["a", "a/b", "c"];

/// A replica, with a reference model of its causal history: the writes that it received, and the writes of
/// the same key that their writers had seen.
struct Replica {
    store: KvMap,
    node: u64,
    knows: BTreeSet<(String, Version)>,
}

#[derive(Default)]
struct History {
    /// The writes of each node, in the order of emission.
    emitted: Vec<Vec<Write>>,
    /// For each write, the earlier writes of the same key that its writer had seen.
    known: BTreeMap<(String, Version), BTreeSet<(String, Version)>>,
    /// The winner and the loser of each reported conflict.
    reported: Vec<((String, Version), (String, Version))>,
}

impl History {
    fn note(&mut self, applied: Applied) {
        if let Some(lost) = applied.lost {
            self.reported
                .push(((lost.key.clone(), lost.winner.version), (lost.key.clone(), lost.loser.version)));
        }
    }
}

impl Replica {
    fn new(node: u64) -> Replica {
        Replica { store: KvMap::new(Limits::default()), node, knows: BTreeSet::new() }
    }

    fn write(&mut self, key: &str, value: Option<u8>, wall: Duration, history: &mut History) {
        let version = Version { stamp: self.store.stamp([key], wall), node: 1 + self.node, boot: 1 };
        let value = value.map(|byte| Bytes::from(vec![byte]));
        let writes = self.store.prepare(version, [(key.to_owned(), value)]).unwrap();
        let id = (key.to_owned(), version);
        let of_this_key = self.knows.iter().filter(|known| known.0 == key).cloned().collect();
        history.known.insert(id.clone(), of_this_key);
        self.knows.insert(id);
        for write in writes {
            history.emitted[self.node as usize].push(write.clone());
            let applied = self.store.apply(write).unwrap();
            assert_eq!(applied.lost, None, "a local write cannot conflict with the replica's own entries");
            assert_eq!(self.store.get(key), applied.change.and_then(|change| change.value).as_ref());
        }
    }

    fn receive(&mut self, write: Write, history: &mut History) {
        let id = (write.key.clone(), write.entry.version);
        self.knows.extend(history.known[&id].iter().cloned());
        self.knows.insert(id);
        history.note(self.store.apply(write).unwrap());
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write { at: usize, key: usize, value: Option<u8>, millis: u64 },
    Receive { at: usize, from: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = (0..4usize, 0..KEYS.len(), any::<Option<u8>>(), 0..3u64)
        .prop_map(|(at, key, value, millis)| Step::Write { at, key, value, millis });
    let receive = (0..4usize, 0..4usize).prop_map(|(at, from)| Step::Receive { at, from });
    prop::collection::vec(prop_oneof![write, receive], 0..60)
}

/// Runs the steps, then delivers all remaining writes.
fn play(steps: Vec<Step>) -> (Vec<Replica>, History) {
    let mut replicas: Vec<Replica> = (0..4).map(Replica::new).collect();
    let mut history = History { emitted: vec![Vec::new(); 4], ..History::default() };
    let mut taken = [[0; 4]; 4];
    let mut receive = |replicas: &mut Vec<Replica>, history: &mut History, at: usize, from: usize| {
        let next = history.emitted[from].get(taken[at][from]).cloned();
        let wrote = next.is_some() && at != from;
        if let Some(write) = next.filter(|_| wrote) {
            taken[at][from] += 1;
            replicas[at].receive(write, history);
        }
        wrote
    };
    for step in steps {
        match step {
            Step::Write { at, key, value, millis } => {
                replicas[at].write(KEYS[key], value, Duration::from_millis(millis), &mut history);
            }
            Step::Receive { at, from } => {
                receive(&mut replicas, &mut history, at, from);
            }
        }
    }
    for at in 0..4 {
        for from in 0..4 {
            while receive(&mut replicas, &mut history, at, from) {}
        }
    }
    (replicas, history)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    #[ignore = "slow"]
    fn concurrent_writes_have_the_same_winner_on_all_replicas(steps in steps()) {
        let (replicas, history) = play(steps);
        for replica in &replicas[1..] {
            prop_assert_eq!(&replica.store, &replicas[0].store);
            prop_assert_eq!(replica.store.digest(), replicas[0].store.digest());
        }
        let reported: BTreeSet<_> = history.reported.iter().map(|(_, loser)| loser.clone()).collect();
        let overwritten: BTreeSet<_> = history.known.values().flatten().cloned().collect();
        for write in history.known.keys() {
            let is_current = replicas[0].store.entry(&write.0).unwrap().version == write.1;
            prop_assert!(
                is_current || overwritten.contains(write) || reported.contains(write),
                "{write:?} was lost without a report"
            );
        }
        for (winner, loser) in &history.reported {
            prop_assert!(!history.known[winner].contains(loser), "{winner:?} had seen {loser:?}, so this is no conflict");
        }
    }

    #[test]
    fn merge_is_commutative_associative_and_idempotent(steps in steps(), cut in 0..60usize) {
        // Take the replicas after `cut` steps, while some writes are still undelivered.
        let stores = after_steps(steps, cut);
        let [a, b, c] = [&stores[0], &stores[1], &stores[2]];
        let left = merged(&merged(a, b), c);
        prop_assert_eq!(&left, &merged(a, &merged(b, c)));
        prop_assert_eq!(&left, &merged(&merged(c, b), a));
        prop_assert_eq!(&merged(&left, a), &left);
        prop_assert_eq!(&merged(a, a), a);
        prop_assert_eq!(left.digest(), merged(c, &merged(a, b)).digest());
    }

    #[test]
    #[ignore = "slow"]
    fn running_totals_equal_a_recount(steps in steps()) {
        let (replicas, _) = play(steps);
        for replica in replicas {
            let mut recount = KvMap::new(Limits::default());
            recount.merge(replica.store.snapshot(), |_| {}).unwrap();
            prop_assert_eq!(&recount, &replica.store);
            let bytes = replica.store.scan("").map(|(key, value)| key.len() + value.len()).sum::<usize>();
            prop_assert_eq!(replica.store.bytes(), bytes);
        }
    }
}

fn after_steps(steps: Vec<Step>, cut: usize) -> Vec<KvMap> {
    let mut replicas: Vec<Replica> = (0..4).map(Replica::new).collect();
    let mut history = History { emitted: vec![Vec::new(); 4], ..History::default() };
    for step in steps.into_iter().take(cut) {
        match step {
            Step::Write { at, key, value, millis } => {
                replicas[at].write(KEYS[key], value, Duration::from_millis(millis), &mut history);
            }
            Step::Receive { at, from } => {
                if let Some(write) = history.emitted[from].last().cloned().filter(|_| at != from) {
                    replicas[at].receive(write, &mut history);
                }
            }
        }
    }
    replicas.into_iter().map(|replica| replica.store).collect()
}

fn merged(into: &KvMap, from: &KvMap) -> KvMap {
    let mut store = into.clone();
    store.merge(from.snapshot(), |_| {}).unwrap();
    store
}

fn version(stamp_millis: u64, node: u64) -> Version {
    Version { stamp: Stamp::at(Duration::from_millis(stamp_millis)), node, boot: 1 }
}

fn put(store: &mut KvMap, at: Version, key: &str, value: &[u8]) -> Result<Applied, WriteError> {
    let value = Some(Bytes::copy_from_slice(value));
    let writes = store.prepare(at, [(key.to_owned(), value)])?;
    let mut last = Applied::default();
    for write in writes {
        last = store.apply(write)?;
    }
    Ok(last)
}

#[test]
fn a_replica_that_merges_concurrent_writes_reports_the_loser() {
    let mut one = KvMap::default();
    let mut two = KvMap::default();
    put(&mut one, version(5, 1), "k", b"one").unwrap();
    put(&mut two, version(5, 2), "k", b"two").unwrap();
    let mut reports = Vec::new();
    let snapshot = one.snapshot();
    one.merge(two.snapshot(), |applied| reports.extend(applied.lost)).unwrap();
    two.merge(snapshot, |applied| reports.extend(applied.lost)).unwrap();
    assert_eq!(one, two);
    assert_eq!(reports.len(), 2, "each replica merges the other's write");
    for lost in reports {
        assert_eq!((lost.winner.version.node, lost.loser.version.node), (2, 1));
    }
}

#[test]
fn sequential_overwrite_is_not_reported_as_a_conflict() {
    let mut store = KvMap::default();
    put(&mut store, version(5, 2), "k", b"first").unwrap();
    let applied = put(&mut store, version(6, 1), "k", b"second").unwrap();
    assert_eq!(applied.lost, None);
    assert_eq!(store.get("k").unwrap(), &b"second"[..]);
}

#[test]
fn conflicting_writes_of_two_processes_with_one_id_are_resolved_and_reported() {
    let mut one = KvMap::default();
    let mut two = KvMap::default();
    put(&mut one, version(5, 1), "k", b"x").unwrap();
    put(&mut two, version(5, 1), "k", b"y").unwrap();
    let mut reports = 0;
    let snapshot = one.snapshot();
    one.merge(two.snapshot(), |applied| reports += usize::from(applied.lost.is_some())).unwrap();
    two.merge(snapshot, |applied| reports += usize::from(applied.lost.is_some())).unwrap();
    assert_eq!(one.get("k"), two.get("k"));
    assert!(reports > 0);
}

/// A restarted node does not remember its earlier writes, so they conflict like those of any other node.
#[test]
fn conflict_with_a_write_from_before_a_restart_is_reported() {
    for late in [200, 90] {
        let mut others = KvMap::default();
        let mut restarted = KvMap::default();
        put(&mut others, version(100, 1), "k", b"a").unwrap();
        put(&mut restarted, Version { boot: 2, ..version(late, 1) }, "k", b"b").unwrap();
        let mut reports = 0;
        others.merge(restarted.snapshot(), |applied| reports += usize::from(applied.lost.is_some())).unwrap();
        assert_eq!(reports, 1);
    }
}

#[test]
fn tombstone_keeps_older_values_from_reappearing() {
    let mut store = KvMap::default();
    put(&mut store, version(5, 1), "k", b"v").unwrap();
    let old = store.snapshot();
    let delete = store.prepare(version(6, 1), [("k".to_owned(), None)]).unwrap().remove(0);
    assert_eq!(store.apply(delete).unwrap().change.unwrap().value, None);
    store.merge(old, |applied| assert_eq!(applied, Applied::default())).unwrap();
    assert_eq!(store.get("k"), None);
    assert_eq!(store.scan("").count(), 0);
    assert_eq!(store.entries(), 1);
}

#[test]
fn scan_returns_the_keys_with_a_prefix_in_order() {
    let mut store = KvMap::default();
    for (at, key) in ["b", "a/2", "a/1", "a", "a0"].into_iter().enumerate() {
        put(&mut store, version(at as u64, 1), key, key.as_bytes()).unwrap();
    }
    let keys = |prefix| store.scan(prefix).map(|(key, _)| key.to_owned()).collect::<Vec<_>>();
    assert_eq!(keys("a/"), ["a/1", "a/2"]);
    assert_eq!(keys(""), ["a", "a/1", "a/2", "a0", "b"]);
    assert!(keys("c").is_empty());
}

#[test]
fn a_write_above_a_limit_fails_and_changes_nothing() {
    let mut store = KvMap::new(Limits { entries: 2, bytes: 20 });
    put(&mut store, version(1, 1), "a", b"123456789").unwrap();
    put(&mut store, version(2, 1), "b", b"123456789").unwrap();
    let before = store.clone();
    assert!(matches!(put(&mut store, version(3, 1), "c", b""), Err(WriteError::Full { .. })));
    assert!(matches!(put(&mut store, version(3, 1), "a", b"1234567890"), Err(WriteError::Full { .. })));
    let long_key = "k".repeat(1025);
    assert_eq!(put(&mut store, version(3, 1), &long_key, b""), Err(WriteError::KeyTooLong { len: 1025 }));
    let long_value = vec![0; (1 << 20) + 1];
    assert_eq!(
        put(&mut store, version(3, 1), "a", &long_value),
        Err(WriteError::ValueTooLong { len: (1 << 20) + 1 })
    );
    assert_eq!(store, before);
    // A write that shrinks the map is accepted at the limit, and frees up space for the next one.
    put(&mut store, version(4, 1), "a", b"1").unwrap();
    put(&mut store, version(5, 1), "b", b"1234567890").unwrap();
}

#[test]
fn entries_that_other_replicas_accepted_are_merged_beyond_the_limits() {
    let mut theirs = KvMap::default();
    put(&mut theirs, version(1, 1), "a", b"1").unwrap();
    put(&mut theirs, version(2, 1), "b", b"2").unwrap();
    let mut ours = KvMap::new(Limits { entries: 1, bytes: 2 });
    ours.merge(theirs.snapshot(), |_| {}).unwrap();
    assert_eq!(ours.digest(), theirs.digest());
    // A store above its limits accepts deletes.
    let delete = ours.prepare(version(3, 2), [("a".to_owned(), None)]).unwrap();
    assert_eq!(delete.len(), 1);
}

/// The writers' clocks are hours apart, in both directions.
#[test]
fn write_supersedes_seen_writes_despite_clock_skew() {
    let mut store = KvMap::default();
    let hour = 3_600_000;
    for (node, millis) in [(1, 2 * hour), (2, hour), (1, 0), (2, 3 * hour)] {
        let stamp = store.stamp(["k"], Duration::from_millis(millis));
        put(&mut store, Version { stamp, node, boot: 1 }, "k", &[node as u8]).unwrap();
        assert_eq!(store.get("k").unwrap(), &[node as u8][..]);
    }
    assert_eq!(store.stamp(["other"], Duration::from_millis(5)), Stamp::at(Duration::from_millis(5)));
}

#[test]
#[ignore = "slow"]
fn tombstones_of_short_lived_keys_are_bounded() {
    let mut store = KvMap::new(Limits { entries: 1, bytes: 100 });
    let sessions = 110_000;
    for session in 0..sessions {
        let key = format!("session/{session}");
        let at = Duration::from_millis(session);
        put(&mut store, version(session, 1), &key, b"open").unwrap();
        let stamp = store.stamp([key.as_str()], at);
        let delete = store.prepare(Version { stamp, node: 1, boot: 1 }, [(key, None)]).unwrap().remove(0);
        store.apply(delete).unwrap();
    }
    assert_eq!((store.scan("").count(), store.bytes(), store.entries()), (0, 0, 100_000));
    // A node whose clock is behind all of these writes must still supersede the tombstones that it has
    // evicted, because other nodes may still have them.
    let is_newer =
        |store: &KvMap| store.stamp(["session/0"], Duration::ZERO) >= Stamp::at(Duration::from_millis(9_999));
    assert!(is_newer(&store));
    // That also holds after a key is reused, which brings the tombstones below their limit.
    put(&mut store, version(200_000, 1), "session/10000", b"").unwrap();
    assert!(is_newer(&store));
}

/// The snapshot comes from a node that has seen every write of this map.
#[test]
fn retain_removes_keys_missing_from_a_newer_snapshot() {
    let mut store = KvMap::default();
    put(&mut store, version(1, 1), "deleted long ago", b"1").unwrap();
    put(&mut store, version(2, 1), "kept", b"2").unwrap();
    let mut newer = KvMap::default();
    put(&mut newer, version(2, 1), "kept", b"2").unwrap();
    let mut changes = Vec::new();
    store.retain(&newer.snapshot(), |change| changes.push(change));
    assert_eq!(changes, [devts_nodes::Change { key: "deleted long ago".into(), value: None }]);
    assert_eq!(store, newer);
}

#[test]
fn batch_is_accepted_or_rejected_atomically() {
    let store = KvMap::new(Limits { entries: 2, bytes: 100 });
    let value = |byte: u8| Some(Bytes::from(vec![byte]));
    let three = ["a", "b", "c"].map(|key| (key.to_owned(), value(1)));
    assert!(matches!(store.prepare(version(1, 1), three), Err(WriteError::Full { .. })));
    let twice = [("a".to_owned(), value(1)), ("a".to_owned(), value(2))];
    let writes = store.prepare(version(1, 1), twice).unwrap();
    assert_eq!(writes.len(), 1);
    assert_eq!(writes[0].entry.value, value(2));
}

#[test]
fn version_list_from_a_peer_is_sorted_and_truncated() {
    let versions: Vec<Version> = (0..1000).map(|node| version(node, node)).collect();
    let seen = devts_nodes::CausalContext::from(versions);
    assert!(seen.covers(version(999, 999)));
    assert!(!seen.covers(version(1, 1)));
    assert_eq!(
        seen,
        devts_nodes::CausalContext::from((0..1000).rev().map(|node| version(node, node)).collect::<Vec<_>>())
    );
}
