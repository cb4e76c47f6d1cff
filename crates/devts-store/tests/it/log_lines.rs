//! Tests what the instances of a service log about their stores, and during a graceful restart.

use crate::hosts::SECOND;
use crate::logs;
use devts::sim::{SimCluster, World};
use devts::{Error, Node, Process, Result};
use devts_nodes::Services;
use futures_util::future::select;
use std::pin::pin;

struct Web(Services);

#[devts::node("web")]
impl Node for Web {}

fn with_instances(seed: u64, count: usize, test: impl AsyncFnOnce(&World, &SimCluster<Web>) -> Result) {
    logs::capture();
    let world = World::new(seed);
    let cluster = SimCluster::of_processes(&world, count, async |process: Process, _| {
        let services = Services::start(&process).await?;
        Ok(process.join(Web(services)))
    });
    let test = async {
        (0..count).try_for_each(|instance| cluster.start(instance))?;
        world.sleep(5 * SECOND).await;
        test(&world, &cluster).await
    };
    world.block_on(test).unwrap().unwrap();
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
            cluster.start(instance)?;
            world.sleep(5 * SECOND).await;
        }
        assert_eq!(logs::lines("cannot be delivered"), [""; 0]);
        Ok(())
    });
}
