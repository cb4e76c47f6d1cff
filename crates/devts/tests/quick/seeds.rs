//! Tests joining with seed addresses in all common formats, slow DNS, and wrong advertised addresses. Runs in
//! virtual time.

use crate::common::{ArcRuntime, ledger, stop, until};
use devts::errors::JoinError;
use devts::rt::{BoxFuture, Listener, Stream, Transport};
use devts_fixtures::{SECOND, forward};
use devts_sim::{Mode, Settings, World};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Creates a world with two machines, in which a DNS lookup takes `lookup`.
fn world(lookup: Duration) -> (World, [ArcRuntime; 2]) {
    let mut settings = Settings::default();
    settings.lookup = lookup;
    let world = World::with(1, settings, Mode::Hash);
    let machines = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
    (world, machines)
}

/// Runs a test in such a [`world`].
fn with_dns(lookup: Duration, test: impl AsyncFnOnce(&World, [ArcRuntime; 2])) {
    let (world, machines) = world(lookup);
    world.block_on(test(&world, machines)).unwrap();
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, last])
}

#[test]
fn seed_addresses_are_accepted_in_all_common_forms() {
    with_dns(Duration::ZERO, async |_, [one, other]| {
        let table = [
            "nobody:7000,n1:7000",
            " n1:7000\r\n",
            "nobody:7000; n1:7000",
            "nobody:7000 n1:7000",
            "\"n1:7000\"",
            "tcp://n1:7000",
            "N1:7000",
            "[::ffff:127.0.0.1]:7000,n1:7000",
        ];
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        for text in table {
            let joined = ledger(&other, text).bind("127.0.0.2:7000").must_join().timeout(5 * SECOND).await;
            let second = joined.unwrap_or_else(|error| panic!("{text:?}: {error}"));
            assert_eq!(second.view().len(), 2, "{text:?}");
            second.stop().await.unwrap();
        }
        for text in ["n1", "n1:", "n1:0", "${SEED}:7000", "http://n1:7000", "n1:7000,n2"] {
            let error = ledger(&other, text).await.unwrap_err();
            let quoted = text.rsplit(',').next().unwrap();
            let message = error.to_string();
            assert!(
                matches!(error, JoinError::Address { what: "seeds", source: None, .. }),
                "{text:?}: {message}"
            );
            assert!(message.contains(&format!("{quoted:?}")), "{text:?}: {message}");
        }
        for none in ["", " "] {
            let founder = ledger(&other, none).await.unwrap();
            assert_eq!(founder.view().len(), 1, "{none:?} means no seeds, like `()`");
            founder.stop().await.unwrap();
            let error = ledger(&other, none).must_join().await.unwrap_err();
            assert!(
                matches!(error, JoinError::Address { what: "seeds", .. }),
                "`must_join` needs a seed: {error}"
            );
        }
        stop([first]).await;
    });
}

/// Models a resolver whose first name server is down, so that it falls back to the second after 5 s.
#[test]
fn slow_dns_does_not_prevent_a_join() {
    with_dns(5 * SECOND, async |world, [one, other]| {
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        let second = ledger(&other, "n1:7000").bind("127.0.0.2:7000").await.unwrap();
        assert_eq!(second.view().len(), 2, "the node must join instead of founding a cluster");
        assert!(world.now() < 6 * SECOND);
        stop([second, first]).await;
    });
}

#[test]
fn two_founders_with_slow_dns_merge_within_ten_seconds() {
    with_dns(5 * SECOND, async |world, [one, other]| {
        let first = ledger(&one, "n2:7000").bind("127.0.0.1:7000").into_future();
        let second = ledger(&other, "n1:7000").bind("127.0.0.2:7000").into_future();
        let (first, second) = futures_util::future::join(first, second).await;
        let nodes = [first.unwrap(), second.unwrap()];
        for node in &nodes {
            until(&one, async || node.view().len() == 2).await;
        }
        assert!(world.now() < 10 * SECOND, "{:?}", world.now());
        stop(nodes).await;
    });
}

/// While pods are starting, the resolver immediately responds that their names do not exist.
#[test]
fn joiner_retries_seed_names_that_do_not_resolve_yet() {
    let (world, [one, other]) = world(Duration::ZERO);
    let publisher = world.clone();
    world.spawn(async move {
        publisher.sleep(3 * SECOND).await;
        publisher.set_name("late", vec![ip(1)]);
    });
    let outcome = world.block_on(async {
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        let seeds = (0..20).map(|number| format!("unknown-{number}:7000")).chain(["late:7000".into()]);
        let second = ledger(&other, seeds.collect::<Vec<_>>()).bind("127.0.0.2:7000").await.unwrap();
        assert_eq!(second.view().len(), 2, "the node must join instead of founding a cluster");
        assert!(world.now() < 6 * SECOND, "{:?}", world.now());
        let alone = ledger(&other, "unknown:7000").bind("127.0.0.2:7001").await.unwrap();
        assert!((9 * SECOND..20 * SECOND).contains(&world.now()), "the node eventually founds a cluster");
        stop([alone, second, first]).await;
    });
    outcome.unwrap();
}

#[test]
fn must_join_fails_with_the_reason_for_each_unresolved_seed() {
    let reason = |lookup| {
        let (world, [one, _]) = world(lookup);
        let joining = ledger(&one, "nobody:7000,127.0.0.9:7000").bind("127.0.0.1:7000").must_join();
        let error = world.block_on(joining.timeout(20 * SECOND).into_future()).unwrap().unwrap_err();
        assert!(world.now() < 21 * SECOND, "the join exceeds its timeout: {:?}", world.now());
        let JoinError::NobodyAnswered { seeds, .. } = &error else { panic!("{error}") };
        assert_eq!(seeds[1], "127.0.0.9:7000");
        assert!(error.to_string().contains(&seeds[0]));
        seeds[0].clone()
    };
    let unknown = reason(Duration::ZERO);
    assert!(
        unknown.starts_with("nobody:7000 (")
            && unknown.contains("no machine of this simulation has this name"),
        "{unknown}"
    );
    let silent = reason(3600 * SECOND);
    assert!(silent.starts_with("nobody:7000 (") && silent.contains("does not answer"), "{silent}");
}

#[test]
fn must_join_error_reports_seeds_that_are_still_joining() {
    let (world, [one, other]) = world(Duration::ZERO);
    let join = |at, seed, bind_address| {
        ledger(at, seed).bind(bind_address).must_join().timeout(10 * SECOND).into_future()
    };
    let outcome = world.block_on(async {
        let first = join(&one, "n2:7000", "127.0.0.1:7000");
        let second = join(&other, "n1:7000", "127.0.0.2:7000");
        let (first, second) = futures_util::future::join(first, second).await;
        for error in [first.unwrap_err(), second.unwrap_err()] {
            assert!(error.to_string().contains(":7000 (a node that is joining or leaving)"), "{error}");
        }
    });
    outcome.unwrap();
}

#[test]
fn last_known_seed_addresses_are_dialled_while_dns_fails() {
    with_dns(Duration::ZERO, async |world, [one, other]| {
        world.set_name("seed", vec![ip(1)]);
        let second = ledger(&other, "seed:7000").bind("127.0.0.2:7000").await.unwrap();
        world.set_name("seed", Vec::new());
        world.sleep(30 * SECOND).await;
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        until(&one, async || first.view().len() == 2).await;
        stop([second, first]).await;
    });
}

/// Without `must_join`, the node founds its own cluster after 10 s. The clusters merge once the name
/// resolves.
#[test]
fn clusters_merge_once_a_slow_seed_name_resolves() {
    with_dns(25 * SECOND, async |world, [one, other]| {
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        let second = ledger(&other, "n1:7000").bind("127.0.0.2:7000").await.unwrap();
        assert!((second.view().len(), world.now() < 11 * SECOND) == (1, true), "{:?}", world.now());
        until(&one, async || first.view().len() == 2).await;
        assert!(world.now() < 31 * SECOND, "{:?}", world.now());
        stop([second, first]).await;
    });
}

/// Accepts connections and closes them immediately, like a proxy without a backend.
fn closing(runtime: &ArcRuntime, port: u16) {
    let at = runtime.clone();
    runtime.spawn(Box::pin(async move {
        let listener = at.transport().listen(([127, 0, 0, 1], port).into()).await.unwrap();
        while listener.accept().await.is_ok() {}
    }));
}

/// Starts listening after `delay`, and then accepts connections but never sends anything, like an unrelated
/// service.
fn silent(runtime: &ArcRuntime, port: u16, delay: Duration) {
    let at = runtime.clone();
    runtime.spawn(Box::pin(async move {
        at.sleep(delay).await;
        let listener = at.transport().listen(([127, 0, 0, 1], port).into()).await.unwrap();
        let mut open = Vec::new();
        loop {
            open.push(listener.accept().await);
        }
    }));
}

#[test]
fn silent_services_at_seed_addresses_do_not_prevent_a_start() {
    with_dns(Duration::ZERO, async |world, [one, other]| {
        silent(&one, 9, Duration::ZERO);
        silent(&one, 10, 2 * SECOND);
        let node = ledger(&other, "n1:9,n1:10").bind("127.0.0.2:7000").await.unwrap();
        assert!(world.now() < 6 * SECOND, "{:?}", world.now());
        node.stop().await.unwrap();
    });
}

#[test]
fn an_advertised_name_may_be_published_later() {
    let (world, [one, _]) = world(Duration::ZERO);
    let publisher = world.clone();
    world.spawn(async move {
        publisher.sleep(5 * SECOND).await;
        publisher.set_name("late", vec!["::1".parse().unwrap(), ip(9), ip(1)]);
    });
    let outcome = world.block_on(async {
        let node = ledger(&one, ()).bind("127.0.0.1:7000").advertise("late:7000").await.unwrap();
        assert_eq!(node.address(), (ip(1), 7000).into(), "the node picks the address that it listens on");
        node.stop().await.unwrap();
    });
    outcome.unwrap();
}

#[test]
fn advertised_name_that_never_resolves_fails_at_the_join_timeout() {
    for lookup in [Duration::ZERO, 3600 * SECOND] {
        let (world, [one, _]) = world(lookup);
        let joining = ledger(&one, ()).bind("127.0.0.1:7000").advertise("never:7000").timeout(20 * SECOND);
        let error = world.block_on(joining.into_future()).unwrap().unwrap_err();
        assert!(matches!(error, JoinError::Address { what: "advertise", source: Some(_), .. }), "{error}");
        assert!(error.is_retryable());
        assert!((19 * SECOND..21 * SECOND).contains(&world.now()), "{:?}", world.now());
    }
}

/// The seed name resolves to both a node of another cluster and a member.
#[test]
fn foreign_node_behind_a_seed_name_does_not_prevent_a_join() {
    for must_join in [false, true] {
        with_dns(Duration::ZERO, async |world, [one, other]| {
            let stranger = ledger(&one, ()).bind("127.0.0.1:7000").cluster("other").await.unwrap();
            let member = ledger(&other, ()).bind("127.0.0.2:7000").await.unwrap();
            world.set_name("all", vec![ip(1), ip(2)]);
            let joining = ledger(&other, "all:7000").bind("127.0.0.2:7001");
            let joined = if must_join { joining.must_join().await } else { joining.await }.unwrap();
            assert_eq!(joined.view().len(), 2);
            stop([joined, member, stranger]).await;
        });
    }
}

/// The seed name resolves to a member, and also to a frozen node or a service that closes all connections.
#[test]
fn a_broken_service_behind_a_seed_name_does_not_prevent_a_join() {
    for is_silent in [false, true] {
        with_dns(Duration::ZERO, async |world, [one, other]| {
            match is_silent {
                true => silent(&one, 7000, Duration::ZERO),
                false => closing(&one, 7000),
            }
            let member = ledger(&other, ()).bind("127.0.0.2:7000").await.unwrap();
            world.set_name("all", vec![ip(1), ip(2)]);
            let joined = ledger(&other, "all:7000").bind("127.0.0.2:7001").await.unwrap();
            assert_eq!(joined.view().len(), 2, "the node must not found a cluster, silent: {is_silent}");
            stop([joined, member]).await;
        });
    }
}

/// The seed name resolves to a node that is down, a node that is still joining, and a member.
#[test]
fn another_joiner_behind_a_seed_name_does_not_prevent_a_join() {
    with_dns(Duration::ZERO, async |world, [one, other]| {
        let member = ledger(&other, ()).bind("127.0.0.2:7000").await.unwrap();
        world.set_name("all", [9, 1, 2].map(ip).into());
        let waiting = ledger(&one, "127.0.0.9:7000").bind("127.0.0.1:7000").must_join();
        let joining = async {
            world.sleep(SECOND).await;
            let joined = ledger(&other, "all:7000").bind("127.0.0.2:7001").await.unwrap();
            assert_eq!(joined.view().len(), 2, "the node must not found a cluster");
            joined
        };
        let (waited, joined) =
            futures_util::future::join(waiting.timeout(10 * SECOND).into_future(), joining).await;
        stop([joined, member, waited.unwrap()]).await;
    });
}

/// A transport with a round-robin load balancer at `address`.
#[derive(Debug)]
struct Balanced {
    transport: Arc<dyn Transport>,
    address: SocketAddr,
    to: Vec<SocketAddr>,
    dials: AtomicUsize,
}

impl Transport for Balanced {
    forward!(transport: listen, resolve);

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        if address != self.address {
            return self.transport.connect(address);
        }
        let dial = self.dials.fetch_add(1, Ordering::Relaxed);
        self.transport.connect(self.to[dial % self.to.len()])
    }
}

/// The load balancer routes the first connection to a node that is still joining, and the second to a member.
#[test]
fn another_joiner_behind_a_load_balancer_does_not_prevent_a_join() {
    with_dns(Duration::ZERO, async |world, [one, other]| {
        let member = ledger(&other, ()).bind("127.0.0.2:7000").await.unwrap();
        let waiting = ledger(&one, "127.0.0.9:7000").bind("127.0.0.1:7000").must_join();
        let joining = async {
            world.sleep(SECOND).await;
            let transport = Balanced {
                transport: other.transport(),
                address: (ip(8), 7000).into(),
                to: [1, 2].map(|node| (ip(node), 7000).into()).into(),
                dials: AtomicUsize::new(0),
            };
            let joining = ledger(&other, "127.0.0.8:7000").bind("127.0.0.2:7001").transport(transport);
            let joined = joining.await.unwrap();
            assert_eq!(joined.view().len(), 2, "the node must not found a cluster");
            joined
        };
        let (waited, joined) =
            futures_util::future::join(waiting.timeout(10 * SECOND).into_future(), joining).await;
        stop([joined, member, waited.unwrap()]).await;
    });
}

#[test]
fn an_undialable_address_is_not_advertised() {
    let (world, [one, _]) = world(Duration::ZERO);
    for address in ["0.0.0.0:7000", "n1:0", "[::]:7000"] {
        let joining = ledger(&one, ()).bind("127.0.0.1:7000").advertise(address).into_future();
        let error = world.block_on(joining).unwrap().unwrap_err();
        assert!(matches!(error, JoinError::Address { what: "advertise", source: None, .. }), "{error}");
        assert!(error.to_string().contains(address), "{error}");
    }
}

/// Packets to the first three addresses of the name are dropped.
#[test]
fn blackholed_seed_addresses_do_not_prevent_a_join() {
    with_dns(Duration::ZERO, async |world, [one, other]| {
        world.set_name("all", [11, 12, 13, 1].map(ip).into());
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        let begun = world.now();
        let second = ledger(&other, "all:7000").bind("127.0.0.2:7000").must_join().await.unwrap();
        assert!(world.now() - begun < SECOND, "{:?}", world.now() - begun);
        stop([second, first]).await;
    });
}

#[test]
fn an_unreachable_advertised_address_is_reported() {
    let table = [
        ("n2:9", "127.0.0.2:9", "nothing is listening there"),
        ("127.0.0.9:7000", "127.0.0.9:7000", "nothing answers there"),
        ("n1:7000", "127.0.0.1:7000", "another node is there"),
    ];
    for (advertise, address, why) in table {
        with_dns(Duration::ZERO, async |_, [one, other]| {
            let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
            let joining = || ledger(&other, "n1:7000").bind("127.0.0.2:7000").advertise(advertise);
            let error = joining().must_join().await.unwrap_err();
            assert!(matches!(error, JoinError::Unreachable { .. }) && error.is_retryable(), "{error}");
            let text = error.to_string();
            assert!([address, why, "`advertise`"].iter().all(|part| text.contains(part)), "{text}");
            until(&one, async || first.view().len() == 1).await;
            let second = joining().await.unwrap();
            assert_eq!(second.view().len(), 2, "without `must_join` the node joins");
            stop([second, first]).await;
        });
    }
}

/// A transport on which all outgoing connections fail.
#[derive(Debug)]
struct NoDials(Arc<dyn Transport>);

impl Transport for NoDials {
    forward!(0: listen, resolve);

    fn connect(&self, _: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

/// A node behind NAT can dial the members, but they cannot dial it.
#[test]
fn reachability_is_only_required_for_an_explicitly_advertised_address() {
    with_dns(Duration::ZERO, async |_, [one, other]| {
        let transport = NoDials(one.transport());
        let first = ledger(&one, ()).bind("127.0.0.1:7000").transport(transport).await.unwrap();
        let joining = || ledger(&other, "n1:7000").bind("127.0.0.2:7000").must_join();
        let error = joining().advertise("n2:7000").await.unwrap_err();
        assert!(matches!(error, JoinError::Unreachable { .. }), "{error}");
        until(&one, async || first.view().len() == 1).await;
        let second = joining().await.unwrap();
        assert_eq!(second.view().len(), 2);
        stop([second, first]).await;
    });
}

/// Three hosts were replaced one by one, and the DNS names of the last two still point to the old addresses.
#[test]
fn members_with_stale_dns_names_stay_connected_when_the_third_leaves() {
    with_dns(Duration::ZERO, async |world, [one, two]| {
        let three = Arc::new(world.machine("n3")) as ArcRuntime;
        ["two", "three"].into_iter().for_each(|name| world.set_name(name, vec![ip(9)]));
        let first = ledger(&one, ()).bind("127.0.0.1:7000").await.unwrap();
        let second = ledger(&two, "n1:7000").bind("127.0.0.2:7000").advertise("two:7000").await.unwrap();
        let third = ledger(&three, "n1:7000").bind("127.0.0.3:7000").advertise("three:7000").await.unwrap();
        until(&one, async || second.view().len() == 3 && third.view().len() == 3).await;
        two.sleep(5 * SECOND).await;
        first.stop().await.unwrap();
        two.sleep(10 * SECOND).await;
        for node in [&second, &third] {
            assert_eq!(node.view().len(), 2);
            let peers = node.with(|ledger, _| ledger.peers.clone()).await.unwrap();
            assert!(!peers.contains(&"Failed".to_string()), "{peers:?}");
        }
        world.set_name("two", vec![ip(2)]);
        world.set_name("three", vec![ip(3)]);
        for node in [&second, &third] {
            let is_known = |at| node.view().iter().any(|member| member.address.ip() == at);
            until(&two, async || is_known(ip(2)) && is_known(ip(3))).await;
        }
        stop([second, third]).await;
    });
}
