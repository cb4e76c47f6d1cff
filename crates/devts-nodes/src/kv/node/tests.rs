//! What only the node itself sees: its remote watchers, and what its state has beside the map.

use super::*;
use crate::{Entry, RemoteKv, Saw};

struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {}

#[test]
fn a_remote_watcher_that_ends_leaves_nothing_behind() -> devts::Result {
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
            Err(devts::Error::msg(format!("there never were {wanted} watchers")))
        };
        let remote = RemoteKv::new(&guest, node.id());
        let (one, _two) = (remote.watch("").await?, remote.watch("").await?);
        has_watchers(2).await?;
        drop(one);
        has_watchers(1).await?;
        guest.stop().await?;
        has_watchers(0).await?;
        Ok(node.stop().await?)
    })
}

/// The clock of a node was ahead, and all remembered deletes are from that time. The next one must not be forgotten at once.
#[test]
fn a_delete_is_remembered_after_a_clock_was_ahead() {
    let mut map = Kv::default().map;
    let mut delete = |key: String, stamp| {
        let entry = Entry { version: Version { stamp, node: 1, boot: 1 }, value: None, saw: Saw::default() };
        map.apply(Write { key: key.clone(), entry }).unwrap();
        (map.entry(&key).is_some(), map.delete_stamp(Duration::ZERO))
    };
    let ahead = |key: u64| Stamp::at(Duration::from_millis(1_000_000 + key));
    let (_, stamp) = (0..=100_000).map(|key| delete(key.to_string(), ahead(key))).last().unwrap();
    assert!(delete("new".into(), stamp).0);
}

/// The clock of the joiner is late, and other nodes may remember more deletes than its donor.
#[test]
fn a_joiner_replaces_the_deletes_that_its_donor_has_forgotten() -> devts::Result {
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
    assert_eq!(joiner.map, donor.map);
    assert!(joiner.map.stamp(["0"], Duration::ZERO) > Stamp::at(Duration::from_millis(5)));
    Ok(())
}

/// A write of another life than the earlier ones, at this time.
fn written(map: &KvMap, key: &str, millis: u64, lifetime: Option<Duration>) -> Write {
    let stamp = map.stamp([key], Duration::from_millis(millis));
    let value = (key.to_owned(), Some(millis.to_string().into()));
    map.prepare_for(lifetime, Version { stamp, node: 1 + millis % 3, boot: 1 }, [value]).unwrap().remove(0)
}

/// Nodes of earlier releases know only this order, so it alone must decide.
#[test]
fn the_end_of_an_entry_loses_to_its_renewal_and_both_to_every_write_that_has_seen_it() {
    let lifetime = Duration::from_secs(1);
    let mut map = Kv::default().map;
    let first = written(&map, "k", 1_000_000, Some(lifetime));
    map.apply(first.clone()).unwrap();
    // The clock of the next writer is late.
    let next = written(&map, "k", 0, None).entry;
    for renewed in
        [first.entry.renewed(lifetime, Duration::ZERO), first.entry.renewed(lifetime, Duration::MAX)]
    {
        let ends = [first.entry.ended(), renewed.ended()];
        assert!(first.entry.order() < ends[0].order() && ends[0].order() < renewed.order());
        assert!(renewed.order() < ends[1].order());
        assert!(renewed.renewed(lifetime, Duration::ZERO).order() > ends[1].order());
        for continued in ends.iter().chain([&renewed]) {
            assert!(continued.order() < next.order());
            assert!(next.has_seen(continued) && continued.has_seen(&first.entry));
        }
    }
    assert_eq!((first.entry.lifetime(), next.lifetime()), (Some(lifetime), None));
}

#[test]
fn ended_entries_do_not_displace_remembered_deletes() {
    let mut map = Kv::default().map;
    let version = Version { stamp: Stamp::at(Duration::from_millis(1)), node: 1, boot: 1 };
    map.apply(map.prepare(version, [("deleted".to_owned(), None)]).unwrap().remove(0)).unwrap();
    for key in 0..=100_000 {
        let write = written(&map, &key.to_string(), 10 + key, Some(Duration::from_secs(1)));
        map.apply(write.clone()).unwrap();
        map.apply(Write { entry: write.entry.ended(), ..write }).unwrap();
    }
    assert!(map.entry("deleted").is_some());
    assert_eq!((map.entries(), map.bytes()), (100_001, 0));
}
