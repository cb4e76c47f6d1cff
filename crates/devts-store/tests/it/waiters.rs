//! Tasks that wait in `applied_after` cost their node nothing, and are still woken, failed and forgotten.

use crate::disk_machine::Instance;
use devts::sim::Fault;
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::with_hosts;
use devts_nodes::backup::Backups;
use devts_store::StoreError;
use futures_util::FutureExt;
use futures_util::future::{join, join_all, try_join};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Wake, Waker};

const FAR_AHEAD: u64 = u64::MAX / 2;

#[derive(Default)]
struct Task {
    wake_ups: AtomicU32,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_ups.fetch_add(1, Relaxed);
    }
}

#[test]
fn waiter_is_woken_only_by_its_command() {
    with_hosts(5, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let store = &nodes[0].store;
        let (first, _) = try_join(store.applied_after(0), store.apply("first".into())).await?;
        let mut waits =
            [first, FAR_AHEAD].map(|index| (Box::pin(store.applied_after(index)), Arc::new(Task::default())));
        for (wait, task) in &mut waits {
            assert!(wait.poll_unpin(&mut Context::from_waker(&Waker::from(task.clone()))).is_pending());
        }
        let wake_ups = || waits.each_ref().map(|(_, task)| task.wake_ups.load(Relaxed));
        world.sleep(SECOND).await;
        assert_eq!(wake_ups(), [0, 0], "starting to wait must not take a turn for each task");
        for _ in 0..3 {
            store.apply("next".into()).await?;
        }
        assert_eq!(wake_ups(), [1, 0]);
        Ok(())
    });
}

#[test]
fn waiters_for_different_indexes_each_wake_at_their_own() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let store = &nodes[1].store;
        let (first, _) = try_join(store.applied_after(0), nodes[0].store.apply("first".into())).await?;
        let waits = join_all((0..30).map(|number| store.applied_after(first + number % 3)));
        let write = async {
            for _ in 0..3 {
                world.sleep(SECOND).await;
                nodes[0].store.apply("next".into()).await.unwrap();
            }
        };
        let expected = Vec::from_iter((0..30).map(|number| Ok(first + number % 3 + 1)));
        assert_eq!(join(waits, write).await.0, expected);
        Ok(())
    });
}

#[test]
fn dropped_waiter_is_released_and_leaves_the_others_waiting() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let store = &nodes[0].store;
        let (first, _) = try_join(store.applied_after(0), store.apply("first".into())).await?;
        let task = Arc::new(Task::default());
        let mut dropped = Box::pin(store.applied_after(first));
        assert!(dropped.poll_unpin(&mut Context::from_waker(&Waker::from(task.clone()))).is_pending());
        let mut kept = pin!(store.applied_after(first));
        assert!(store.node().with_timeout(60 * SECOND, &mut kept).await.is_err(), "it has no timeout");
        drop(dropped);
        assert_eq!(Arc::strong_count(&task), 1);
        world.sleep(SECOND).await;
        assert!(try_join(kept, store.apply("second".into())).await?.0 > first);
        Ok(())
    });
}

#[test]
fn all_waiters_fail_when_the_store_is_restored_or_their_node_stops() {
    with_hosts(3, async |_, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let store = &nodes[0].store;
        store.apply("first".into()).await?;
        let waits = || join_all((0..10).map(|number| store.applied_after(FAR_AHEAD + number % 2)));
        let backups = Backups::new(store.node());
        let backup = backups.take().await?;
        let (failed, restored) = join(waits(), backups.replace(&backup)).await;
        restored?;
        assert!(failed.iter().all(|wait| matches!(wait, Err(StoreError::Invalid { .. }))), "{failed:?}");
        assert_eq!(join(waits(), store.node().stop()).await.0, vec![Err(StoreError::Stopped); 10]);
        assert_eq!(store.applied_after(0).await, Err(StoreError::Stopped));
        Ok(())
    });
}

#[test]
fn undone_cursor_is_refused_once_a_new_node_has_received_the_restored_store() {
    with_hosts(4, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let store = &nodes[0].store;
        let (kept, _) = try_join(store.applied_after(0), store.apply("kept".into())).await?;
        let backups = Backups::new(store.node());
        let backup = backups.take().await?;
        let (undone, _) = try_join(store.applied_after(kept), store.apply("undone".into())).await?;
        backups.replace(&backup).await?;

        let new = Instance::start(&hosts[3]).await?;
        world.apply(&Fault::isolate(hosts[3].id(), hosts.len()))?;
        let mut wait = pin!(new.store.applied_after(undone));
        assert!(store.node().with_timeout(SECOND, &mut wait).await.is_err());
        world.apply(&Fault::Heal)?;
        assert!(matches!(wait.await, Err(StoreError::Invalid { .. })));
        Ok(())
    });
}
