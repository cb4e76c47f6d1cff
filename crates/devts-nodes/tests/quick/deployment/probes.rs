//! When the instances of a service are in the load balancer.

use super::fleet::{Instance, Settings, with_fleet};
use devts::sim::Fault;
use devts_fixtures::SECOND;
use futures_util::future::{join, join_all};

fn all_serve(instances: &[Instance]) -> bool {
    instances.iter().all(|instance| instance.process.can_serve().is_ok())
}

#[test]
#[ignore = "slow"]
fn site_stays_up_while_the_quorum_is_lost_and_regained() {
    with_fleet(1, async |fleet| {
        let voters = fleet.deploy(3, Settings::THREE).await;
        let spares = fleet.deploy(2, Settings::THREE).await;
        voters[1..].iter().for_each(|voter| fleet.kill(voter));
        assert!(fleet.throughout(10 * SECOND, || all_serve(&spares) && all_serve(&voters[..1])).await);
        assert_eq!(spares[0].process.ready().unwrap_err().kind(), Some("raft-store/queues"));

        let restarted = fleet.start_on(voters[1].machine.clone(), Settings::THREE);
        assert!(join(restarted, fleet.throughout(10 * SECOND, || all_serve(&spares))).await.1);
        spares[0].process.ready()?;
        Ok(())
    });
}

#[test]
fn new_instance_serves_only_once_a_working_store_has_caught_up() {
    with_fleet(2, async |fleet| {
        fleet.deploy(3, Settings::THREE).await;
        let new = fleet.start(Settings::THREE).await;
        assert!(fleet.within(5 * SECOND, || new.process.can_serve().is_ok()).await);
        Ok(new.process.ready()?)
    });
}

/// This is also what a rolling upgrade that adds the store looks like.
#[test]
fn instances_serve_while_a_new_store_waits_for_its_last_node() {
    with_fleet(3, async |fleet| {
        let first = join_all([Settings::THREE; 2].map(|settings| fleet.start(settings))).await;
        assert!(fleet.within(5 * SECOND, || all_serve(&first)).await);
        assert!(first[0].process.ready().is_err());
        assert!(
            join(fleet.start(Settings::THREE), fleet.throughout(10 * SECOND, || all_serve(&first))).await.1
        );
        Ok(first[0].process.ready()?)
    });
}

#[test]
fn instance_whose_store_cannot_write_leaves_the_load_balancer() {
    with_fleet(4, async |fleet| {
        let instances = fleet.deploy(3, Settings::THREE).await;
        let node = instances[0].machine.id();
        fleet.world.apply(&Fault::DiskFull { node, full: true })?;
        _ = instances[1].services.store().put("key", vec![0; 100_000]).await;
        let names_the_disk = || {
            let reason = instances[0].process.can_serve().err().map(|reason| reason.to_string());
            reason.is_some_and(|reason| reason.contains("the store's disk is full"))
        };
        assert!(fleet.within(3 * SECOND, names_the_disk).await);
        assert!(all_serve(&instances[1..]));

        fleet.world.apply(&Fault::DiskFull { node, full: false })?;
        assert!(fleet.within(5 * SECOND, || instances[0].process.ready().is_ok()).await);
        Ok(())
    });
}
