//! Tests `advertise("auto")`: the local address that leads to the seed addresses.

use crate::common::{ArcRuntime, Ledger, ledger, stop};
use devts::Builder;
use devts::errors::JoinError;
use devts::security::NoSecurity;
use devts::settings::ToSeeds;
use devts_fixtures::{SECOND, with_world};
use devts_sim::World;
use futures_util::future::join;
use std::future::IntoFuture;
use std::sync::Arc;

on_every_runtime!(transport_finds_the_local_address_that_leads_to_a_peer);

async fn transport_finds_the_local_address_that_leads_to_a_peer(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).advertise("auto").await.unwrap();
    assert_eq!(runtime.transport().local_ip(node.address()).unwrap(), node.address().ip());
    let other = ledger(&runtime, node.address()).advertise("auto").must_join().await.unwrap();
    stop([other, node]).await;
}

fn on_all_interfaces(world: &World, machine: &str, seeds: impl ToSeeds) -> Builder<Ledger> {
    let runtime = Arc::new(world.machine(machine)) as ArcRuntime;
    ledger(&runtime, seeds)
        .bind("0.0.0.0:7000")
        .advertise("auto")
        .security(NoSecurity::plaintext_i_accept_the_risk())
}

#[test]
fn nodes_form_a_cluster_through_a_name_that_appears_after_they_have_started() {
    with_world(1, async |world| {
        let start = |machine| on_all_interfaces(world, machine, "shop:7000").expect(2).into_future();
        let joins = join(start("n1"), start("n2"));
        let publish = async {
            world.sleep(5 * SECOND).await;
            world.set_name("shop", vec![[127, 0, 0, 1].into(), [127, 0, 0, 2].into()]);
        };
        let ((first, second), ()) = join(joins, publish).await;
        let nodes = [first.unwrap(), second.unwrap()];
        world.sleep(120 * SECOND).await;
        assert_eq!(
            nodes.each_ref().map(|node| node.address().to_string()),
            ["127.0.0.1:7000", "127.0.0.2:7000"]
        );
        assert_eq!(nodes.each_ref().map(|node| node.view().len()), [2, 2]);
        stop(nodes).await;
    });
}

#[test]
fn port_after_auto_replaces_the_bound_one() {
    let world = World::new(1);
    world.machine("n1");
    let node =
        world.block_on(on_all_interfaces(&world, "n2", "n1:7000").advertise("auto:8000").into_future());
    assert_eq!(node.unwrap().unwrap().address().to_string(), "127.0.0.2:8000");
}

#[test]
fn errors_explain_a_missing_seed_and_a_name_that_never_resolves() {
    let world = World::new(1);
    let failure = |builder: Builder<Ledger>| world.block_on(builder.into_future()).unwrap().unwrap_err();
    let error = failure(on_all_interfaces(&world, "n1", ()));
    assert!(
        matches!(&error, JoinError::Config(_)) && error.to_string().contains("no seed address"),
        "{error}"
    );

    // The first seed leads only to a loopback address, which must not be advertised in place of the real one.
    let error = failure(on_all_interfaces(&world, "n2", "n2:7000,shop:7000"));
    assert!(error.is_retryable());
    let text = format!("{:?}", devts::Error::from(error));
    assert!(text.contains("`shop:7000`") && text.contains("If DNS lists only ready instances"), "{text}");
}
