//! The excess of one node costs only that node, whether it is a replica or the client of one.

use super::{disk_machine, memory, remote};
use crate::disk_machine::{Instance, add_costly};
use devts::Result;
use devts::sim::{Machine, World};
use devts_fixtures::SECOND;
use devts_fixtures::cpu::compute;
use devts_fixtures::disks::{hang_once, set_sync_time};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::store::download;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::COSTLY;
use devts_fixtures::store::workload::{outcome, remote_outcome};
use devts_store::RemoteStore;
use futures_util::future::{Either, join, join_all, select};
use futures_util::{StreamExt, stream};
use std::pin::pin;
use std::time::Duration;

/// The timeout of an import.
const PATIENT: Duration = Duration::from_secs(600);
/// The time of a costly command.
const COST_MILLIS: u32 = 40;

/// Starts three voters, of which the first leads. Each has measured the cost of a command.
async fn start(world: &World, hosts: &[Machine]) -> Result<Vec<Instance>> {
    let nodes = disk_machine::start(world, &hosts[..3]).await?;
    nodes[0].store.take_leadership().await?;
    for (node, host) in nodes.iter().zip(hosts) {
        node.set_cost(host, COST_MILLIS);
    }
    for node in &nodes {
        add_costly(&node.store).await;
    }
    Ok(nodes)
}

/// Keeps this many calls in progress.
async fn import<T>(at_once: usize, call: impl AsyncFn() -> T) {
    stream::repeat(()).for_each_concurrent(at_once, async |()| _ = call().await).await;
}

/// Starts this many calls per second.
async fn flood(world: &World, rate: u32, call: impl AsyncFn() -> Outcome) {
    offer(world, &[(rate, 60)], async |_| call().await).await;
}

/// Makes four calls per second, from 5 s after the start of `culprit` until an overload is long established.
async fn assert_is_spared(world: &World, culprit: impl Future, call: impl AsyncFn(usize) -> Outcome) {
    let bystander = async {
        world.sleep(5 * SECOND).await;
        offer(world, &[(4, 20)], call).await
    };
    let Either::Left((calls, _)) = select(pin!(bystander), pin!(culprit)).await else {
        panic!("the culprit has finished early");
    };
    calls.slowest_from(0);
    let mut times = Vec::from_iter(calls.0.iter().map(|call| call.during.end - call.during.start));
    times.sort();
    let ninth_decile = times[times.len() * 9 / 10];
    assert!(ninth_decile < 3 * SECOND, "{ninth_decile:?}");
}

async fn assert_replica_is_spared(world: &World, culprit: impl Future, bystander: &Instance) {
    let call = async |number| match number % 4 {
        0 => outcome(bystander.store.barrier().await),
        _ => add_costly(&bystander.store).await,
    };
    assert_is_spared(world, culprit, call).await;
}

#[test]
fn import_at_a_replica_spares_the_others() {
    for importer in [0, 1] {
        with_hosts(1, async |world, hosts| {
            let nodes = start(world, hosts).await?;
            let patient = nodes[importer].store.within(PATIENT);
            let culprit = import(500, async || add_costly(&patient).await);
            assert_replica_is_spared(world, culprit, &nodes[2]).await;
            Ok(())
        });
    }
}

#[test]
fn flood_at_a_replica_spares_the_others() {
    with_hosts(2, async |world, hosts| {
        let nodes = start(world, hosts).await?;
        let culprit = flood(world, 100, async || add_costly(&nodes[0].store).await);
        assert_replica_is_spared(world, culprit, &nodes[2]).await;
        Ok(())
    });
}

#[test]
fn flood_of_dropped_commands_spares_the_other_replicas() {
    with_hosts(3, async |world, hosts| {
        let nodes = start(world, hosts).await?;
        let store = &nodes[1].store;
        let impatient = async || store.node().with_timeout(SECOND / 5, add_costly(store)).await;
        let culprit = flood(world, 100, async || impatient().await.unwrap_or(Outcome::Unknown));
        assert_replica_is_spared(world, culprit, &nodes[2]).await;
        Ok(())
    });
}

#[test]
fn import_of_a_client_spares_its_server_and_other_clients() {
    with_hosts(4, async |world, hosts| {
        let nodes = start(world, hosts).await?;
        let patient = remote::connect(&hosts[3]).await?.within(PATIENT);
        let client = remote::connect(&hosts[4]).await?;
        let call = async |number| match number % 2 {
            0 => remote::add_costly(&client).await,
            _ => add_costly(&nodes[0].store).await,
        };
        assert_is_spared(world, import(500, async || remote::add_costly(&patient).await), call).await;
        Ok(())
    });
}

#[test]
fn flood_at_a_server_spares_its_clients() {
    with_hosts(5, async |world, hosts| {
        let nodes = start(world, hosts).await?;
        let client = remote::connect(&hosts[3]).await?;
        let culprit = flood(world, 100, async || add_costly(&nodes[0].store).await);
        assert_is_spared(world, culprit, async |_| remote::add_costly(&client).await).await;
        Ok(())
    });
}

#[test]
fn flood_of_reads_at_a_server_spares_its_clients_and_the_other_replicas() {
    with_hosts(6, async |world, hosts| {
        let stores = memory::start(world, hosts).await?;
        let client = RemoteStore::new(stores[1].node(), stores[0].node().id());
        let culprit = flood(world, 100, async || outcome(stores[0].read(|_| compute(SECOND / 25)).await));
        let call = async |number| match number % 2 {
            0 => remote_outcome(client.get("key").await),
            _ => outcome(stores[2].get("key").await),
        };
        assert_is_spared(world, culprit, call).await;
        Ok(())
    });
}

/// Starts three voters, of which the first leads, on disks whose fsync takes this long.
async fn start_map(hosts: &[Machine], sync_millis: u64) -> Result<Vec<Instance>> {
    let nodes = Instance::start_all(&hosts[..3]).await?;
    nodes[0].store.take_leadership().await?;
    hosts.iter().for_each(|host| set_sync_time(host, sync_millis));
    Ok(nodes)
}

#[test]
#[ignore = "slow"]
fn import_of_small_writes_at_the_leader_spares_the_other_replicas() {
    with_hosts(7, async |world, hosts| {
        let nodes = start_map(hosts, 200).await?;
        let patient = nodes[0].store.within(PATIENT);
        let culprit = import(1500, async || patient.put("key", "").await);
        let call = async |_| outcome(nodes[2].store.put("other", "").await);
        assert_is_spared(world, culprit, call).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn import_of_large_writes_spares_clients_and_the_other_replicas() {
    with_hosts(8, async |world, hosts| {
        let nodes = start_map(hosts, 1).await?;
        let client = remote::connect(&hosts[3]).await?;
        let patient = nodes[0].store.within(PATIENT);
        let value = vec![0; 100_000];
        let culprit = import(500, async || patient.put("key", &value).await);
        let call = async |number: usize| match number % 2 {
            0 => remote_outcome(client.write(number.to_string(), Some("new".into()), None).await),
            _ => outcome(nodes[2].store.put(number.to_string(), "new").await),
        };
        assert_is_spared(world, culprit, call).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn overwrites_of_large_values_leave_the_map_open_for_new_keys() {
    with_hosts(9, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].store.take_leadership().await?;
        let value = vec![0; 500_000];
        for key in 0..15 {
            nodes[0].store.put(key.to_string(), &value).await?;
        }
        hosts.iter().for_each(|host| host.disk().set_speed(Some(10 << 20)));
        let culprit = import(10, async || nodes[0].store.put("0", &value).await);
        let call = async |number| outcome(nodes[2].store.put(format!("new/{number}"), "").await);
        assert_is_spared(world, culprit, call).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn imports_of_large_commands_spare_the_other_replicas() {
    // Whether a retry finds free capacity at the leader depends on the timing, which each seed changes.
    for seed in 10..15 {
        with_hosts(seed, async |world, hosts| {
            let stores = memory::start(world, hosts).await?;
            hosts.iter().for_each(|host| host.disk().set_speed(Some(10 << 20)));
            let command = "x".repeat(200_000);
            let importer = async |index: usize| {
                let patient = stores[index].within(PATIENT);
                import(100, async || patient.apply(command.clone()).await).await;
            };
            let call = async |_| outcome(stores[2].apply("small".into()).await);
            assert_is_spared(world, join(importer(0), importer(1)), call).await;
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn import_that_fills_the_backlog_of_a_disk_machine_spares_the_other_replicas() {
    with_hosts(11, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].store.take_leadership().await?;
        for (node, host) in nodes.iter().zip(hosts) {
            node.discard_entries_slowly(host);
        }
        let command = bytes::Bytes::from(COSTLY.repeat(30_000));
        let importer = async |index: usize| {
            let patient = nodes[index].store.within(PATIENT);
            import(100, async || patient.apply(command.clone()).await).await;
        };
        let call = async |_| outcome(nodes[2].store.apply("small".into()).await);
        assert_is_spared(world, join(importer(0), importer(1)), call).await;
        Ok(())
    });
}

#[test]
fn downloads_of_one_node_do_not_abort_that_of_another() {
    with_hosts(12, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].store.apply("tea".into()).await?;
        nodes[0].before("snapshot", hang_once(&hosts[0], 5));
        let [culprit, bystander] =
            [1, 2].map(|index| RemoteStore::new(nodes[index].store.node(), nodes[0].store.node().id()));
        let downloads = async {
            world.sleep(SECOND / 2).await;
            join_all((0..8).map(|_| download(culprit.clone()))).await
        };
        let (backup, others) = join(download(bystander.clone()), downloads).await;
        assert!(others.iter().any(|backup| backup.is_err()), "the limit was not reached");
        backup?;
        Ok(())
    });
}
