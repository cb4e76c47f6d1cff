//! Tests of the reads of a `Kv`, which run in the caller's task, and of sliding expiry.

use devts::Result;
use devts::errors::TurnError;
use devts::sim::World;
use devts_fixtures::{MINUTE, SECOND, try_with_world};
use devts_nodes::{Kv, KvError, KvHandle};
use futures_util::future::{join, try_join_all};
use std::time::Duration;

/// Runs a test on two nodes, in virtual time.
fn run(test: impl AsyncFnOnce(&World, KvHandle, KvHandle) -> Result) {
    try_with_world(1, async |world| {
        let first = devts::join((), Kv::default()).runtime(world.machine("a")).await?;
        let second = devts::join(first.address(), Kv::default()).runtime(world.machine("b")).await?;
        world.sleep(SECOND).await;
        test(world, first.into(), second.into()).await
    });
}

#[test]
fn read_does_not_wait_for_a_busy_node() {
    run(async |world, kv, _| {
        kv.put("k", "v").await?;
        let started = world.now();
        let read = async {
            world.sleep(SECOND).await;
            (kv.get("k").await, world.now() - started)
        };
        let (busy, (value, elapsed)) = join(kv.node().call(|_, cx| Box::pin(cx.sleep(MINUTE))), read).await;
        busy?;
        assert_eq!(value?, Some("v".into()));
        assert!(elapsed < 2 * SECOND);
        Ok(())
    });
}

#[test]
fn read_never_sees_half_of_a_turn() {
    run(async |world, kv, _| {
        kv.put("k", "before").await?;
        let turn = kv.node().call(|kv, cx| {
            Box::pin(async move {
                kv.delete("k", cx)?;
                cx.sleep(2 * SECOND).await;
                kv.put("k", "after", cx)
            })
        });
        let read = async {
            world.sleep(SECOND).await;
            kv.get("k").await
        };
        let (written, value) = join(turn, read).await;
        written??;
        assert_eq!(value?, Some("after".into()));
        Ok(())
    });
}

#[test]
fn read_fails_in_a_turn_and_after_the_node_has_stopped() {
    run(async |_, kv, _| {
        kv.put("k", "v").await?;
        let handle = kv.clone();
        let in_turn = kv.node().call(move |_, _| Box::pin(async move { handle.get("k").await })).await?;
        assert!(matches!(in_turn, Err(KvError::Turn(TurnError::Deadlock))), "{in_turn:?}");
        kv.node().stop().await?;
        assert!(matches!(kv.get("k").await, Err(KvError::Turn(TurnError::Stopped))));
        Ok(())
    });
}

#[test]
fn read_returns_a_write_only_once_it_is_durable() {
    try_with_world(1, async |world| {
        let machine = world.machine("a");
        let disk = machine.disk();
        let kv = KvHandle::from(devts::join((), Kv::default()).runtime(machine).data("kv").await?);
        world.sleep(SECOND).await;
        disk.set_speed(Some(2000)); // an fsync takes two seconds
        let started = world.now();
        let read = async {
            world.sleep(SECOND / 10).await;
            (kv.get("k").await, world.now() - started)
        };
        let (written, (value, elapsed)) = join(kv.put("k", "v"), read).await;
        written?;
        assert_eq!(value?, Some("v".into()));
        assert!(elapsed >= 2 * SECOND, "the read returned after {elapsed:?}");
        Ok(())
    });
}

/// The node, its sockets and the reader share one thread.
#[tokio::test]
async fn reading_in_a_loop_does_not_starve_the_node() -> Result {
    let writer = KvHandle::from(devts::join((), Kv::default()).await?);
    let reader = KvHandle::from(devts::join(writer.node().address(), Kv::default()).must_join().await?);
    writer.put("k", "v").await?;
    let deadline = reader.node().now() + MINUTE;
    while reader.get("k").await?.is_none() {
        assert!(reader.node().now() < deadline, "the write never arrived");
    }
    reader.node().stop().await?;
    Ok(writer.node().stop().await?)
}

#[test]
fn key_that_is_read_stays_alive_with_few_renewals_and_expires_when_idle() {
    const TTL: Duration = Duration::from_secs(100);
    run(async |world, kv, other| {
        other.put("k", "v").ttl(TTL).everywhere().await?;
        let emitted = async || Result::Ok(kv.node().stats().await?.counted.engine.events_emitted);
        let before = emitted().await?;
        for _ in 0..220 {
            world.sleep(SECOND).await;
            assert_eq!(kv.get_and_renew("k", TTL).await?, Some("v".into()));
        }
        let renewals = emitted().await? - before;
        assert!((19..=22).contains(&renewals), "{renewals} renewals, instead of one per tenth of the TTL");
        world.sleep(TTL - TTL / 10 - SECOND).await;
        assert_eq!(other.get("k").await?, Some("v".into()));
        world.sleep(TTL / 10 + 3 * SECOND).await;
        assert_eq!(other.get("k").await?, None);
        assert_eq!(kv.get_and_renew("k", TTL).await?, None);
        Ok(())
    });
}

#[test]
fn concurrent_readers_renew_a_key_once() {
    run(async |world, kv, _| {
        kv.put("k", "v").ttl(MINUTE).await?;
        world.sleep(MINUTE / 2).await;
        let before = kv.node().stats().await?.counted.engine.events_emitted;
        try_join_all((0..100).map(|_| kv.get_and_renew("k", MINUTE))).await?;
        world.sleep(SECOND).await;
        assert_eq!(kv.node().stats().await?.counted.engine.events_emitted, before + 1);
        Ok(())
    });
}

#[test]
fn sliding_expiry_shortens_a_longer_ttl_and_sets_a_missing_one() {
    run(async |world, kv, other| {
        kv.put("long", "v").ttl(60 * MINUTE).await?;
        kv.put("permanent", "v").await?;
        for key in ["long", "permanent"] {
            assert_eq!(kv.get_and_renew(key, MINUTE).await?, Some("v".into()));
        }
        world.sleep(MINUTE + 2 * SECOND).await;
        assert_eq!(other.scan("").await?, []);
        Ok(())
    });
}

/// The longest-running node is cut off, so the entry is not removed at its deadline.
#[test]
fn sliding_expiry_does_not_revive_a_key_after_its_deadline() {
    run(async |world, _, kv| {
        world.apply(&devts::sim::Fault::isolate(devts::sim::MachineId(0), 2))?;
        kv.put("k", "v").ttl(SECOND).await?;
        world.sleep(SECOND + SECOND / 10).await;
        assert_eq!(kv.get("k").await?, Some("v".into()));
        assert_eq!(kv.get_and_renew("k", MINUTE).await?, None);
        Ok(())
    });
}
