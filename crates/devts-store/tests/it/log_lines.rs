//! Tests what the instances of a service log about their stores, and during a graceful restart.

use crate::disk_machine::{Instance, leader};
use devts::rt::Runtime;
use devts::sim::{Fault, Shared, SimCluster, World};
use devts::{Error, Node, Process, Result};
use devts_fixtures::cpu::{Cpu, compute};
use devts_fixtures::disks::{directory, power_cycle, set_sync_time};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{Operate, SECOND, logs, try_with_world};
use devts_nodes::Services;
use devts_nodes::backup::Backups;
use devts_store::{At, Machine, Store, StoreHandle};
use futures_util::future::{join, select};
use serde::{Deserialize, Serialize};
use std::pin::pin;

struct Web(Services);

#[devts::node("web")]
impl Node for Web {}

fn with_instances(seed: u64, count: usize, test: impl AsyncFnOnce(&World, &SimCluster<Web>) -> Result) {
    logs::capture();
    try_with_world(seed, async |world| {
        let cluster = SimCluster::of_processes(world, count, async |process: Process, _| {
            let services = Services::start(&process).await?;
            Ok(process.join(Web(services)))
        });
        cluster.start_together(0..count, 5 * SECOND).await;
        test(world, &cluster).await
    });
}

async fn services(cluster: &SimCluster<Web>, instance: usize) -> Services {
    cluster.node(instance).unwrap().with(|web, _| web.0.clone()).await.unwrap()
}

#[test]
fn errors_of_work_are_logged_on_one_line_that_names_the_store() {
    with_instances(1, 1, async |world, cluster| {
        let services = services(cluster, 0).await;
        let fail = || -> Result { Err(Error::msg("forged\n\u{1b}[2J")) };
        services.lease("relay").spawn(async move |_| fail());
        services.lease("report").schedule("7 * * * * *", "UTC")?.spawn(async move |_, _| fail());
        world.sleep(5 * SECOND).await;
        let lines = logs::lines("forged");
        assert_eq!(lines.len(), 2, "{lines:?}");
        for line in lines {
            assert!(line.contains(r"forged\n\u{1b}[2J"), "{line:?}");
            assert!(line.contains("store `raft-store/queues`: "), "{line:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn graceful_restarts_log_no_undeliverable_events() {
    with_instances(1, 3, async |world, cluster| {
        for instance in 0..3 {
            let other = services(cluster, (instance + 1) % 3).await;
            let traffic = async {
                loop {
                    other.publish("news", "text".to_owned()).await.unwrap();
                    let _online = other.presence("shop").track("ada", &()).await.unwrap();
                    world.sleep(SECOND / 500).await;
                }
            };
            let stop = async { cluster.process(instance).unwrap().stop().await.unwrap() };
            select(pin!(stop), pin!(traffic)).await;
            world.sleep(SECOND / 10).await;
            cluster.start_and_wait(instance, 5 * SECOND).await;
        }
        assert_eq!(logs::lines("cannot be delivered"), [""; 0]);
        Ok(())
    });
}

#[test]
fn log_names_each_new_leader_once_and_no_raft_message_that_a_failure_has_cost() {
    with_hosts(1, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        let first = leader(world, &nodes).await;
        assert_eq!(logs::count("is the leader in term"), 3);
        world.apply(&Fault::isolate(hosts[first].id(), 5))?;
        world.sleep(20 * SECOND).await;
        assert_eq!(logs::count("is the leader in term"), 5);
        assert_eq!(logs::lines("`raft-store.raft` cannot be delivered"), [""; 0]);
        Ok(())
    });
}

#[test]
fn node_that_waits_for_its_data_does_not_speak_of_a_first_start() {
    with_hosts(2, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(3).await?;
        nodes.iter().for_each(|node| node.before("snapshot", || Err(Error::msg("busy"))));
        let new = Instance::start(&hosts[3]).await?;
        world.sleep(2 * SECOND).await;
        world.apply(&Fault::isolate(hosts[3].id(), 5))?;
        world.sleep(20 * SECOND).await;
        let reason = new.process.ready().unwrap_err().to_string();
        assert!(reason.contains("waits for a snapshot"), "{reason}");
        Ok(())
    });
}

#[test]
fn slow_restore_is_reported_as_a_restore_and_with_its_true_size() {
    with_hosts(3, async |world, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].fill(10).await?;
        let lines = Shared::<Vec<String>>::default();
        let reported = lines.clone();
        let client = Backups::new(nodes[0].store.node())
            .on_progress(move |line| reported.with(|lines| lines.push(line.into())));
        let backup = client.take().await?;
        world.sleep(3 * SECOND).await;
        logs::capture();
        for (node, host) in nodes.iter().zip(hosts) {
            host.disk().set_speed(Some(2_000_000));
            let engine = directory(host, "engine");
            node.before("received", move || Ok(engine.open("copy")?.write_at(0, &vec![0; 20_000_000])?));
        }
        client.replace(&backup).await?;
        assert_eq!(logs::lines("the first start"), [""; 0]);
        assert!(logs::count("is being restored") > 0);
        let lines = lines.get();
        assert!(lines.iter().any(|line| line.starts_with("installing") && line.contains("KiB")), "{lines:?}");
        assert!(!lines.iter().any(|line| line.contains("MiB")), "the backup has less than 1 MiB: {lines:?}");
        Ok(())
    });
}

#[test]
fn slow_restart_is_logged_as_the_loading_of_the_state() {
    with_hosts(1, async |world, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.fill(3).await?;
        let host = power_cycle(world, &hosts[0]);
        set_sync_time(&host, 3000);
        logs::capture();
        Instance::start_expecting(&host, 1).await?;
        let lines = logs::lines("slow turn");
        assert!(lines.len() == 1 && lines[0].contains("`loading the store's state` has run"), "{lines:?}");
        Ok(())
    });
}

#[test]
fn wait_for_a_locked_directory_is_not_logged_as_loading() {
    for name in ["lock", ".machine-lock"] {
        with_hosts(1, async |world, hosts| {
            Instance::start_expecting(&hosts[0], 1).await?.fill(1).await?;
            let host = power_cycle(world, &hosts[0]);
            let _lock = directory(&host, "store").lock(name)?;
            logs::capture();
            assert!(Instance::start_expecting(&host, 1).await.is_err());
            assert_eq!(logs::count("waiting for it to stop and release the lock"), 1);
            assert_eq!(logs::lines("loading"), [""; 0], "{name}");
            assert_eq!(logs::count("slow turn: `waiting for the lock of the store's directory`"), 1);
            Ok(())
        });
    }
}

#[test]
fn loading_is_timed_from_the_release_of_the_lock() {
    with_hosts(1, async |world, hosts| {
        Instance::start_expecting(&hosts[0], 1).await?.fill(1).await?;
        let host = power_cycle(world, &hosts[0]);
        let lock = directory(&host, "store").lock("lock")?;
        logs::capture();
        let release = async {
            world.sleep(8 * SECOND).await;
            assert_eq!(logs::lines("loading"), [""; 0]);
            set_sync_time(&host, 3000);
            drop(lock);
        };
        join(Instance::start_expecting(&host, 1), release).await.0?;
        let lines = logs::lines("loading");
        assert!(lines.first().is_some_and(|line| line.contains("still loading after 5 s")), "{lines:?}");
        Ok(())
    });
}

#[test]
fn slow_command_is_logged_as_the_apply_of_the_machine() {
    #[derive(Default, Serialize, Deserialize)]
    struct Sluggish;

    impl Machine for Sluggish {
        const NAME: &'static str = "sluggish";
        type Command = ();
        type Reply = ();

        fn apply(&mut self, (): (), _at: &mut At) {
            compute(3 * SECOND);
        }
    }

    with_hosts(1, async |_, hosts| {
        let cpu = Cpu::of(&hosts[0]);
        let store = Store::on(cpu.disk("store".as_ref())?).machine::<Sluggish>();
        let node = devts::join((), store).expect(1).runtime(cpu).await?;
        StoreHandle::from(node).within(60 * SECOND).apply(()).await?;
        let lines = logs::lines("slow turn");
        assert!(matches!(&lines[..], [line] if line.contains("slow turn: `Machine::apply`")), "{lines:?}");
        Ok(())
    });
}
