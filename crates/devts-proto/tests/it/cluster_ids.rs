//! Tests how members share the cluster record, and that clusters with different ids stay separate.

use crate::world::{World, id};
use devts_proto::Config;
use devts_proto::cluster_record::{ClusterId, ClusterRecord, IdState, KindState};
use devts_proto::engine::Refusal;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn expecting(seed: u64, expect: usize) -> World {
    let mut config = Config::default();
    config.expect = expect;
    World::with(seed, config)
}

/// Starts a node with a key, whose directory has this id.
fn start(world: &mut World, seeds: &[usize], state: IdState, number: u64) -> usize {
    let host = world.start(world.hosts.len() as u64 + 1, seeds);
    let mut stored = ClusterRecord::default();
    stored.id = ClusterId { state, number };
    world.hosts[host].engine.restore_cluster_record(&stored, true);
    host
}

fn start_empty(world: &mut World, seeds: &[usize]) -> usize {
    start(world, seeds, IdState::Draft, 0)
}

fn id_of(world: &World, host: usize) -> ClusterId {
    world.hosts[host].engine.cluster_record().id
}

/// Runs the world, with the review that the driver does once a second.
fn run_with_reviews(world: &mut World, seconds: u32) {
    for _ in 0..seconds {
        world.run(SECOND);
        for host in world.alive() {
            world.hosts[host].engine.review_upgrade(world.now);
            world.drive(host);
        }
    }
}

#[test]
fn members_that_create_their_cluster_at_once_get_one_id() {
    let mut world = expecting(1, 3);
    (0..3).for_each(|_| _ = start_empty(&mut world, &[0, 1, 2]));
    world.run(5 * SECOND);
    for (host, kind) in ["a", "b", "c"].into_iter().enumerate() {
        assert!(world.hosts[host].engine.create_cluster(world.now, &[(kind, KindState::Founded)]));
        world.drive(host);
    }
    world.run(5 * SECOND);
    assert!(world.views_agree());
    for host in 0..3 {
        let record = world.hosts[host].engine.cluster_record();
        assert_eq!((record.id, record.id.state), (id_of(&world, 0), IdState::Created));
        assert_eq!(Vec::from_iter(record.kinds_with_data()), ["a", "b", "c"]);
    }
    assert!(!world.hosts[0].engine.create_cluster(world.now, &[("d", KindState::Founded)]));
    assert_eq!(world.hosts[0].engine.cluster_record().state_of("d"), None);
}

#[test]
fn node_whose_seeds_lead_only_to_another_id_neither_joins_nor_founds() {
    for expect in [0, 1, 3] {
        for state in [IdState::Provisional, IdState::Agreed, IdState::Created] {
            let mut world = expecting(1, 0);
            start(&mut world, &[], IdState::Created, 1);
            world.config.expect = expect;
            let stray = start(&mut world, &[0], state, 2);
            world.run(10 * SECOND);
            assert_eq!((&world.hosts[stray].seen.joined, world.view(0)), (&None, vec![id(1)]), "{expect}");
            let is_reported = world.hosts[stray].seen.refused.contains(&Refusal::NotThatNode);
            assert_eq!(is_reported, expect < 3, "with peers to wait for, the join times out instead");
        }
    }
}

#[test]
fn node_of_another_cluster_completes_no_majority() {
    let mut world = expecting(1, 3);
    start(&mut world, &[0, 1], IdState::Created, 1);
    start(&mut world, &[0, 1], IdState::Created, 2);
    world.run(20 * SECOND);
    assert!(world.hosts.iter().all(|host| host.seen.joined.is_none()));
}

#[test]
fn nodes_without_an_id_relay_nothing_between_two_clusters() {
    for seed in 0..20 {
        let mut world = expecting(seed, 0);
        let middle = [start_empty(&mut world, &[]), start_empty(&mut world, &[0])];
        world.run(SECOND);
        let first = start(&mut world, &[middle[0]], IdState::Created, 1);
        world.run(world.latency * seed as u32 / 4);
        let second = start(&mut world, &[middle[1]], IdState::Created, 2);
        for _ in 0..50 {
            world.run(world.latency);
            for host in [first, second] {
                if world.hosts[host].seen.joined.is_some() {
                    world.emit(host);
                }
            }
        }
        world.run(30 * SECOND);
        assert_eq!((world.events(first, second), world.events(second, first)), (vec![], vec![]), "{seed}");
        assert_eq!([first, second].map(|host| id_of(&world, host).number), [1, 2]);
    }
}

#[test]
fn record_that_needs_several_frames_reaches_a_joiner_whole() {
    let mut world = expecting(1, 0);
    start_empty(&mut world, &[]);
    let names = Vec::from_iter((0..1000).map(|number| format!("{number:0255}")));
    let kinds = Vec::from_iter(names.iter().map(|name| (name.as_str(), KindState::Founded)));
    assert!(world.hosts[0].engine.create_cluster(world.now, &kinds));
    let joiner = start_empty(&mut world, &[0]);
    assert!(world.run_until(5 * SECOND, |world| world.hosts[joiner].engine.cluster_record().exists()));
    assert_eq!(world.hosts[joiner].engine.cluster_record(), world.hosts[0].engine.cluster_record());
}

#[test]
fn provisional_id_is_agreed_only_once_every_seed_address_leads_to_a_member() {
    let mut world = expecting(1, 0);
    start(&mut world, &[0, 1, 2], IdState::Provisional, 9);
    start(&mut world, &[0, 1, 2], IdState::Provisional, 8);
    run_with_reviews(&mut world, 120);
    assert_eq!(id_of(&world, 0), ClusterId { state: IdState::Provisional, number: 8 });

    start(&mut world, &[0, 1, 2], IdState::Provisional, 7);
    run_with_reviews(&mut world, 120);
    assert_eq!(
        [0, 1, 2].map(|host| id_of(&world, host)),
        [ClusterId { state: IdState::Agreed, number: 7 }; 3]
    );

    let late = start(&mut world, &[0], IdState::Provisional, 1);
    world.run(SECOND);
    assert_eq!(id_of(&world, late), id_of(&world, 0));
}

#[test]
fn failed_member_keeps_an_id_provisional() {
    let mut world = expecting(1, 0);
    start(&mut world, &[], IdState::Provisional, 9);
    start(&mut world, &[0], IdState::Provisional, 8);
    world.run(SECOND);
    world.power_off(1);
    run_with_reviews(&mut world, 120);
    assert_eq!(id_of(&world, 0).state, IdState::Provisional);
}
