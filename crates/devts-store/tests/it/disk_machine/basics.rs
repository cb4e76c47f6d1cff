//! Commands, reads and restarts.

use super::Instance;
use bytes::Bytes;
use devts::Result;
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{Command, Ledger, Release};
use devts_fixtures::{SECOND, wait_while};
use devts_store::{RemoteStore, Store, StoreError, StoreHandle};
use futures_util::future::{join, try_join};
use serde::{Deserialize, Serialize};

#[test]
fn every_node_reads_what_any_node_has_written() {
    with_hosts(1, async |_, hosts| {
        let nodes = Instance::start_all(hosts).await?;
        for (count, writer) in (1..).zip(&nodes) {
            assert_eq!(writer.store.apply("tea".into()).await?, count);
            for reader in &nodes {
                assert_eq!(reader.read().await?.len(), count);
            }
        }
        Ok(())
    });
}

#[test]
fn disk_machine_keeps_acknowledged_commands_when_all_nodes_lose_power() {
    with_hosts(2, async |world, hosts| {
        let mut hosts = hosts[..3].to_vec();
        for round in 0..4 {
            let nodes = Instance::start_all(&hosts).await?;
            for node in &nodes {
                assert_eq!(node.read().await?.len(), 2 * round);
            }
            nodes[round % 3].fill(2).await?;
            hosts = hosts.iter().map(|host| power_cycle(world, host)).collect();
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn twenty_instances_share_a_disk_machine() {
    with_hosts(3, async |world, hosts| {
        let more = (6..=20).map(|number| world.machine(&format!("n{number}")));
        let nodes = Instance::start_all(&hosts.iter().cloned().chain(more).collect::<Vec<_>>()).await?;
        for (count, node) in (1..).zip(&nodes) {
            assert_eq!(node.store.apply("tea".into()).await?, count);
        }
        Ok(())
    });
}

#[test]
fn all_instances_can_be_replaced_one_by_one() {
    with_hosts(4, async |world, hosts| {
        let old = Instance::start_all(&hosts[..3]).await?;
        old[0].fill(2).await?;
        let mut new = Vec::new();
        for (old, host) in old.iter().zip([&hosts[3], &hosts[4], &world.machine("n6")]) {
            let node = Instance::start(host).await?;
            wait_while(world, SECOND / 10, || node.process.can_serve().is_err()).await;
            old.store.node().stop().await?;
            node.fill(1).await?;
            new.push(node);
        }
        assert_eq!(new[0].read().await?.len(), 5);
        Ok(())
    });
}

#[test]
fn applied_after_wakes_at_the_next_command_and_at_a_stop() {
    with_hosts(5, async |_, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let reader = &nodes[1].store;
        let (first, _) = try_join(reader.applied_after(0), nodes[0].store.apply("tea".into())).await?;
        assert_eq!(nodes[2].store.applied_after(first - 1).await?, first);
        reader.put("not", "a command").await?;
        let (next, _) = join(reader.applied_after(first), reader.node().stop()).await;
        assert_eq!(next, Err(StoreError::Stopped));
        Ok(())
    });
}

#[test]
fn remote_command_gets_the_encoded_reply() {
    with_hosts(6, async |_, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let remote = RemoteStore::new(nodes[0].store.node(), nodes[1].store.node().id());
        let command = devts::toolkit::to_cbor(&Bytes::from("tea"))?;
        assert_eq!(remote.apply("ledger", command.into()).await?, "1");
        Ok(())
    });
}

#[test]
fn the_manual_lists_the_gauges_of_a_disk_machine() {
    with_hosts(7, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        world.sleep(2 * SECOND).await;
        let mut gauges = node.store.node().stats().await?.gauges;
        gauges.retain(|gauge| gauge.name.starts_with("devts_disk_machine_"));
        assert_eq!(gauges.len(), 4);
        let page = include_str!("../../../../../docs/reference/metrics.md");
        for gauge in gauges {
            assert!(page.contains(&format!("| `{}` | {} |", gauge.name, gauge.text)), "{}", gauge.name);
        }
        Ok(())
    });
}

#[derive(Serialize, Deserialize)]
enum NewCommand {
    Blank { len: usize },
}

impl Command for NewCommand {
    fn entry(self) -> Bytes {
        let NewCommand::Blank { len } = self;
        vec![0; len].into()
    }
}

#[test]
fn new_command_waits_until_all_nodes_are_upgraded() {
    with_hosts(8, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].read().await?;
        let mut upgraded: Vec<StoreHandle<devts_store::OnDisk<Release<NewCommand>>>> = Vec::new();
        for (node, host) in nodes.iter().zip(hosts) {
            node.store.node().stop().await?;
            if let [first, _] = &upgraded[..] {
                world.sleep(SECOND).await;
                let reply = first.apply(NewCommand::Blank { len: 1 }).await;
                assert_eq!(reply, Err(StoreError::Unresponsive { node: node.store.node().id() }));
            }
            let machine = Release::of(Ledger::open(directory(host, "engine"))?);
            let store = Store::on(directory(host, "store")).disk_machine(machine);
            let node = devts::join("n1:4000,n2:4000", store).expect(3).bind(4000).runtime(host.clone());
            upgraded.push(StoreHandle::from(node.await?));
            world.sleep(3 * SECOND).await;
            let reply = upgraded[0].apply(NewCommand::Blank { len: 1 }).await;
            match upgraded.len() {
                3 => assert_eq!(reply, Ok(1)),
                _ => assert!(matches!(reply, Err(StoreError::NotYet { .. })), "{reply:?}"),
            }
        }
        Ok(())
    });
}

/// Restarts a node, and then adds a second one, on real files and sockets.
async fn restart_and_join(runtime: impl devts::rt::Runtime + Clone, name: &str) -> Result {
    let root = std::env::temp_dir().join(format!("devts-disk-machine-{name}-{}", std::process::id()));
    let open = |node: &str| -> Result<_> {
        let ledger = Ledger::open(devts::rt::directory(&root.join(node).join("engine"))?)?;
        Ok(Store::on(devts::rt::directory(&root.join(node).join("store"))?).disk_machine(ledger))
    };
    let first = devts::join((), open("first")?).expect(1).runtime(runtime.clone()).await?;
    assert_eq!(StoreHandle::from(first.clone()).apply("tea".into()).await?, 1);
    first.stop().await?;
    let first = devts::join((), open("first")?).expect(1).runtime(runtime.clone()).await?;
    let second = devts::join(first.address().to_string(), open("second")?).expect(1).runtime(runtime).await?;
    assert_eq!(StoreHandle::from(second.clone()).apply("milk".into()).await?, 2);
    try_join(first.stop(), second.stop()).await?;
    Ok(std::fs::remove_dir_all(root)?)
}

#[test]
#[ignore = "slow"]
fn disk_machine_runs_on_smol_and_on_tokio() -> Result {
    let smol = devts::Smol::with_threads(1)?;
    smol.block_on(restart_and_join(smol.clone(), "smol"))?;
    devts_tokio::block_on(async { restart_and_join(devts::Tokio::current()?, "tokio").await })?
}
