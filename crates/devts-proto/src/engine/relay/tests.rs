//! Unit tests of tunnels, without the rest of the engine.

use super::*;
use crate::claim::{Report, Sight};
use crate::config::Config;
use crate::engine::detector::Detector;
use crate::engine::env::Env;
use crate::engine::env::linked::{life, link};
use crate::id::NodeId;
use crate::wire::{Piped, Route};
use alloc::vec::Vec;

fn path(nodes: [u64; 3]) -> Vec<NodeId> {
    nodes.map(|node| life(node).node).into()
}

#[test]
fn a_path_avoids_links_that_are_reported_lost() {
    let mut env = Env::linked_to(3, Config::default());
    let mut detector = Detector::new(env.now, &env.config);
    let mut relay = Relay::default();
    let subject = life(4);
    let report = Report { observer: life(2), number: 1, subject, incarnation: 0, sight: Sight::Lost };
    detector.evidence.record(env.now, report);
    for _ in 0..20 {
        assert_eq!(relay.next_path(&mut env, &mut detector, subject.node), Some(path([1, 3, 4])));
    }
}

#[test]
fn relay_notifies_the_sender_when_it_cannot_forward() {
    let mut env = Env::linked_to(2, Config::default());
    let forward = |env: &mut Env, way| {
        let route = Route { way, at: 1, back: false, boot: 1, number: 1 };
        let next = route.next().expect("not the end");
        forward::forward(env, &route, next, Piped::Credit { upto: 1 });
        [2, 3].map(|node| env.links[&link(node)].forward_queue.bytes() > 0)
    };
    assert_eq!(forward(&mut env, path([2, 1, 9])), [true, false], "node 9 has no link");
    assert_eq!(env.counters.pipes_broken, 1);
    assert_eq!(forward(&mut env, path([2, 1, 3])), [true, true]);
    assert_eq!(env.counters.frames_relayed, 1);
}
