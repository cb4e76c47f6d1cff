//! The settings of `Services::builder`: where they apply, and switching to it in a rolling upgrade.

use super::fleet::{Fleet, with_fleet};
use devts::rt::BoxFuture;
use devts::settings::Profile;
use devts::sim::{Fault, Machine};
use devts::{Cluster, Process, Result};
use devts_fixtures::SECOND;
use devts_nodes::queue::Queues;
use devts_nodes::store::{Store, status};
use devts_nodes::{Hub, HubError, Kv, KvConfig, Limits, Services, ServicesBuilder};
use futures_util::future::join_all;
use std::time::Duration;

struct Shop;

#[devts::node("shop")]
impl devts::Node for Shop {}

fn alone(fleet: &Fleet) -> Process {
    Process::new(()).with_data("data").with_runtime(fleet.new_machine())
}

fn one_of_three(machine: &Machine) -> Process {
    let variables =
        [("DEVTS_SEEDS", "n1:4000,n2:4000,n3:4000"), ("DEVTS_EXPECT", "3"), ("DEVTS_BIND", "4000")];
    Process::from_vars(variables).unwrap().with_data("data").with_runtime(machine.start())
}

fn start(builder: ServicesBuilder, process: &Process) -> BoxFuture<Result<Services>> {
    let process = process.clone();
    Box::pin(async move { builder.start(&process).await })
}

async fn start_three(fleet: &Fleet, builder: fn() -> ServicesBuilder) -> Vec<(Machine, Process, Services)> {
    let machines = [(); 3].map(|()| fleet.new_machine());
    let instances = join_all(machines.map(async |machine| {
        let process = one_of_three(&machine);
        let services = start(builder(), &process).await.unwrap();
        (machine, process, services)
    }));
    let instances = instances.await;
    assert!(
        fleet.within(30 * SECOND, || instances.iter().all(|(_, process, _)| process.ready().is_ok())).await
    );
    instances
}

fn entries(entries: usize) -> KvConfig {
    KvConfig { limits: Limits { entries, ..Limits::default() }, ..KvConfig::default() }
}

#[test]
fn settings_reach_every_node_and_map_even_after_a_node_of_the_user() {
    with_fleet(1, async |fleet| {
        let process = alone(fleet);
        process.join(Shop).await?;
        // A profile that is selected later does not discard the timeout.
        let builder = Services::builder().join_timeout(7 * SECOND).profile(Profile::Wan);
        let services = start(builder.remove_after(9 * SECOND), &process).await?;
        let carts = services.join_map(&process, "carts").await?;

        let nodes: [&Cluster; 4] =
            [services.kv().node(), services.hub().node(), services.store().node(), carts.node()];
        for node in nodes {
            let config = node.config();
            let timeouts = [config.engine.heartbeat, config.join_timeout, config.engine.silent_after];
            assert_eq!(timeouts.map(|timeout| timeout.as_secs()), [1, 7, 9], "{}", node.kind());
        }
        Ok(())
    });
}

#[test]
fn capacities_apply_to_the_maps_and_the_hub() {
    with_fleet(1, async |fleet| {
        let process = alone(fleet);
        let services =
            start(Services::builder().kv_config(entries(2)).rate_limit_capacity(4), &process).await?;
        let carts = services.join_map(&process, "carts").await?;
        let flags = services.join_map_with(&process, "flags", entries(5)).await?;
        for (map, capacity) in [(services.kv(), 2), (&carts, 2), (&flags, 5)] {
            for key in 0..8 {
                assert_eq!(map.put(key.to_string(), "").await.is_ok(), key < capacity);
            }
        }
        let limiter = services.rate_limiter("login", 1, 60 * SECOND);
        assert!(limiter.check("ada").await?.is_allowed() && limiter.check("bob").await?.is_allowed());
        assert_eq!(limiter.check("eve").await, Err(HubError::TooManyKeys));
        Ok(())
    });
}

#[test]
fn invalid_setting_is_named_and_the_start_can_be_retried() {
    with_fleet(1, async |fleet| {
        let process = alone(fleet);
        let error = start(Services::builder().remove_after(Duration::ZERO), &process).await.unwrap_err();
        assert!(error.to_string().contains("`remove_after`"), "{error}");
        let services = start(Services::builder().cluster("shop").bind(4100), &process).await?;
        let store = services.store().node();
        assert_eq!((store.config().engine.cluster.as_str(), store.address().port()), ("shop", 4100));
        Ok(())
    });
}

#[test]
fn wan_profile_keeps_the_leader_and_rate_limits_through_a_stall() {
    with_fleet(1, async |fleet| {
        let instances = start_three(fleet, || Services::builder().profile(Profile::Wan)).await;
        let leader = async || {
            let statuses = status(instances[0].2.store().node()).await.into_iter();
            let mut statuses = statuses.map(|(node, status)| (node, status.unwrap()));
            statuses.find(|(_, status)| status.leads).map(|(node, status)| (node, status.term)).unwrap()
        };
        let before = leader().await;
        let (stalled, others): (Vec<_>, Vec<_>) =
            instances.iter().partition(|(_, _, services)| services.store().node().id() == before.0);
        let limiter = others[0].2.rate_limiter("api", 100, SECOND);
        for (stall, checks) in [(1800, 20), (2400, 0), (2400, 0), (2400, 0)] {
            fleet.world.apply(&Fault::pause(stalled[0].0.id(), Duration::from_millis(stall)))?;
            for decision in join_all((0..checks).map(|key: u8| limiter.check([key]))).await {
                assert!(decision?.is_allowed());
            }
            fleet.world.sleep(5 * SECOND).await;
            assert_eq!(leader().await, before);
        }
        Ok(())
    });
}

#[test]
fn rolling_upgrades_switch_between_start_the_builder_and_from_parts() {
    with_fleet(1, async |fleet| {
        let mut instances = start_three(fleet, Services::builder).await;
        instances[0].2.kv().put("drink", "tea").await?;
        instances[0].2.queue::<u8>("mail").push(1).await?;
        for uses_parts in [true, false] {
            for (machine, process, services) in &mut instances {
                process.stop().await?;
                fleet.world.apply(&Fault::kill(machine.id()))?;
                *process = one_of_three(machine);
                let old_id = services.kv().node().id();
                *services = if uses_parts {
                    let kv = process.join(Kv::default()).data(process.path("kv")?).await?;
                    let hub = process.join(Hub::default()).await?;
                    let store = process.join(Store::on(process.disk("queues")?).machine::<Queues>()).await?;
                    Services::from_parts(kv.into(), hub.into(), store.into())
                } else {
                    start(Services::builder().profile(Profile::Wan), process).await?
                };
                assert!(fleet.within(30 * SECOND, || process.ready().is_ok()).await);
                assert_eq!(services.kv().node().id(), old_id, "the id is kept in the directory");
                assert_eq!(services.kv().get("drink").await?.as_deref(), Some(&b"tea"[..]));
                assert_eq!(services.queue::<u8>("mail").stats().await?.ready, 1);
            }
        }
        Ok(())
    });
}
