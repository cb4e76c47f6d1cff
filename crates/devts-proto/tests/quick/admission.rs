//! Tests the user-defined admission rule: when it is consulted, and what a rejected node observes.

use crate::local_node::{LocalNode, encoded, handshake_frames};
use crate::world::{World, id};
use bytes::Bytes;
use devts_proto::checksum::crc32c;
use devts_proto::claim::Claim;
use devts_proto::engine::{Output, Refusal};
use devts_proto::wire::{Decoder, Frame, RefuseCode};
use std::time::Duration;

/// An admission rule that rejects node 3.
fn rule(claim: &Claim, names: &[String]) -> Result<(), String> {
    assert_eq!(names, ["n".to_string()]);
    if claim.life.node == id(3) { Err("node 3 is not allowed".into()) } else { Ok(()) }
}

#[test]
fn node_rejected_by_admission_rule_does_not_join() {
    for must_join in [false, true] {
        let mut world = World::new(1);
        world.certificates = (0..3).map(|host| (host, vec!["n".to_string()])).collect();
        for node in 1..=2 {
            let host = world.start(node, if node == 1 { &[] } else { &[0] });
            world.hosts[host].engine.admit_by(rule);
            world.run(Duration::from_secs(1));
        }
        world.start_with(3, &[1], must_join, 1000);
        world.run(Duration::from_secs(60));
        assert_eq!(
            (world.hosts[2].seen.refused[0], &world.hosts[2].seen.joined),
            (Refusal::NotAdmitted, &None)
        );
        assert_eq!([0, 1].map(|host| world.view(host)), [[id(1), id(2)], [id(1), id(2)]]);
    }
}

/// A renewed certificate has a name that the admission rule rejects. In one case node 3 renews its
/// certificate, and in the other case both of its peers do. The rule takes effect when the existing links
/// break and have to be re-established.
#[test]
fn member_rejected_by_all_peers_becomes_isolated() {
    let second = Duration::from_secs(1);
    for renewed in [&[2][..], &[0, 1]] {
        let mut world = World::new(1);
        let renew = |world: &mut World, hosts: &[usize], name: &str| {
            hosts.iter().for_each(|host| _ = world.certificates.insert(*host, vec![name.into()]));
        };
        renew(&mut world, &[0, 1, 2], "right");
        for node in 1..=3 {
            let host = world.start(node, if node == 1 { &[] } else { &[0] });
            let others = if renewed.contains(&host) { "wrong" } else { "right" };
            let admits = move |names: &[String]| names[0] == "right" || names[0] == others;
            let rule = move |_: &Claim, names: &[String]| {
                if admits(names) { Ok(()) } else { Err("a wrong name".into()) }
            };
            world.hosts[host].engine.admit_by(rule);
            world.run(second);
        }
        assert!(world.views_agree());
        renew(&mut world, renewed, "wrong");
        (0..2).for_each(|host| world.break_streams(host, 2));
        let is_alone = |world: &World| world.view(2) == [id(3)] && world.view(0) == [id(1), id(2)];
        assert!(world.run_until(10 * second, is_alone), "{renewed:?}");
        let changes = world.hosts[2].seen.changes.len();
        world.run(120 * second);
        assert_eq!((world.hosts[2].seen.changes.len(), is_alone(&world)), (changes, true), "{renewed:?}");
        renew(&mut world, renewed, "right");
        assert!(world.run_until(75 * second, World::views_agree), "{renewed:?}");
    }
}

/// Node 1 rejects node 3, but node 2 admits it and can relay between them.
#[test]
fn member_rejected_by_one_peer_stays_connected_through_relay() {
    let mut world = World::new(1);
    world.start(1, &[]);
    world.hosts[0].engine.admit_by(|claim, _| {
        if claim.life.node == id(3) { Err("node 3 is not allowed".into()) } else { Ok(()) }
    });
    world.start(2, &[0]);
    world.run(Duration::from_secs(1));
    world.start(3, &[1]);
    world.run(Duration::from_secs(10));
    for _ in 0..200 {
        world.run(Duration::from_millis(100));
        assert!(world.views_agree());
        assert!(world.hosts[0].engine.is_linked(id(3)) && world.hosts[2].engine.is_linked(id(1)));
    }
}

#[test]
fn joiner_applies_its_admission_rule_to_seeds() {
    let mut world = World::new(1);
    world.certificates = (0..3).map(|host| (host, vec!["n".to_string()])).collect();
    world.start(3, &[]);
    world.start(1, &[]);
    for seeds in [&[0][..], &[0, 1]] {
        let joiner = world.start_with(2, seeds, false, 1000);
        world.hosts[joiner].engine.admit_by(rule);
        world.run(Duration::from_secs(60));
        let seen = &world.hosts[joiner].seen;
        assert_eq!((seen.refused[0], seen.joined.is_some()), (Refusal::NotAdmitted, seeds.len() == 2));
        assert!(
            seen.joined.is_none() || seen.refused.len() == 1,
            "a node that joins reports the refusal only once"
        );
        world.leave(joiner);
    }
}

/// Members that are connected through a relay never see each other's certificate.
#[test]
fn admission_rule_is_skipped_for_relayed_links() {
    let mut world = World::new(1);
    world.certificates = (0..3).map(|host| (host, vec!["n".to_string()])).collect();
    world.blocked.extend([(0, 2)]);
    for (node, seeds) in [(1, &[][..]), (2, &[0]), (4, &[1])] {
        let host = world.start(node, seeds);
        world.hosts[host].engine.admit_by(rule);
        world.run(Duration::from_secs(10));
    }
    assert!(world.request(0, id(4), 7, Duration::from_secs(5)).is_some());
    world.run(Duration::from_secs(5));
    assert_eq!(world.hosts[0].seen.replies.len(), 1);
}

#[test]
fn refusal_carries_the_text_of_the_admission_rule() {
    let mut local = LocalNode::new();
    local.engine.admit_by(|_, _| Err("rejected".into()));
    let link = local.accept();
    let [hello, claim, _] = handshake_frames(2);
    let bytes = [encoded(&hello), encoded(&claim)].concat();
    local.engine.handle_received(local.now, link, Bytes::from(bytes));
    let last = loop {
        match local.engine.poll_output(local.now) {
            Output::Close { last, .. } => break last,
            Output::Wait(_) => panic!("the link was not closed"),
            _ => {}
        }
    };
    let mut decoder = Decoder::new(crc32c);
    decoder.greeted();
    decoder.push(last.into());
    let frames: Vec<Frame> = std::iter::from_fn(|| decoder.next().unwrap()).collect();
    let [Frame::Hello(_), .., Frame::Refuse { reason, text, .. }] = &frames[..] else {
        panic!("expected a Hello and a refusal: {frames:?}");
    };
    assert_eq!((*reason, text.as_str()), (RefuseCode::NotAdmitted, "rejected"));
}
