//! Tests of `create` and `update`, which lose against a concurrent delete, and of the gauges of a `Kv`.

mod rename;

use crate::kv_nodes::{AHEAD, BEHIND, EXACT, HISTORY, Three};
use devts::sim::{Fault, MachineId};
use devts_fixtures::{MINUTE, SECOND};
use devts_nodes::{Change, FeedItem, KvError, VALUE_MAX, WriteError};
use futures_util::FutureExt;

#[test]
fn create_needs_an_absent_key_and_update_a_present_one() {
    Three::run(async |three| {
        let (_, mut changes) = three.kv(EXACT).watch("").await?;
        let mut notices = three.kv(EXACT).notices().await?;
        assert!(!three.kv(AHEAD).update("k", "0").everywhere().await?);
        assert!(three.kv(AHEAD).create("k", "1").everywhere().await?);
        assert!(!three.kv(BEHIND).create("k", "2").everywhere().await?);
        assert!(three.kv(BEHIND).update("k", "3").everywhere().await?);
        three.assert_everywhere("k", Some("3")).await?;
        let too_long = three.kv(BEHIND).update("k", vec![0; VALUE_MAX + 1]).await;
        assert!(matches!(too_long, Err(KvError::Write(WriteError::ValueTooLong { .. }))));
        three.kv(AHEAD).delete("k").everywhere().await?;
        assert!(!three.kv(BEHIND).update("k", "4").everywhere().await?);
        assert!(three.kv(BEHIND).create("k", "5").everywhere().await?);
        for value in [Some("1"), Some("3"), None, Some("5")] {
            let change = Change { key: "k".into(), value: value.map(Into::into) };
            assert_eq!(changes.next().await, Some(FeedItem::Item(change)));
        }
        assert_eq!(notices.next().now_or_never(), None);
        Ok(())
    });
}

/// The updates are later than the delete, and the updater's clock is two days ahead of the deleter's.
#[test]
#[ignore = "slow"]
fn delete_wins_over_later_updates_through_events_snapshots_and_restarts() {
    for (overflows_history, restarts) in [(false, false), (true, false), (false, true), (true, true)] {
        Three::run(async |three| {
            three.kv(AHEAD).put("put", "old").everywhere().await?;
            three.kv(AHEAD).create("created", "old").everywhere().await?;
            three.isolate(AHEAD)?;
            for key in ["put", "created"] {
                three.kv(BEHIND).delete(key).everywhere().await?;
                for round in 0..3 {
                    three.world.sleep(10 * SECOND).await;
                    assert!(three.kv(AHEAD).update(key, round.to_string()).await?);
                    assert!(three.kv(AHEAD).touch(key, 60 * MINUTE).await?);
                }
            }
            for node in [AHEAD, BEHIND].into_iter().filter(|_| overflows_history) {
                for _ in 0..12 {
                    three.kv(node).put("filler", vec![0; HISTORY / 8]).await?;
                }
            }
            if restarts {
                three.restart_all(SECOND).await?;
            }
            three.heal().await?;
            three.assert_everywhere("put", None).await?;
            three.assert_everywhere("created", None).await
        });
    }
}

#[test]
fn delete_wins_on_a_node_that_never_saw_the_created_key() {
    Three::run(async |three| {
        three.isolate(BEHIND)?;
        three.kv(AHEAD).create("k", "v").everywhere().await?;
        assert!(!three.kv(BEHIND).delete("k").await?);
        three.heal().await?;
        three.assert_everywhere("k", None).await
    });
}

#[test]
fn update_wins_over_a_later_renewal_and_over_expiry() {
    Three::run(async |three| {
        three.kv(AHEAD).create("renewed", "old").ttl(10 * MINUTE).everywhere().await?;
        three.kv(AHEAD).put("expired", "old").ttl(10 * SECOND).everywhere().await?;
        three.isolate(BEHIND)?;
        for key in ["renewed", "expired"] {
            assert!(three.kv(BEHIND).update(key, "new").ttl(10 * MINUTE).await?);
        }
        three.world.sleep(20 * SECOND).await;
        assert!(three.kv(AHEAD).touch("renewed", 10 * MINUTE).await?);
        assert_eq!(three.kv(AHEAD).get("expired").await?, None);
        three.heal().await?;
        three.assert_everywhere("renewed", Some("new")).await?;
        three.assert_everywhere("expired", Some("new")).await
    });
}

#[test]
fn concurrent_updates_converge_on_the_later_one() {
    Three::run(async |three| {
        three.cluster.apply(&Fault::WallJump { node: MachineId(0), by_ms: -86_400_000 })?;
        three.kv(EXACT).create("k", "old").everywhere().await?;
        three.isolate(AHEAD)?;
        for _ in 0..5 {
            three.kv(AHEAD).update("k", "earlier").await?;
        }
        three.world.sleep(10 * SECOND).await;
        three.kv(EXACT).update("k", "later").await?;
        three.heal().await?;
        three.assert_everywhere("k", Some("later")).await
    });
}

#[test]
fn ttl_of_a_created_key_survives_a_restart_of_all_nodes() {
    Three::run(async |three| {
        three.cluster.apply(&Fault::WallJump { node: MachineId(0), by_ms: -86_400_000 })?;
        three.cluster.apply(&Fault::WallJump { node: MachineId(2), by_ms: 86_400_000 })?;
        three.kv(EXACT).create("k", "v").ttl(2 * MINUTE).everywhere().await?;
        three.restart_all(MINUTE).await?;
        three.world.sleep(45 * SECOND).await;
        three.assert_everywhere("k", Some("v")).await?;
        three.world.sleep(10 * SECOND).await;
        three.assert_everywhere("k", None).await
    });
}

#[test]
fn gauges_count_keys_and_bytes_without_tombstones() {
    Three::run(async |three| {
        three.kv(AHEAD).put_all([("a", "1"), ("bb", "22"), ("c", "3")]).await?;
        three.kv(AHEAD).delete("c").await?;
        three.world.sleep(SECOND).await;
        let gauges = three.kv(BEHIND).node().stats().await?.gauges;
        let values: Vec<_> = gauges.iter().map(|gauge| (gauge.name, gauge.value)).collect();
        assert_eq!(values, [("devts_kv_bytes", 6), ("devts_kv_keys", 2)]);
        let page = include_str!("../../../../docs/reference/metrics.md");
        for gauge in gauges {
            let row = format!("| `{}` | {} |", gauge.name, gauge.text);
            assert!(page.contains(&row), "docs/reference/metrics.md is missing this row:\n{row}");
        }
        Ok(())
    });
}
