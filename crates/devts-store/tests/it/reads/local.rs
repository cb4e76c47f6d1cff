//! `read_local` runs in the caller's task when it can, and behaves as if it were a turn.

use devts::Result;
use devts::sim::{Fault, World};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::trail::Trail;
use devts_store::{StoreError, StoreHandle};
use futures_util::FutureExt;

/// Runs a test right after a local read, so that the next one needs no turn.
fn after_a_read(test: impl AsyncFnOnce(&World, &StoreHandle<Trail>) -> Result) {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Trail>(&hosts[..3]).await?;
        stores[0].apply((1, 1)).await?;
        world.sleep(SECOND).await;
        stores[0].read_local(|_| ()).await?;
        test(world, &stores[0]).await
    });
}

#[test]
fn loop_of_local_reads_needs_few_turns_but_yields() {
    after_a_read(async |_, store| {
        let at_once = (0..10_000).take_while(|_| store.read_local(|_| ()).now_or_never().is_some()).count();
        assert!((100..1000).contains(&at_once), "{at_once} reads in a row");
        Ok(())
    });
}

#[test]
fn local_read_sees_each_command_that_has_returned() {
    after_a_read(async |_, store| {
        for number in 2..20 {
            store.apply((1, number)).await?;
            for _ in 0..2 {
                assert_eq!(store.read_local(|trail| trail.0[&1]).await?, number);
            }
        }
        Ok(())
    });
}

#[test]
fn panic_in_the_callers_task_fails_only_its_read() {
    after_a_read(async |_, store| {
        let panicked = store.read_local(|trail| trail.0[&2]).now_or_never();
        assert!(matches!(panicked, Some(Err(StoreError::Panicked { .. }))), "{panicked:?}");
        assert_eq!(store.read_local(|trail| trail.0[&1]).now_or_never(), Some(Ok(1)));
        Ok(store.apply((1, 2)).await?)
    });
}

#[test]
fn closure_in_the_callers_task_cannot_wait_for_the_node() {
    after_a_read(async |_, store| {
        let inner = store.clone();
        let nested = store.read_local(move |_| inner.apply((1, 2)).now_or_never()).now_or_never();
        assert_eq!(nested, Some(Ok(Some(Err(StoreError::InTurn)))));
        Ok(())
    });
}

#[test]
fn stopped_node_serves_no_local_read() {
    after_a_read(async |_, store| {
        store.node().stop().await?;
        assert_eq!(store.read_local(|_| ()).await, Err(StoreError::Stopped));
        Ok(())
    });
}

#[test]
fn local_read_does_not_go_back_after_a_restart_and_still_needs_no_quorum() {
    with_hosts(2, async |world, hosts| {
        let mut stores = start_all::<Trail>(&hosts[..3]).await?;
        for number in 1..=4 {
            stores[0].apply((1, number)).await?;
            stores[0].node().stop().await?;
            stores[0] = start(&hosts[0]).await?;
            let has_quorum = number < 4;
            if !has_quorum {
                world.apply(&Fault::isolate(hosts[0].id(), hosts.len()))?;
            }
            let seen = stores[0].read_local(|trail| trail.0.get(&1).copied()).await?;
            assert!(seen >= Some(if has_quorum { number } else { 1 }), "{seen:?} after command {number}");
        }
        Ok(())
    });
}
