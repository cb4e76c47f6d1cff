//! A store inside another library: settings in code, a status that waits for no peer, and quick restarts.

use crate::placement::{NEVER, start_all};
use devts::sim::{self, Fault};
use devts::{Process, Result};
use devts_fixtures::disks::wipe;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::machines::{Order, Stock};
use devts_fixtures::{SECOND, logs};
use devts_nodes::Services;
use devts_store::{Store, StoreError, StoreHandle};

fn process(host: &sim::Machine, seeds: &str) -> Process {
    Process::new(seeds).with_data("data").with_runtime(host.clone())
}

/// Starts the only voter of a store, on the host `n1`.
async fn start_single(process: &Process) -> Result<StoreHandle<Stock>> {
    let store = Store::on(process.disk("stock")?).machine();
    Ok(process.join(store).bind(4000).advertise("n1:4000").expect(1).await?.into())
}

#[test]
fn instance_that_lists_only_itself_restarts_without_waiting() {
    with_hosts(1, async |world, hosts| {
        let mut host = hosts[0].clone();
        let address = format!("{}:4000", host.ip());
        for (seeds, count) in ["n1:4000", "", &address, "n1:4000"].into_iter().zip(1..) {
            let started = world.now();
            let process = process(&host, seeds);
            assert_eq!(start_single(&process).await?.apply(Order::Tea(1)).await?, count);
            Services::start(&process).await?.store().put("key", "value").await?;
            assert!(
                count == 1 || world.now() - started < SECOND / 2,
                "{seeds:?}: {:?}",
                world.now() - started
            );
            world.apply(&Fault::kill(host.id()))?;
            host = host.start();
        }
        Ok(())
    });
}

#[test]
fn instance_that_lists_another_one_still_waits_for_it() {
    with_hosts(2, async |world, hosts| {
        let started = world.now();
        start_single(&process(&hosts[0], "n1:4000,n2:4000")).await?;
        assert!(world.now() - started >= SECOND);
        Ok(())
    });
}

/// Starts a non-voter that lists the host `n1`, and applies a command through it.
async fn start_learner(host: &sim::Machine) -> Result {
    let process = process(host, "n1:4000");
    let learner = process.join(Store::on(process.disk("stock")?).machine::<Stock>()).expect(1).vote(false);
    StoreHandle::from(learner.await?).apply(Order::Tea(1)).await?;
    Ok(())
}

/// Restarts the only voter with an empty directory. Its `seeds` do not list the learner, which has the data.
fn lose_disk_beside_learner(seeds: &str, downtime_ms: u32, is_killed: bool) {
    with_hosts(7, async |world, hosts| {
        start_single(&process(&hosts[0], seeds)).await?;
        start_learner(&hosts[1]).await?;
        // After an ordinary restart, the learner may not know to which node its seed leads.
        world.apply(&Fault::kill(hosts[0].id()))?;
        world.sleep(SECOND).await;
        let voter = start_single(&process(&hosts[0].start(), seeds)).await?;
        world.sleep(5 * SECOND).await;
        if !is_killed {
            voter.node().stop().await?;
        }
        world.apply(&Fault::kill(hosts[0].id()))?;
        world.sleep(downtime_ms * SECOND / 1000).await;
        let wiped = start_single(&process(&hosts[0].start(), seeds).with_data("empty")).await?;
        let result = wiped.apply(Order::Tea(1)).await;
        assert_eq!(result, Err(StoreError::NoMajority), "{seeds}, {downtime_ms} ms, killed: {is_killed}");
        Ok(())
    });
}

#[test]
fn instance_that_has_lost_its_disk_waits_for_peers_that_list_it() {
    for seeds in ["n1:4000", "n1:4000,n3:4000"] {
        for downtime_ms in [10, 300, 1_000, 5_000, 100_000] {
            lose_disk_beside_learner(seeds, downtime_ms, true);
            lose_disk_beside_learner(seeds, downtime_ms, false);
        }
    }
}

#[test]
fn only_voter_still_waits_for_its_learner() {
    with_hosts(3, async |world, hosts| {
        let voter = start_single(&process(&hosts[0], "n1:4000")).await?;
        start_learner(&hosts[1]).await?;
        assert_eq!(voter.voters().await?.len(), 1);
        world.apply(&Fault::kill(hosts[0].id()))?;
        world.apply(&Fault::kill(hosts[1].id()))?;

        let started = world.now();
        let voter = start_single(&process(&hosts[0].start(), "n1:4000")).await?;
        assert_eq!(voter.apply(Order::Tea(1)).await?, 2);
        assert!(world.now() - started >= SECOND);
        Ok(())
    });
}

#[test]
fn status_and_voters_wait_for_no_peer() {
    with_hosts(4, async |world, hosts| {
        let stores = start_all::<Stock>(hosts, &["", "", "", NEVER]).await?;
        stores[3].apply(Order::Tea(1)).await?;
        world.sleep(SECOND).await;
        let before = stores[0].voters().await?;
        let mut addresses = Vec::from_iter(before.iter().map(|voter| voter.member.as_ref().unwrap().address));
        addresses.sort();
        assert_eq!(addresses, [0, 1, 2].map(|index| stores[index].node().address()));

        world.apply(&Fault::pause(hosts[1].id(), 60 * SECOND))?;
        world.apply(&Fault::pause(hosts[2].id(), 60 * SECOND))?;
        let started = world.now();
        assert!(stores[0].local_status().await?.votes && !stores[3].local_status().await?.votes);
        assert_eq!(stores[3].voters().await?, before);
        assert!(world.now() - started < SECOND / 100);

        world.sleep(20 * SECOND).await;
        assert!(!stores[0].local_status().await?.leads);
        for (voter, before) in stores[0].voters().await?.iter().zip(&before) {
            assert_eq!((voter.disk, voter.address), (before.disk, before.address));
            assert_eq!(voter.member.is_some(), voter.address == Some(stores[0].node().address()));
        }
        stores[3].node().stop().await?;
        assert_eq!(stores[3].local_status().await, Err(StoreError::Stopped));
        Ok(())
    });
}

#[test]
fn messages_name_variables_only_if_the_process_has_read_them() {
    with_hosts(5, async |world, hosts| {
        let in_code = Process::new(()).with_runtime(hosts[0].clone());
        Services::builder().vote(false).start(&in_code).await?;
        world.sleep(20 * SECOND).await;
        assert!(in_code.ready().unwrap_err().to_string().contains("`vote(false)`"));
        assert_eq!(logs::lines("DEVTS_"), [""; 0]);

        let from_variables = Process::from_vars([("DEVTS_VOTE", "never")])?.with_runtime(hosts[1].clone());
        Services::start(&from_variables).await?;
        assert!(from_variables.ready().unwrap_err().to_string().contains("DEVTS_VOTE=never"));
        Ok(())
    });
}

#[test]
fn permission_to_bootstrap_creates_only_one_store() {
    with_hosts(7, async |world, hosts| {
        let process = process(&hosts[0], "");
        let store = Store::on(process.disk("stock")?).machine::<Stock>();
        let store = StoreHandle::from(process.join(store).bootstrap(false).await?);
        assert_eq!(store.apply(Order::Tea(1)).await, Err(StoreError::NoMajority));
        store.allow_bootstrap().await?;
        assert_eq!(store.apply(Order::Tea(1)).await?, 1);

        // The volume fails, and an empty one takes its place while the process runs.
        wipe(&hosts[0], "data/stock");
        hosts[0].disk().fail_next_sync();
        assert!(store.apply(Order::Tea(1)).await.is_err());
        world.sleep(10 * SECOND).await;
        assert_eq!(store.apply(Order::Tea(1)).await, Err(StoreError::NoMajority));
        assert!(
            process.ready().unwrap_err().to_string().contains("the data of `raft-store/stock` is missing")
        );
        Ok(())
    });
}

#[test]
fn services_pass_their_settings_to_the_store() {
    with_hosts(6, async |_, hosts| {
        let builder = Services::builder().vote(false).zone("north").skip_commands([7]);
        let services = builder.start(&process(&hosts[0], "")).await?;
        let node = services.store().node().clone();
        assert_eq!((node.may_vote(), node.zone(), node.skipped_commands()), (false, Some("north"), &[7][..]));
        Ok(())
    });
}
