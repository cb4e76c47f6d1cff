//! Tests certificates that are bound to node ids. A node with such a certificate cannot use any other id.

use crate::world::{World, id};
use devts_proto::engine::Refusal;
use devts_proto::id::{bound_ids, derived_id};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

fn bound_to(nodes: &[u64]) -> Vec<String> {
    nodes.iter().map(|node| format!("urn:devts:node:{}", id(*node))).collect()
}

/// Starts node 1. Host `i` will present a certificate that is bound to the ids in `certificates[i]`.
fn world(certificates: &[&[u64]]) -> World {
    let mut world = World::new(1);
    world.certificates = certificates.iter().map(|nodes| bound_to(nodes)).enumerate().collect();
    world.start(1, &[]);
    world
}

#[test]
fn node_joins_with_matching_or_unbound_certificate() {
    let mut world = world(&[&[1], &[7, 2], &[]]);
    for node in 2..=3 {
        world.start_with(node, &[0], true, 1000);
        world.run(Duration::from_secs(1));
    }
    assert_eq!([0, 1, 2].map(|host| world.view(host).len()), [3; 3]);
}

#[test]
fn node_with_certificate_for_another_id_cannot_join() {
    for must_join in [false, true] {
        let mut world = world(&[&[1], &[3]]);
        world.start_with(2, &[0], must_join, 1000);
        world.run(MINUTE);
        assert_eq!(
            (world.hosts[1].seen.refused[0], &world.hosts[1].seen.joined),
            (Refusal::IdMismatch, &None)
        );
        assert_eq!((world.view(0), world.hosts[0].seen.changes.len()), (vec![id(1)], 0));
    }
}

#[test]
fn a_joiner_refuses_a_seed_with_the_certificate_of_another_id() {
    for must_join in [false, true] {
        let mut world = world(&[&[9], &[2]]);
        world.start_with(2, &[0], must_join, 1000);
        world.run(MINUTE);
        assert_eq!(
            (world.hosts[1].seen.refused[0], &world.hosts[1].seen.joined),
            (Refusal::IdMismatch, &None)
        );
        assert_eq!(world.hosts[0].seen.refused[0], Refusal::IdMismatch, "the seed reports the mismatch too");
        assert_eq!(world.view(0), [id(1)]);
    }
}

/// Without the certificate check, a process with a higher boot number would replace the member that has the
/// same id.
#[test]
fn node_with_wrong_certificate_cannot_replace_a_member() {
    let mut world = world(&[&[1], &[2], &[3], &[3]]);
    world.start(2, &[0]);
    world.run(Duration::from_secs(1));
    for seed in [0, 1] {
        let stranger = world.start_with(2, &[seed], false, 1 << 40);
        world.run(MINUTE);
        assert_eq!(world.hosts[stranger].seen.refused[0], Refusal::IdMismatch);
    }
    assert_eq!([0, 1].map(|host| world.view(host)), [[id(1), id(2)], [id(1), id(2)]]);
    assert_eq!([0, 1].map(|host| world.hosts[host].seen.newer), [None; 2]);
}

#[test]
fn malformed_certificate_id_is_not_treated_as_unbound() {
    let bound = |name: &str| bound_ids(&[name.to_string()]);
    assert_eq!(bound("urn:devts:node:00000000000000aB"), [Some(id(0xAB))]);
    assert_eq!(bound("URN:devts:node:0000000000000001"), [Some(id(1))]);
    for name in ["", "1", "+000000000000001", "0000000000000000", "00000000000000001", "000000000000000é"] {
        assert_eq!(bound(&format!("urn:devts:node:{name}")), [None], "{name}");
    }
    for name in ["", "a.example", "urn:devts:nodes:0000000000000001", "urn:devts:nod\u{e9}:1"] {
        assert_eq!(bound(name), [], "{name}");
    }
}

#[test]
fn certificate_covers_the_ids_derived_from_its_own_and_no_others() {
    for (holder, may_join) in [(2, true), (3, false)] {
        let mut world = world(&[&[1], &[holder]]);
        world.start_with(derived_id(id(2), 7).get(), &[0], true, 1000);
        world.run(MINUTE);
        assert_eq!(world.view(0).len() == 2, may_join, "with the certificate of node {holder}");
    }
}
