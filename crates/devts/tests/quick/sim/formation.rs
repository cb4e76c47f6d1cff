//! Tests bootstrapping with `expect`: the nodes form exactly one cluster in any start order, and only one
//! side keeps running after a partition.

use crate::common::pki;
use devts::errors::JoinError;
use devts::security::Keyring;
use devts::settings::OnMinority;
use devts::sim::{Fault, MachineId, Place, Shared, SimCluster, World};
use devts::{Builder, Config, Node};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::{Operate, SECOND, with_world};
use std::future::IntoFuture;
use std::time::Duration;

const SEEDS: [&str; 5] = ["n1:4000", "n2:4000", "n3:4000", "n4:4000", "n5:4000"];

/// Creates `nodes` nodes that share the same seed addresses and expect each other.
fn expecting(
    nodes: usize,
    set: impl Fn(Builder<Quiet>) -> Builder<Quiet> + Send + 'static,
) -> (World, SimCluster<Quiet>) {
    let world = World::new(nodes as u64);
    let make = move |_: &_| set(devts::join(&SEEDS[..nodes], Quiet).must_join().expect(nodes));
    let cluster = SimCluster::new(&world, nodes, make);
    (world, cluster)
}

fn apply(cluster: &SimCluster<Quiet>, faults: impl IntoIterator<Item = Fault>) {
    faults.into_iter().for_each(|fault| cluster.apply(&fault).expect("the machines exist"));
}

/// Returns the view size of each node, or `None` for a node that is not running.
fn views(cluster: &SimCluster<Quiet>) -> Vec<Option<usize>> {
    (0..cluster.len()).map(|node| cluster.node(node).map(|node| node.view().len())).collect()
}

#[test]
fn nodes_that_start_at_once_form_one_cluster_each_time() {
    let (world, cluster) = expecting(3, |builder| builder);
    let outcome = world.block_on(async {
        for _ in 0..2 {
            apply(&cluster, (0..3).map(|node| Fault::start(MachineId(node))));
            world.sleep(8 * SECOND).await;
            assert_eq!(views(&cluster), [Some(3); 3]);
            apply(&cluster, (0..3).map(|node| Fault::kill(MachineId(node))));
            world.sleep(SECOND).await;
        }
    });
    outcome.expect("the simulation finishes");
}

/// A node whose state is a number. A node that wrongly founds a new cluster starts from 0.
#[derive(Default)]
struct Numbered(u64);

#[devts::node("numbered")]
impl Node for Numbered {
    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.0
    }
    #[restore]
    fn restore(&mut self, number: u64) {
        self.0 = number;
    }
}

/// One name resolves to all nodes, like a headless service, and each dial reaches one of them.
#[test]
#[ignore = "slow"]
fn restarted_majority_finds_the_surviving_members_through_one_dns_name() {
    for (seed, nodes) in (0..30).zip([3, 5, 7].into_iter().cycle()) {
        with_world(seed, async |world| {
            let make = move |_: &_| devts::join("store:4000", Numbered::default()).expect(nodes);
            let cluster = SimCluster::new(world, nodes, make);
            let machines = (0..nodes).filter_map(|node| cluster.machine(node));
            world.set_name("store", machines.map(|machine| machine.ip()).collect());
            let start = |nodes: std::ops::Range<usize>| {
                nodes.for_each(|node| cluster.start(node).expect("the machine exists"));
            };
            start(0..nodes);
            world.sleep(20 * SECOND).await;
            for node in cluster.running() {
                assert_eq!(node.view().len(), nodes, "seed {seed}");
                node.with(|numbered, _| numbered.0 = 7).await.expect("the node is running");
            }
            let most = nodes / 2 + 1;
            (0..most)
                .for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).expect("the node is running"));
            start(0..most);
            world.sleep(20 * SECOND).await;
            assert_eq!(cluster.running().len(), nodes, "seed {seed}");
            for node in cluster.running() {
                assert_eq!(node.with(|numbered, _| numbered.0).await, Ok(7), "seed {seed}");
            }
        });
    }
}

/// Three of five nodes are the seeds. They restart together and see a majority, but must get the state from
/// the other two.
#[test]
fn restarted_seeds_join_the_surviving_members() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let make = |_: &_| devts::join(&SEEDS[..3], Numbered::default()).expect(5);
            let cluster = SimCluster::new(world, 5, make);
            cluster.start_together(0..5, 10 * SECOND).await;
            for node in cluster.running() {
                assert_eq!(node.view().len(), 5, "seed {seed}");
                node.with(|numbered, _| numbered.0 = 7).await.expect("the node is running");
            }
            (0..3)
                .for_each(|node| cluster.apply(&Fault::kill(MachineId(node))).expect("the node is running"));
            cluster.start_together(0..3, 20 * SECOND).await;
            for node in cluster.running() {
                assert_eq!(node.with(|numbered, _| numbered.0).await, Ok(7), "seed {seed}");
            }
        });
    }
}

/// The sponsor loses power at various points during the join, and the seed name then resolves to the other
/// member.
#[test]
fn a_joiner_does_not_wait_for_a_sponsor_that_is_gone() {
    for after in (0..12).map(|step| Duration::from_millis(40 * step)) {
        with_world(1, async |world| {
            let make = |place: &Place| match place.node() {
                2 => devts::join("store:4000", Quiet).must_join(),
                _ => devts::join("n1:4000", Quiet),
            };
            let cluster = SimCluster::new(world, 3, make);
            let lead_to = |node: usize| {
                world.set_name("store", vec![cluster.machine(node).expect("the machine exists").ip()])
            };
            lead_to(0);
            let all = || (0..3).map(MachineId);
            cluster.start_together(0..2, 5 * SECOND).await;
            apply(
                &cluster,
                all()
                    .flat_map(|a| all().filter(move |b| a < *b).map(move |b| Fault::slow(a, b, SECOND / 20))),
            );
            cluster.start_and_wait(2, after).await;
            apply(&cluster, [Fault::power_off(MachineId(0))]);
            lead_to(1);
            world.sleep(14 * SECOND).await;
            assert!(cluster.node(2).is_some(), "the node has not joined; power loss after {after:?}");
        });
    }
}

#[test]
fn out_of_range_option_is_refused_and_named_in_the_error() {
    with_world(1, async |world| {
        let machine = world.machine("n1");
        let join = || devts::join((), Quiet).runtime(machine.clone());
        let refused = [
            ("remove_after", join().remove_after(SECOND / 2)),
            ("expect", join().expect(2001)),
            ("cluster", join().cluster("x".repeat(256))),
            ("timeout", join().timeout(Duration::ZERO)),
        ];
        for (name, builder) in refused {
            let error = builder.await.expect_err(name).to_string();
            assert!(error.starts_with(&format!("`{name}` must be ")), "{error}");
        }
    });
}

#[test]
fn nodes_with_the_shortest_minority_timeout_form_a_cluster() {
    let mut config = Config::lan();
    config.minority_timeout = Duration::ZERO; // treated as one second
    let (world, cluster) =
        expecting(5, move |builder| builder.on_minority(OnMinority::Stop).config(config.clone()));
    let outcome = world.block_on(async {
        apply(&cluster, (0..5).map(|node| Fault::start(MachineId(node))));
        world.sleep(20 * SECOND).await;
        assert_eq!(views(&cluster), [Some(5); 5]);
        assert_eq!(cluster.counts().starts, 5);
    });
    outcome.expect("the simulation finishes");
}

#[test]
fn minority_stops_during_a_partition_and_rejoins_afterwards() {
    let (world, cluster) = expecting(5, |builder| builder.on_minority(OnMinority::Stop));
    let outcome = world.block_on(async {
        apply(&cluster, (0..5).map(|node| Fault::start(MachineId(node))));
        world.sleep(8 * SECOND).await;
        assert_eq!(views(&cluster), [Some(5); 5]);
        let cut = || Fault::partition([MachineId(0), MachineId(1)], [2, 3, 4].map(MachineId));
        apply(&cluster, [cut()]);
        world.sleep(8 * SECOND).await;
        apply(&cluster, [Fault::Heal]);
        world.sleep(80 * SECOND).await;
        assert_eq!(views(&cluster), [Some(5); 5]);
        assert_eq!(cluster.counts().starts, 5, "a short partition stops no node");
        apply(&cluster, [cut()]);
        world.sleep(60 * SECOND).await;
        assert_eq!(views(&cluster), [None, None, Some(3), Some(3), Some(3)]);
        apply(&cluster, [Fault::Heal]);
        world.sleep(10 * SECOND).await;
        assert_eq!(views(&cluster), [Some(5); 5]);
    });
    outcome.expect("the simulation finishes");
}

#[test]
fn a_join_without_a_majority_names_the_missing_nodes() {
    let world = World::new(1);
    let machines = ["n1", "n2"].map(|name| world.machine(name));
    let join = |node: usize| {
        let builder = devts::join(&SEEDS[..5], Quiet).runtime(machines[node].clone()).bind(SEEDS[node]);
        builder.expect(5).timeout(20 * SECOND).into_future()
    };
    let outcome = world.block_on(async { futures_util::future::join(join(0), join(1)).await.0 });
    let error = outcome.expect("the simulation finishes").expect_err("two of five are too few");
    let JoinError::NoMajority { expected: 5, met, seeds, .. } = &error else { panic!("{error}") };
    assert_eq!(met.len(), 1);
    assert!(seeds[0].contains("this node itself") && seeds[1].contains("joining"), "{error}");
    assert!(seeds[2].starts_with("n3:4000 (does not resolve: "), "{error}");
    assert!(error.is_retryable() && error.to_string().contains("3 of 5 nodes are needed"), "{error}");
    for remedy in ["If DNS lists only ready instances", "`start_alone`"] {
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

#[test]
fn node_does_not_start_alone_next_to_another_cluster_or_if_it_would_stop_in_a_minority() {
    with_world(1, async |world| {
        let start = |name: &str| {
            let builder = devts::join("n1:4000", Quiet).runtime(world.machine(name));
            builder.bind(format!("{name}:4000")).expect(3).start_alone(true)
        };
        let alone = start("n1").cluster("store").await.expect("the node starts alone");
        assert_eq!(alone.view().len(), 1);
        let misnamed = start("n2").cluster("stroe").await;
        assert!(matches!(misnamed, Err(JoinError::NoMajority { .. })), "{misnamed:?}");
        let contradictory = start("n3").on_minority(OnMinority::Stop).await;
        assert!(matches!(contradictory, Err(JoinError::Config(_))), "{contradictory:?}");
    });
}

#[test]
fn no_majority_error_explains_the_problem_with_each_seed() {
    let outcome = with_world(1, async |world| {
        let start = |node: usize, seeds: &[&str]| {
            let name = format!("n{}", node + 1);
            devts::join(seeds, Quiet).runtime(world.machine(&name)).bind(format!("{name}:4000"))
        };
        let keys: Keyring = Keyring::generate().expect("random").parse().expect("the key is valid");
        let certificates = pki::Authority::new("test").certificates(&pki::node(&[]));
        let others = [
            start(0, &[]).security(keys.clone()).await,
            start(1, &[]).security(certificates).await,
            start(2, &[]).cluster("store").await,
        ];
        assert!(others.iter().all(Result::is_ok));
        let join = |node: usize| start(node, &SEEDS[..3]).cluster("stroe").expect(5).timeout(5 * SECOND);
        let restrictive = start(5, &SEEDS[..1]).security(keys.clone()).admit(|_| Err("not this one".into()));
        let restrictive = restrictive.expect(5).timeout(5 * SECOND);
        let joined = [join(3).await, join(4).security(keys).await, restrictive.await];
        joined.map(|joined| joined.expect_err("the node finds no majority"))
    });
    let expected: [&[&str]; 3] = [
        &[
            "n1:4000 (it belongs to a cluster that needs a key (`.security(Keyring::from_file(..)?)`))",
            "n2:4000 (it belongs to a cluster that needs certificates (`.security(Certificates::from_files(..)?)`))",
            "n3:4000 (it belongs to cluster \"store\", and this node to cluster \"stroe\")",
        ],
        &[
            "n1:4000 (it belongs to a cluster without a name, and this node to cluster \"stroe\")",
            "n2:4000 (it needs certificates, and this node has a cluster key)",
            "n3:4000 (it runs without a cluster key, and this node has one)",
        ],
        &["n1:4000 (the node is not admitted: not this one)"],
    ];
    for (error, expected) in outcome.into_iter().zip(expected) {
        let JoinError::NoMajority { seeds, .. } = &error else { panic!("{error}") };
        assert_eq!(*seeds, expected);
    }
}

/// Pauses a node for 4 s. Returns the number of reported failures, and whether the node was suspected after 3
/// s.
fn pause(set: impl Fn(Builder<Quiet>) -> Builder<Quiet> + Send + 'static) -> (u64, bool) {
    let (world, cluster) = expecting(3, set);
    let outcome = world.block_on(async {
        apply(&cluster, (0..3).map(|node| Fault::start(MachineId(node))));
        world.sleep(10 * SECOND).await;
        let [first, paused] = [0, 2].map(|node| cluster.handle(node));
        apply(&cluster, [Fault::pause(MachineId(2), 4 * SECOND)]);
        world.sleep(3 * SECOND).await;
        let stats = first.stats().await.expect("the node is running");
        let suspected = stats.peer(paused.id()).is_some_and(|peer| peer.is_suspected);
        world.sleep(20 * SECOND).await;
        assert_eq!(views(&cluster), [Some(3); 3]);
        let failed = (0..3).map(|node| cluster.handle(node).counted().engine.failed);
        (failed.sum(), suspected)
    });
    outcome.expect("the simulation finishes")
}

#[test]
fn with_remove_after_a_short_pause_removes_no_member() {
    assert!(pause(|builder| builder).0 > 0);
    assert_eq!(pause(|builder| builder.remove_after(6 * SECOND)), (0, true));
}

/// Counts the nodes that have founded a cluster.
struct Founder(Shared<usize>);

#[devts::node("founder")]
impl Node for Founder {
    async fn joined(&mut self, cx: &mut devts::Context<Self>) -> devts::Result {
        self.0.with(|founders| *founders += usize::from(cx.view().len() == 1));
        Ok(())
    }
}

/// With more nodes than expected, there are several disjoint majorities, and each could elect a founder.
#[test]
#[ignore = "slow"]
fn more_nodes_than_expected_form_one_cluster() {
    for seed in 0..8 * crate::common::seeds().end {
        with_world(seed, async |world| {
            let nodes = 4 + (seed % 9) as usize;
            let seeds = match seed % 2 {
                0 => vec!["shop:4000".to_owned()],
                _ => (1..=nodes).map(|node| format!("n{node}:4000")).collect(),
            };
            let founders = Shared::<usize>::default();
            let count = founders.clone();
            let cluster =
                SimCluster::new(world, nodes, move |_| devts::join(&seeds, Founder(count.clone())).expect(3));
            world.set_name("shop", (0..nodes).filter_map(|node| Some(cluster.machine(node)?.ip())).collect());
            let spread_millis = [1, 50, 500][(world.random() % 3) as usize];
            let mut waiting: Vec<usize> = (0..nodes).collect();
            while !waiting.is_empty() {
                let next = waiting.swap_remove(world.random() as usize % waiting.len());
                cluster.start(next).expect("the machine exists");
                world.sleep(Duration::from_millis(world.random() % spread_millis)).await;
            }
            world.sleep(5 * SECOND).await;
            let views: Vec<usize> = cluster.running().iter().map(|node| node.view().len()).collect();
            assert_eq!((views, founders.get()), (vec![nodes; nodes], 1), "seed {seed}");
        });
    }
}
