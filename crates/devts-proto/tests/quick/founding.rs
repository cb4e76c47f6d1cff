//! Tests cluster bootstrap by majority vote: nodes that start together form exactly one cluster, and a
//! minority forms none.

use crate::local_node::{self, LocalNode, hello};
use crate::world::{World, address, id};
use devts_proto::engine::{Output, Refusal};
use devts_proto::rng::Rng;
use devts_proto::wire::{Frame, Hello, ID_IS_FREE};
use devts_proto::{Config, LinkId};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Returns an empty world whose nodes expect a cluster of `expect` members.
fn expecting(seed: u64, expect: usize) -> World {
    let mut config = Config::default();
    config.expect = expect;
    World::with(seed, config)
}

/// Starts nodes with the same seed addresses and `must_join`.
fn start_all(world: &mut World, nodes: usize, seeds: &[usize]) {
    (0..nodes).for_each(|node| _ = start(world, node as u64 + 1, seeds));
}

fn start(world: &mut World, node: u64, seeds: &[usize]) -> usize {
    world.start_with(node, seeds, true, 1000 + world.now.since_origin().as_millis() as u64)
}

/// Returns the hosts that founded a cluster.
fn founders(world: &World) -> Vec<usize> {
    let founded = |host: &usize| world.hosts[*host].seen.joined.as_ref().is_some_and(Vec::is_empty);
    (0..world.hosts.len()).filter(founded).collect()
}

#[test]
fn nodes_starting_together_bootstrap_one_cluster() {
    let mut world = expecting(1, 3);
    start_all(&mut world, 3, &[0, 1, 2]);
    assert!(world.run_until(5 * SECOND, World::views_agree));
    assert_eq!(founders(&world), [0], "the node with the lowest address founds the cluster");
}

#[test]
fn joiner_does_not_bootstrap_when_link_to_sponsor_breaks() {
    for moment in 6..20 {
        let mut world = World::new(1);
        world.start(1, &[]);
        world.run(SECOND);
        let joiner = world.start(2, &[0]);
        world.run(moment * world.latency / 2);
        world.break_streams(0, joiner);
        world.run(5 * SECOND);
        assert_eq!(
            (founders(&world), world.views_agree()),
            (vec![0], true),
            "cut after {moment} half latencies"
        );
    }
}

#[test]
fn restarted_node_without_seeds_rejoins_when_dialled() {
    let mut world = expecting(1, 3);
    start(&mut world, 1, &[]);
    (2..4).for_each(|node| _ = start(&mut world, node, &[0]));
    assert!(world.run_until(10 * SECOND, World::views_agree));
    world.kill(0);
    world.run(10 * SECOND);
    let again = world.start_at(1, &[], address(0));
    world.hosts[again].address = std::mem::replace(&mut world.hosts[0].address, address(again));
    assert!(world.run_until(40 * SECOND, World::views_agree));
}

#[test]
fn majority_bootstraps_while_one_node_is_down() {
    let mut world = expecting(1, 3);
    start_all(&mut world, 2, &[0, 1, 2]);
    assert!(world.run_until(5 * SECOND, World::views_agree));
    let late = start(&mut world, 3, &[0, 1, 2]);
    world.run(SECOND);
    assert!(world.views_agree());
    assert_eq!(founders(&world), [0]);
    assert!(world.hosts[late].seen.joined.as_ref().is_some_and(|donors| !donors.is_empty()));
}

#[test]
fn minority_does_not_bootstrap() {
    for (expect, nodes) in [(3, 1), (4, 2), (5, 2)] {
        let mut world = expecting(1, expect);
        start_all(&mut world, nodes, &[0, 1, 2]);
        world.run(120 * SECOND);
        assert!(founders(&world).is_empty(), "{nodes} of {expect}");
        assert_eq!(world.hosts[0].engine.joiners().count(), nodes - 1);
    }
}

/// Two of the five nodes are partitioned from the others during startup.
#[test]
fn partitioned_minority_joins_after_heal() {
    let mut world = expecting(1, 5);
    let pairs = (0..2).flat_map(|one| (2..5).map(move |other| (one, other)));
    world.blocked = pairs.collect();
    start_all(&mut world, 5, &[0, 1, 2, 3, 4]);
    world.run(60 * SECOND);
    assert_eq!(founders(&world), [2]);
    assert!([2, 3, 4].iter().all(|host| world.view(*host) == [3, 4, 5].map(id)));
    world.blocked.clear();
    assert!(world.run_until(5 * SECOND, World::views_agree));
    assert_eq!(founders(&world), [2]);
}

#[test]
fn cluster_bootstraps_again_after_full_restart() {
    let mut world = expecting(1, 3);
    start_all(&mut world, 3, &[0, 1, 2]);
    world.run(10 * SECOND);
    restart(&mut world, 3);
    assert!(world.run_until(5 * SECOND, World::views_agree));
    assert_eq!(founders(&world), [0, 3]);
}

/// Kills the first `nodes` hosts, and restarts them with the same ids and addresses.
fn restart(world: &mut World, nodes: usize) {
    (0..nodes).for_each(|host| world.kill(host));
    for node in 0..nodes {
        world.hosts[node].address = address(9 + node);
        let host = world.start_at(node as u64 + 1, &[0, 1, 2], address(node));
        world.hosts[host].address = address(node);
    }
}

/// The surviving member is behind a firewall. It dials the restarted nodes every second, but they cannot dial
/// it.
#[test]
fn majority_bootstraps_when_surviving_member_is_firewalled() {
    let mut world = expecting(1, 3);
    world.firewalled.push(2);
    start_all(&mut world, 3, &[0, 1, 2]);
    assert!(world.run_until(10 * SECOND, World::views_agree));
    restart(&mut world, 2);
    assert!(world.run_until(10 * SECOND, World::views_agree));
}

/// The new processes have the same ids as the old processes. Each old process redirects its successor to
/// another old process.
#[test]
fn new_processes_bootstrap_after_all_old_processes_stop() {
    for expect in [0, 3] {
        let mut world = expecting(1, expect);
        let start_each = |world: &mut World| {
            (1..=3).for_each(|node| _ = world.start(node, &[0, 1, 2, 3, 4, 5]));
        };
        start_each(&mut world);
        assert!(world.run_until(10 * SECOND, World::views_agree), "{expect}");
        start_each(&mut world);
        world.run(5 * SECOND);
        assert_eq!(world.hosts[3].seen.joined, None, "the new process waits while its id is in use");
        (0..3).for_each(|host| world.kill(host));
        assert!(world.run_until(15 * SECOND, World::views_agree), "{expect}");
    }
}

/// Simulates a shared DNS name that initially resolves only to the node that looks it up.
#[test]
fn lone_nodes_retry_seeds_every_few_seconds() {
    let mut world = World::new(1);
    (0..2).for_each(|host| _ = world.start(host as u64 + 1, &[host]));
    world.run(SECOND);
    assert_eq!(founders(&world), [0, 1]);
    (0..2).for_each(|host| world.hosts[host].seeds = vec![address(1 - host)]);
    assert!(world.run_until(6 * SECOND, World::views_agree));
}

/// Only two of the nodes are seeds, and the node with the lowest address is not one of them.
#[test]
fn nodes_that_are_not_seeds_count_towards_the_majority() {
    let mut world = expecting(1, 5);
    start_all(&mut world, 5, &[3, 4]);
    assert!(world.run_until(10 * SECOND, World::views_agree));
    assert_eq!(founders(&world).len(), 1);
}

/// Uses random start times, latencies and blocked pairs.
#[test]
#[ignore = "slow"]
fn at_most_one_node_bootstraps_the_cluster() {
    let mut founded = 0;
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let nodes = 2 + rng.below(6) as usize;
        let mut world = expecting(seed, nodes);
        world.latency = Duration::from_millis(1 + rng.below(200));
        let pairs = (0..nodes).flat_map(|one| (0..one).map(move |other| (one, other)));
        world.blocked = pairs.filter(|_| rng.below(4) == 0).collect();
        let seeds: Vec<usize> = (0..nodes).collect();
        for node in 0..nodes {
            start(&mut world, node as u64 + 1, &seeds);
            world.run(Duration::from_millis(rng.below(3000)));
        }
        world.run(30 * SECOND);
        assert!(founders(&world).len() <= 1, "seed {seed}: {:?}", founders(&world));
        founded += founders(&world).len();
    }
    assert!(founded > 60, "{founded} of 100 worlds founded a cluster");
}

/// A joiner with one seed address.
struct Joiner(LocalNode);

impl Joiner {
    fn new() -> Joiner {
        Joiner(LocalNode::joining(Config::default(), 1))
    }

    /// Completes the joiner's pending dial, as if the seed name had resolved to `port`.
    fn open(&mut self, port: u16) -> LinkId {
        let dials = std::mem::take(&mut self.0.outputs).into_iter().filter_map(|output| match output {
            Output::Dial { link, .. } => Some(link),
            _ => None,
        });
        let dials: Vec<LinkId> = dials.collect();
        assert_eq!(dials.len(), 1, "the next address is dialled immediately");
        self.0.engine.handle_dialled_address(dials[0], local_node::address(port));
        self.0.engine.handle_link_up(self.0.now, dials[0]);
        self.0.drain();
        dials[0]
    }

    fn refuse(&mut self, link: LinkId, reason: Refusal) {
        let refusal = Frame::Refuse { reason, min_version: 1, max_version: 1, text: String::new(), at: None };
        self.0.receive_frame(link, &refusal);
    }

    /// Closes the link before the peer has sent its `Hello`.
    fn lose(&mut self, link: LinkId) {
        self.0.engine.handle_link_down(self.0.now, link);
        self.0.drain();
    }

    fn has_founded(&self) -> bool {
        self.0.outputs.iter().any(|output| matches!(output, Output::Joined { .. }))
    }
}

/// Each address of the seed name leads to a node that is joining or leaving, to the joiner itself under
/// another address, or to an unrelated service.
#[test]
fn joiner_tries_all_addresses_of_seed_name_before_bootstrapping() {
    for reason in [Some(Refusal::Leaving), Some(Refusal::SelfConnect), None] {
        let mut joiner = Joiner::new();
        for port in [1, 2, 3, 1] {
            let link = joiner.open(port);
            match reason {
                Some(reason) => joiner.refuse(link, reason),
                None => joiner.lose(link),
            }
        }
        assert!(joiner.has_founded(), "{reason:?}");
    }
}

/// The addresses accept connections but never start the handshake, like frozen processes.
#[test]
fn timeouts_of_unresponsive_seed_addresses_overlap() {
    let mut joiner = Joiner::new();
    let start = joiner.0.now;
    for port in [1, 2, 3, 4, 5, 6, 1] {
        joiner.open(port);
        joiner.0.advance(SECOND / 2);
    }
    while !joiner.has_founded() {
        assert!(joiner.0.now.since(start) < 9 * SECOND);
        joiner.0.advance(SECOND / 10);
    }
}

/// The only member that responds knows a previous process with the joiner's id, or just that process's boot
/// number. All other nodes that respond are still joining.
#[test]
fn joiner_redials_responsive_member_before_bootstrapping() {
    for features in [0, ID_IS_FREE] {
        let mut joiner = Joiner::new();
        let link = joiner.open(1);
        let hello = Hello { features, highest_boot: 1 << 60, joining: false, ..hello(2) };
        joiner.0.receive_frame(link, &Frame::Hello(hello.into()));
        if features == 0 {
            let question = joiner.open(1);
            joiner.lose(question);
            joiner.0.advance(7 * SECOND);
        }
        for _ in 0..2 {
            let link = joiner.open(2);
            joiner.refuse(link, Refusal::Leaving);
        }
        assert!(!joiner.has_founded(), "{features}");
        joiner.0.advance(7 * SECOND);
        joiner.open(1);
    }
}

#[test]
fn join_fails_if_any_address_of_seed_name_is_another_cluster() {
    for place in 0..3 {
        let mut joiner = Joiner::new();
        for (number, port) in [1, 2, 1].into_iter().enumerate() {
            let link = joiner.open(port);
            match number == place {
                true => joiner.0.engine.handle_other_cluster(joiner.0.now, link, "another cluster"),
                false => joiner.lose(link),
            }
            joiner.0.drain();
        }
        let is_report =
            |output: &Output| matches!(output, Output::Refused { text, .. } if text == "another cluster");
        assert!(joiner.0.outputs.iter().any(is_report) && !joiner.has_founded(), "{place}");
    }
}

/// The seed crashes while it is admitting the joiner. The joiner must keep dialling that address as often as
/// if the seed had never responded.
#[test]
fn joiner_joins_soon_after_crashed_sponsor_restarts() {
    for moment in 6..20 {
        let mut world = World::new(1);
        world.start(1, &[]);
        world.run(SECOND);
        world.start_with(2, &[0], true, 1);
        world.run(moment * world.latency / 2);
        world.kill(0);
        world.run(300 * SECOND);
        let again = world.start_at(1, &[], address(0));
        world.hosts[again].address = std::mem::replace(&mut world.hosts[0].address, address(again));
        assert!(world.run_until(10 * SECOND, World::views_agree), "killed after {moment} half latencies");
    }
}
