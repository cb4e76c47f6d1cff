//! Tests of `Owned`.

use super::{Board, Scenario, drain, scenario};
use devts::parts::{Change, Changes, Encoded, EntryGuard, Owned, PartError};
use devts::sim::{Fault, MachineId};
use devts::{Bytes, Event, Node};
use devts_fixtures::{MILLISECOND, SECOND};
use futures_util::FutureExt;
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

fn describe(changes: &mut Changes<u32>) -> Vec<String> {
    let describe = |change| match change {
        Change::<u32>::Snapshot(roster) => format!("{:?}", roster.keys()),
        Change::Added { key, entry, .. } => format!("+{key}={}", entry.value.unwrap()),
        Change::Updated { key, entry } => format!("{key}={}", entry.value.unwrap()),
        Change::Removed { key, .. } => format!("-{key}"),
    };
    drain(changes).into_iter().map(describe).collect()
}

fn every_member_lists_all_entries(nodes: usize) {
    scenario(nodes, async |s: Scenario<Board>| {
        let mut guards = Vec::new();
        for node in 0..nodes {
            guards.push(s.insert(node, format!("{node:02}"), 0).await);
            guards[node].update(&7).await?;
        }
        s.sleep(SECOND).await;
        let expected: Vec<_> = (0..nodes).map(|node| format!("{node:02}=7")).collect();
        for node in 0..nodes {
            assert_eq!(s.cursors(node).await, expected.join(" "));
            assert_eq!(s.with(node, |board| board.cursors.stats().repairs).await, 0);
        }
        drop(guards);
        s.sleep(SECOND).await;
        assert_eq!(s.with(0, |board| board.cursors.topics().count()).await, 0);
        Ok(())
    });
}

#[test]
fn entries_reach_every_member() {
    [1, 3, 5].into_iter().for_each(every_member_lists_all_entries);
}

#[test]
#[ignore = "slow"]
fn entries_reach_twenty_members() {
    every_member_lists_all_entries(20);
}

#[test]
fn turn_sees_its_own_update_and_removal_at_once() {
    scenario(1, async |s: Scenario<Board>| {
        let ada = s.insert(0, "ada", 1).await;
        let seen = s.with(0, move |board| {
            board.cursors.update(&ada, &2).unwrap();
            let updated = board.cursors.list("room").unwrap()["ada"][0].value.clone();
            drop(ada);
            (updated, board.cursors.list("room").unwrap().len())
        });
        assert_eq!(seen.await, (Ok(2), 0));
        Ok(())
    });
}

#[test]
fn entries_of_a_failed_member_return_with_it() {
    scenario(3, async |s: Scenario<Board>| {
        let ada = s.insert(0, "ada", 1).await;
        let _bob = s.insert(1, "bob", 1).await;
        s.sleep(SECOND).await;
        let mut changes = s.with(2, |board| board.cursors.follow("room")).await?;
        s.isolate(0).await;
        assert_eq!(s.cursors(0).await, "ada=1");
        ada.update(&2).await?;
        s.heal().await;
        assert_eq!(describe(&mut changes), [r#"["ada", "bob"]"#, "-ada", "+ada=2"]);
        assert_eq!(s.cursors(0).await, "ada=2 bob=1");
        Ok(())
    });
}

#[test]
fn entries_return_after_a_pause_in_which_only_their_owner_was_declared_failed() {
    scenario(3, async |s: Scenario<Board>| {
        let _ada = s.insert(0, "ada", 1).await;
        s.sleep(SECOND).await;
        s.0.apply(&Fault::pause(MachineId(0), 15 * SECOND))?;
        s.sleep(12 * SECOND).await;
        let _bob = s.insert(1, "bob", 1).await;
        assert_eq!(s.cursors(1).await, "bob=1");
        s.sleep(4 * SECOND).await;
        s.heal().await;
        assert_eq!([s.cursors(0).await, s.cursors(1).await], ["ada=1 bob=1"; 2]);
        Ok(())
    });
}

#[test]
fn restart_with_the_same_id_replaces_the_entries() {
    // A simulated machine keeps its node id.
    scenario(3, async |s: Scenario<Board>| {
        let before = s.insert(1, "before", 1).await;
        before.update(&2).await?;
        s.sleep(SECOND).await;
        s.0.apply(&Fault::kill(MachineId(1)))?;
        s.start(1).await;
        let after = s.insert(1, "after", 1).await;
        s.sleep(3 * SECOND).await;
        assert_eq!(before.id().owner().node, after.id().owner().node);
        assert_eq!(s.cursors(0).await, "after=1");
        Ok(())
    });
}

#[test]
fn member_that_joins_during_updates_ends_with_the_last_value() {
    scenario(3, async |s: Scenario<Board>| {
        s.node(2).stop().await?;
        let ada = s.insert(0, "ada", 0).await;
        let updates = async {
            for value in 1..=500 {
                ada.update(&value).await.unwrap();
                s.sleep(MILLISECOND).await;
            }
        };
        let join = async {
            s.start(2).await;
            s.cursors(2).await
        };
        let ((), at_join) = futures_util::future::join(updates, join).await;
        assert!(at_join.starts_with("ada=") && at_join != "ada=500", "{at_join}");
        s.sleep(2 * SECOND).await;
        assert_eq!(s.cursors(2).await, "ada=500");
        Ok(())
    });
}

#[test]
fn changes_end_and_updates_fail_when_the_node_stops() {
    scenario(3, async |s: Scenario<Board>| {
        let ada = s.insert(0, "ada", 1).await;
        let mut changes = s.with(0, |board| board.cursors.follow("room")).await?;
        s.node(0).stop().await?;
        assert!(matches!(changes.next().await, Some(Change::Snapshot(_))));
        assert_eq!(changes.next().await, None);
        assert!(matches!(ada.update(&2).await, Err(PartError::Turn(_))));
        s.sleep(SECOND).await;
        assert_eq!(s.cursors(1).await, "");
        Ok(())
    });
}

#[derive(Default)]
struct Untyped(Owned<Encoded>);

#[devts::node("untyped", parts(0 = "untyped"))]
impl Node for Untyped {}

fn blob(len: usize) -> Encoded {
    Encoded::new(&Bytes::from(vec![0; len])).unwrap()
}

#[test]
fn limits_are_enforced_and_a_slow_subscriber_gets_a_new_snapshot() {
    scenario(1, async |s: Scenario<Untyped>| {
        let mut changes = s.with(0, |node| node.0.follow("room")).await?;
        changes.next().await;
        let guards = s.with(0, |Untyped(part)| {
            let long = "x".repeat(1025);
            for (topic, key, len) in [(&*long, "", 0), ("", &*long, 0), ("", "", 256 << 10)] {
                assert!(matches!(part.insert(topic, key, &blob(len)), Err(PartError::TooLarge { .. })));
            }
            let value = blob(250 << 10);
            let guards: Vec<_> = std::iter::from_fn(|| part.insert("room", "key", &value).ok()).collect();
            assert_eq!(part.insert("room", "key", &value).err(), Some(PartError::Full));
            guards
        });
        let guards = guards.await;
        assert_eq!(guards.len(), 49);
        assert!(matches!(changes.next().await, Some(Change::Snapshot(all)) if all["key"].len() == 49));
        assert!(s.with(0, |node| node.0.stats().dropped).await > 0);
        Ok(())
    });
}

#[test]
fn value_of_another_type_is_listed_with_its_error_and_counted_once() {
    #[derive(Default)]
    struct Texts(Owned<String>);
    #[devts::node("board", parts(0 = "board.cursors"))]
    impl Node for Texts {}

    scenario(1, async |s: Scenario<Board>| {
        let _ada = s.insert(0, "ada", 1).await;
        let texts = s.join_beside(0, |seed| devts::join(seed, Texts::default())).await?;
        for _ in 0..2 {
            assert!(texts.with(|texts, _| texts.0.list("room")).await??["ada"][0].value.is_err());
        }
        assert_eq!(texts.with(|texts, _| texts.0.stats().undecodable).await?, 1);
        Ok(())
    });
}

/// Inserts the keys `0..count` on node 0, each with a value of `len` bytes.
async fn crowd(s: &Scenario<Untyped>, count: usize, len: usize) -> Vec<EntryGuard<Encoded>> {
    s.with(0, move |Untyped(part)| {
        (0..count).map(|key| part.insert("room", &key.to_string(), &blob(len)).unwrap()).collect()
    })
    .await
}

/// Slows the link between the first two machines. `rate` is in bytes per second.
fn slow_link(latency: Duration, rate: Option<u64>) -> Fault {
    let (from, to) = (MachineId(0).into(), MachineId(1).into());
    Fault::Slow { from, to, both: true, latency, jitter: Duration::ZERO, rate }
}

#[test]
fn changes_pass_a_task_that_keeps_the_outgoing_buffer_full() {
    #[derive(Serialize, Deserialize, Event)]
    #[event("test.bulk")]
    struct Bulk(Bytes);

    #[derive(Default)]
    struct Uploader(Owned<u32>);
    #[devts::node("uploader", parts(0 = "uploader"))]
    impl Node for Uploader {
        #[on]
        fn bulk(&mut self, _: Bulk) {}
    }

    scenario(2, async |s: Scenario<Uploader>| {
        s.0.apply(&slow_link(MILLISECOND, Some(1 << 20)))?;
        let (node, peer) = (s.node(0), s.node(1).id());
        let upload = async {
            loop {
                node.send(peer, Bulk(Bytes::from(vec![0; 16 << 10]))).await.unwrap();
            }
        };
        let insert = async {
            s.sleep(SECOND).await;
            let _ada = s.with(0, |node| node.0.insert("room", "ada", &1)).await.unwrap();
            s.sleep(15 * SECOND).await;
            assert_eq!(s.with(1, |node| node.0.stats().entries).await, 1);
        };
        select(pin!(upload), pin!(insert)).await;
        Ok(())
    });
}

#[test]
fn distant_guest_lists_every_page_of_the_entries() {
    scenario(1, async |s: Scenario<Untyped>| {
        let _guards = crowd(&s, 40, 128 << 10).await;
        let join = |seed| {
            s.0.world().apply(&slow_link(100 * MILLISECOND, None)).unwrap();
            devts::join(seed, Untyped::default()).guest()
        };
        let guest = s.join_beside(0, join).await?;
        assert_eq!(guest.with(|node, _| node.0.list("room")).await??.len(), 40);
        Ok(())
    });
}

#[test]
fn slow_subscriber_does_not_fall_behind_again_while_it_waits_for_other_readers() {
    scenario(1, async |s: Scenario<Untyped>| {
        let mut guards = crowd(&s, 600, 0).await;
        let overflow = async || {
            for extra in 0..20 {
                guards[0].update(&blob((250 << 10) + extra)).await.unwrap();
            }
        };
        let mut changes = s.with(0, |node| node.0.follow("room")).await?;
        changes.next().await;
        overflow().await;
        let mut other_reader = Box::pin(s.with(0, |node| node.0.listing("room")).await?.decode());
        assert!((&mut other_reader).now_or_never().is_none());
        for _ in 0..3 {
            assert!(changes.next().now_or_never().is_none());
            s.sleep(MILLISECOND).await;
        }
        overflow().await;
        drop(other_reader);
        assert!(matches!(changes.next().await, Some(Change::Snapshot(all)) if all.len() == 600));
        guards.pop();
        assert!(matches!(changes.next().await, Some(Change::Removed { key, .. }) if key == "599"));
        Ok(())
    });
}

#[test]
fn snapshot_has_no_entry_whose_guard_was_dropped() {
    scenario(1, async |s: Scenario<Untyped>| {
        let mut guards = crowd(&s, 4000, 0).await;
        let kept = guards.pop();
        let follow = s.with(0, move |node| {
            drop(guards);
            node.0.follow("room")
        });
        let mut changes = follow.await?;
        assert!(matches!(changes.next().await, Some(Change::Snapshot(all)) if all.keys().eq(["3999"])));
        drop(kept);
        assert!(matches!(changes.next().await, Some(Change::Removed { key, .. }) if key == "3999"));
        Ok(())
    });
}
