//! A disk that has zeroed the end of its Raft log, which looks like a write that a power loss has torn.

use crate::placement::start_with;
use devts::Result;
use devts::rt::File;
use devts::sim::{Fault, Machine, World};
use devts_fixtures::disks::power_cycle;
use devts_fixtures::store::hosts::{start, start_all, with_hosts};
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{SECOND, logs};
use devts_store::{StoreError, StoreHandle};
use futures_util::future::try_join;

const NOTICED: &str = "holds less than it had acknowledged";

fn log_of(host: &Machine) -> impl File + use<> {
    let name = host.disk().list().into_iter().rfind(|name| name.contains("log-")).unwrap();
    host.disk().open(&name).unwrap()
}

/// Replaces all that follows `earlier` in the log with zeros.
fn zero_after(host: &Machine, mut earlier: Vec<u8>) -> Result {
    let log = log_of(host);
    earlier.resize(log.size()? as usize, 0);
    log.write_at(0, &earlier)?;
    Ok(log.sync()?)
}

/// Commits five commands on the first two hosts, after one that all have. Returns the second host's log from
/// before those five.
async fn write_without_third(
    world: &World,
    hosts: &[Machine],
    stores: &[StoreHandle<Stock>],
) -> Result<Vec<u8>> {
    logs::capture();
    stores[0].take_leadership().await?;
    stores[0].apply(Order::Tea(1)).await?;
    world.sleep(2 * SECOND).await;
    world.apply(&Fault::kill(hosts[2].id()))?;
    let earlier = log_of(&hosts[1]).read()?;
    for _ in 0..5 {
        stores[0].apply(Order::Tea(1)).await?;
    }
    Ok(earlier)
}

/// Checks that the damaged node and the stale one wait for the only correct replica.
async fn assert_nothing_is_lost(world: &World, hosts: &[Machine]) -> Result {
    let (damaged, stale) = try_join(start::<Stock>(&hosts[1]), start::<Stock>(&hosts[2].start())).await?;
    assert_eq!(stale.apply(Order::Tea(0)).await, Err(StoreError::NoMajority));
    assert_eq!(logs::count(NOTICED), 1);
    let correct = start::<Stock>(&hosts[0].start()).await?;
    world.sleep(5 * SECOND).await;
    for store in [correct, stale, damaged] {
        assert_eq!(store.apply(Order::Tea(0)).await?, 6);
    }
    Ok(())
}

/// The leader fails before its follower learns of the last commit, or long afterwards.
#[test]
fn zeroed_end_of_a_log_loses_no_acknowledged_write() {
    for delay in [0, 3] {
        with_hosts(1, async |world, hosts| {
            let stores = start_all::<Stock>(&hosts[..3]).await?;
            let earlier = write_without_third(world, hosts, &stores).await?;
            world.sleep(delay * SECOND).await;
            world.apply(&Fault::power_off(hosts[0].id()))?;
            world.sleep(SECOND).await;
            let hosts = [hosts[0].clone(), power_cycle(world, &hosts[1]), hosts[2].clone()];
            zero_after(&hosts[1], earlier)?;
            assert_nothing_is_lost(world, &hosts).await
        });
    }
}

#[test]
fn log_that_is_zeroed_entirely_does_not_count_as_a_new_voter() {
    with_hosts(2, async |world, hosts| {
        let (first, second) = try_join(start(&hosts[0]), start(&hosts[1])).await?;
        let blank = log_of(&hosts[1]).read()?;
        let stores = [first, second, start(&hosts[2]).await?];
        write_without_third(world, hosts, &stores).await?;
        world.sleep(SECOND).await;
        world.apply(&Fault::power_off(hosts[0].id()))?;
        let hosts = [hosts[0].clone(), power_cycle(world, &hosts[1]), hosts[2].clone()];
        zero_after(&hosts[1], blank)?;
        assert_nothing_is_lost(world, &hosts).await
    });
}

#[test]
fn single_node_reports_a_zeroed_end_once_and_continues() {
    with_hosts(3, async |world, hosts| {
        let mut host = hosts[0].clone();
        let store = start_with::<Stock>(&host, "", 1, "store").await?;
        store.apply(Order::Tea(1)).await?;
        let earlier = log_of(&host).read()?;
        for _ in 0..20 {
            store.apply(Order::Tea(1)).await?;
        }
        for restart in 0..2 {
            world.sleep(2 * SECOND).await;
            host = power_cycle(world, &host);
            if restart == 0 {
                zero_after(&host, earlier.clone())?;
            }
            assert_eq!(start_with::<Stock>(&host, "", 1, "store").await?.apply(Order::Tea(0)).await?, 1);
        }
        assert_eq!(logs::count(NOTICED), 1);
        Ok(())
    });
}
