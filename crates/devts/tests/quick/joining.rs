//! Tests joining: founding a cluster, seed addresses, node ids, and errors for invalid settings.

use crate::common::{ArcRuntime, Ledger, free_address, ledger, ledgers, stop, until, until_left_is_reported};
use devts::errors::{JoinError, Refusal, StopError};
use devts::handlers::Events;
use devts::security::NoSecurity;
use devts::settings::Profile;
use devts::sim::{Fault, MachineId};
use devts::{Config, Node, NodeId};
use devts_fixtures::{with_history, with_world};
use devts_sim::World;
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::future::IntoFuture;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

on_every_runtime!(
    a_node_without_seeds_starts_a_cluster,
    a_node_joins_through_any_member,
    a_dropped_join_frees_its_port,
    a_port_in_use_is_reported,
    plaintext_nodes_bind_only_loopback_unless_the_risk_is_accepted,
    an_error_of_the_joined_hook_fails_the_join,
    a_full_cluster_refuses_joiners,
    a_node_can_join_without_a_timeout,
);

in_virtual_time!(
    nodes_that_started_alone_merge,
    nodes_that_expect_each_other_form_one_cluster,
    must_join_error_lists_the_unresponsive_seeds,
    builder_errors_name_the_invalid_setting,
    duplicate_node_id_is_refused_while_the_first_process_runs,
    a_second_process_with_the_same_id_starts_once_the_first_has_stopped,
    join_without_a_timeout_waits_for_a_late_majority,
);

async fn a_node_without_seeds_starts_a_cluster(runtime: ArcRuntime) {
    let id = NodeId::new(7).unwrap();
    let node = ledger(&runtime, ()).node_id(id).await.unwrap();
    assert_eq!((node.id(), node.view().len()), (id, 1));
    assert!(node.address().ip().is_loopback() && node.address().port() > 0);
    until(&runtime, async || node.view()[0].ready).await;
    node.stop().await.unwrap();
}

async fn a_node_joins_through_any_member(runtime: ArcRuntime) {
    let mut nodes = ledgers(&runtime, 2).await;
    nodes.push(ledger(&runtime, [nodes[1].address()]).must_join().await.unwrap());
    for node in &nodes {
        until(&runtime, async || node.view().len() == 3).await;
    }
    stop(nodes).await;
}

async fn nodes_that_started_alone_merge(runtime: ArcRuntime) {
    let a = free_address(&runtime).await;
    let b = free_address(&runtime).await;
    let first = ledger(&runtime, b).bind(a).await.unwrap();
    let second = ledger(&runtime, a).bind(b).await.unwrap();
    for node in [&first, &second] {
        until(&runtime, async || node.view().len() == 2).await;
    }
    stop([first, second]).await;
}

async fn nodes_that_expect_each_other_form_one_cluster(runtime: ArcRuntime) {
    let mut seeds = Vec::new();
    for _ in 0..3 {
        seeds.push(free_address(&runtime).await);
    }
    let join = |index: usize| ledger(&runtime, &seeds).bind(seeds[index]).must_join().expect(3).into_future();
    let (first, second, third) = futures_util::future::join3(join(0), join(1), join(2)).await;
    let nodes = [first.unwrap(), second.unwrap(), third.unwrap()];
    for node in &nodes {
        until(&runtime, async || node.view().len() == 3).await;
    }
    stop(nodes).await;
}

async fn a_node_can_join_without_a_timeout(runtime: ArcRuntime) {
    majority_after(Duration::ZERO, runtime).await;
}

async fn join_without_a_timeout_waits_for_a_late_majority(runtime: ArcRuntime) {
    majority_after(Duration::from_secs(40), runtime).await;
}

/// Starts two nodes that expect each other, the second one after `delay`.
async fn majority_after(delay: Duration, runtime: ArcRuntime) {
    let seeds = [free_address(&runtime).await, free_address(&runtime).await];
    let join = |index: usize| {
        ledger(&runtime, seeds).bind(seeds[index]).expect(2).timeout(Duration::MAX).into_future()
    };
    let late = async {
        runtime.sleep(delay).await;
        join(1).await
    };
    let (first, second) = futures_util::future::join(join(0), late).await;
    stop([first.unwrap(), second.unwrap()]).await;
}

async fn must_join_error_lists_the_unresponsive_seeds(runtime: ArcRuntime) {
    let seed = free_address(&runtime).await;
    let error = ledger(&runtime, seed).must_join().timeout(Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(&error, JoinError::NobodyAnswered { seeds, .. } if seeds[0] == seed.to_string()));
    assert!(error.is_timeout() && error.is_retryable());
}

async fn a_dropped_join_frees_its_port(runtime: ArcRuntime) {
    let free = free_address(&runtime).await;
    let joining = ledger(&runtime, 1).must_join().bind(free).into_future();
    let early = futures_util::future::select(joining, runtime.sleep(Duration::from_millis(50))).await;
    drop(early);
    until(&runtime, async || runtime.transport().listen(free).await.is_ok()).await;
}

#[derive(Serialize, Deserialize)]
struct Odd;

impl devts::Event for Odd {
    const NAME: &'static str = "Odd Name";
    type Reply = ();
}

#[derive(Default)]
struct Twice;

impl Node for Twice {
    fn kind() -> &'static str {
        "twice"
    }
    fn events(on: &mut Events<Self>) {
        on.event::<crate::common::Note>();
        on.event::<crate::common::Note>();
    }
}

impl devts::handlers::Handler<crate::common::Note> for Twice {
    async fn handle(
        &mut self,
        _: crate::common::Note,
        _: &mut devts::Context<Self>,
    ) -> devts::Result<devts::handlers::Answer<()>> {
        Ok(().into())
    }
}

async fn builder_errors_name_the_invalid_setting(runtime: ArcRuntime) {
    let error = ledger(&runtime, "nowhere").await.unwrap_err();
    assert!(matches!(error, JoinError::Address { what: "seeds", .. }), "{error}");
    let error = ledger(&runtime, ()).bind("no such host:1").await.unwrap_err();
    assert!(matches!(error, JoinError::Address { what: "bind", source: None, .. }), "{error}");
    let soon = || ledger(&runtime, ()).timeout(Duration::from_millis(100));
    let error = soon().bind("no-such-host.invalid:1").await.unwrap_err();
    assert!(matches!(error, JoinError::Address { what: "bind", source: Some(_), .. }), "{error}");
    let error = soon().advertise("x.invalid:1").await.unwrap_err();
    assert!(matches!(error, JoinError::Address { what: "advertise", .. }), "{error}");
    let config = with_history(0);
    let error = ledger(&runtime, ()).config(config).await.unwrap_err();
    assert!(error.to_string().contains("engine.history"), "{error}");
    let error = devts::join((), Twice).runtime(runtime.clone()).await.unwrap_err();
    assert!(matches!(&error, JoinError::Events(_)) && error.to_string().contains("test.note"), "{error}");
    let error = ledger(&runtime, ()).info(&"x".repeat(5000)).await.unwrap_err();
    assert!(matches!(error, JoinError::Info(_)), "{error}");
    let node = ledger(&runtime, ()).await.unwrap();
    let error = node.emit(Odd).await.unwrap_err();
    assert!(error.to_string().contains("Odd Name"), "{error}");
    node.stop().await.unwrap();
}

async fn a_port_in_use_is_reported(runtime: ArcRuntime) {
    let taken = ledger(&runtime, ()).await.unwrap();
    let error = ledger(&runtime, ()).bind(taken.address()).await.unwrap_err();
    assert!(matches!(error, JoinError::Bind { .. }) && error.to_string().contains("in use"), "{error}");
    taken.stop().await.unwrap();
    // This must also fail if the name resolves to a second address on which the port is free.
    let taken = ledger(&runtime, ()).bind("localhost:0").await.unwrap();
    let again = format!("localhost:{}", taken.address().port());
    let error = ledger(&runtime, ()).bind(again).await.unwrap_err();
    assert!(matches!(error, JoinError::Bind { .. }) && error.to_string().contains("in use"), "{error}");
    taken.stop().await.unwrap();
}

async fn plaintext_nodes_bind_only_loopback_unless_the_risk_is_accepted(runtime: ArcRuntime) {
    let error = ledger(&runtime, ()).bind("0.0.0.0:0").await.unwrap_err();
    assert!(matches!(error, JoinError::NotLoopback(_)), "{error}");
    assert!(error.to_string().contains("plaintext_i_accept_the_risk"), "{error}");
    let open = || ledger(&runtime, ()).bind("0.0.0.0:0").security(NoSecurity::plaintext_i_accept_the_risk());
    let error = open().await.unwrap_err();
    assert!(
        matches!(error, JoinError::Address { what: "advertise", .. }),
        "0.0.0.0 must not be advertised: {error}"
    );
    let node = open().advertise("127.0.0.1:9").profile(Profile::Lan).await.unwrap();
    assert_eq!(node.address().to_string(), "127.0.0.1:9");
    node.stop().await.unwrap();
}

struct FailingHook;

impl Node for FailingHook {
    fn kind() -> &'static str {
        "failing-hook"
    }
    fn events(_: &mut Events<Self>) {}
    async fn joined(&mut self, _: &mut devts::Context<Self>) -> devts::Result {
        Err(devts::Error::msg("refused by the hook"))
    }
}

async fn an_error_of_the_joined_hook_fails_the_join(runtime: ArcRuntime) {
    let other = ledger(&runtime, ()).await.unwrap();
    let error = devts::join(other.address(), FailingHook).runtime(runtime.clone()).await.unwrap_err();
    assert!(matches!(&error, JoinError::Hook(error) if error.to_string() == "refused by the hook"));
    until(&runtime, async || other.view().len() == 1).await;
    until_left_is_reported(&runtime, &other).await;
    other.stop().await.unwrap();
}

async fn a_full_cluster_refuses_joiners(runtime: ArcRuntime) {
    let small = || {
        let mut config = Config::local();
        config.engine.max_members = 2;
        config
    };
    let first = ledger(&runtime, ()).config(small()).await.unwrap();
    let second = ledger(&runtime, first.address()).config(small()).must_join().await.unwrap();
    let error = ledger(&runtime, first.address()).config(small()).await.unwrap_err();
    assert!(matches!(error, JoinError::Refused { refusal: Refusal::ClusterFull, .. }), "{error}");
    assert!(error.is_retryable() && first.view().len() == 2);
    second.stop().await.unwrap();
    until(&runtime, async || first.view().len() == 1).await;
    let third = ledger(&runtime, first.address()).config(small()).must_join().await.unwrap();
    stop([third, first]).await;
}

async fn duplicate_node_id_is_refused_while_the_first_process_runs(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).await.unwrap();
    let id = NodeId::new(7).unwrap();
    let running = ledger(&runtime, first.address()).node_id(id).must_join().await.unwrap();
    let second = || ledger(&runtime, first.address()).node_id(id).must_join();
    let error = second().timeout(Duration::from_secs(2)).await.unwrap_err();
    assert!(matches!(error, JoinError::IdInUse { address, .. } if address == running.address()), "{error}");
    assert!(error.is_retryable() && error.to_string().contains(&running.address().to_string()));
    first.send(id, crate::common::Note(1)).delivered().await.unwrap();
    assert_eq!(running.with(|ledger: &mut Ledger, _| ledger.total()).await, Ok(1));
    let (second, stopped) = futures_util::future::join(second().into_future(), running.stop()).await;
    stopped.unwrap();
    stop([second.unwrap(), first]).await;
}

/// There is no third node to sponsor the second process, so it founds a new cluster.
async fn a_second_process_with_the_same_id_starts_once_the_first_has_stopped(runtime: ArcRuntime) {
    let id = NodeId::new(7).unwrap();
    let running = ledger(&runtime, ()).node_id(id).await.unwrap();
    let second = ledger(&runtime, running.address()).node_id(id).into_future();
    let stopped = async {
        runtime.sleep(Duration::from_millis(500)).await;
        running.stop().await
    };
    let (second, stopped) = futures_util::future::join(second, stopped).await;
    stopped.unwrap();
    stop([second.unwrap()]).await;
}

/// A new process waits for the running process with its id to stop. It then finds no majority, and must
/// report that instead of the duplicate id.
#[test]
fn join_reports_no_majority_after_a_duplicate_id_is_released() {
    let world = World::new(1);
    let machines = ["n1", "n2", "n3"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
    let error = world.block_on(async {
        let start = |index: usize, id| {
            let node = ledger(&machines[index], ["127.0.0.1:7000", "127.0.0.2:7000"]).expect(3);
            node.bind(format!("127.0.0.{}:7000", index + 1)).node_id(NodeId::new(id).unwrap())
        };
        let first = join(start(0, 1).into_future(), start(1, 2).into_future()).await;
        let other = first.0.unwrap();
        let running = first.1.unwrap();
        other.stop().await.unwrap();
        let stopped = async {
            machines[1].sleep(Duration::from_secs(5)).await;
            running.stop().await.unwrap();
        };
        join(start(2, 2).timeout(Duration::from_secs(20)).into_future(), stopped).await.0.unwrap_err()
    });
    assert!(matches!(error, Ok(JoinError::NoMajority { expected: 3, .. })), "{error:?}");
}

/// A node that starts in isolation cannot detect that its id is already in use.
#[test]
fn older_of_two_members_with_the_same_id_stops() {
    let peer_events = with_world(1, async |world| {
        let machines = ["n1", "n2", "n3"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
        let id = NodeId::new(7).unwrap();
        let first = ledger(&machines[0], ()).bind("127.0.0.1:7000").await.unwrap();
        let older = ledger(&machines[1], first.address()).node_id(id).bind("127.0.0.2:7000").await.unwrap();
        world.apply(&Fault::partition(vec![MachineId(0), MachineId(1)], MachineId(2))).unwrap();
        let younger = ledger(&machines[2], first.address()).node_id(id).bind("127.0.0.3:7000").await.unwrap();
        world.apply(&Fault::Heal).unwrap();
        assert_eq!(older.stopped().await, Err(StopError::DuplicateId { address: younger.address() }));
        let peers = younger.with(|ledger: &mut Ledger, _| ledger.peers.clone()).await.unwrap();
        stop([younger, first]).await;
        peers
    });
    assert!(peer_events.iter().any(|peer| peer.starts_with("DuplicateId")));
}

/// The previous incarnation had a higher boot number. The error must blame the clock, not a duplicate id.
#[test]
fn a_node_restarted_alone_with_its_clock_set_back_stops_with_an_error() {
    let outcome = with_world(1, async |world| {
        let [runtime, _] = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
        let node = MachineId(1);
        let first = ledger(&runtime, ()).await.unwrap();
        let second = async || {
            let runtime: ArcRuntime = Arc::new(world.at(1).unwrap());
            let second = ledger(&runtime, first.address()).node_id(NodeId::new(7).unwrap());
            second.bind("127.0.0.2:7000").await.unwrap()
        };
        let killed = second().await;
        let faults = [
            Fault::kill(node),
            Fault::partition(MachineId(0), node),
            Fault::WallJump { node, by_ms: -3_600_000 },
            Fault::start(node),
        ];
        faults.iter().for_each(|fault| world.apply(fault).unwrap());
        drop(killed);
        let again = second().await;
        world.apply(&Fault::Heal).unwrap();
        let outcome = again.stopped().await;
        stop([first]).await;
        outcome
    });
    assert_eq!(outcome, Err(StopError::ClockSetBack));
}

/// A name can resolve to many stale addresses before the live one.
#[test]
fn stale_addresses_of_a_seed_name_do_not_prevent_a_join() {
    let joined = with_world(1, async |world| {
        let machines = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
        world.set_name("all", (11..31).chain([2]).map(|last| IpAddr::from([127, 0, 0, last])).collect());
        let first = ledger(&machines[1], ()).bind("127.0.0.2:7000").await.unwrap();
        let joiner = ledger(&machines[0], "all:7000").bind("127.0.0.1:7000").must_join();
        let second = joiner.timeout(Duration::from_secs(60)).await.unwrap();
        let seen = second.view().len();
        stop([second, first]).await;
        seen
    });
    assert_eq!(joined, 2);
}

/// A service name resolves to all running nodes, and most resolvers list the joiner's own address first.
#[test]
fn joiner_skips_its_own_address_behind_a_seed_name() {
    let joined = with_world(1, async |world| {
        let machines = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
        let [one, other] = [1, 2].map(|last| IpAddr::from([127, 0, 0, last]));
        world.set_name("all", vec![one, other]);
        let first = ledger(&machines[1], "all:7000").bind("127.0.0.2:7000").await.unwrap();
        let second = ledger(&machines[0], "all:7000").bind("127.0.0.1:7000").must_join().await.unwrap();
        let seen = second.view().len();
        stop([second, first]).await;
        seen
    });
    assert_eq!(joined, 2);
}
