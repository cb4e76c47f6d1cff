//! Tests an engine against invalid tunnel frames: wrong routes, endpoints and offsets, and floods.

use crate::local_node::{LocalNode, encoded, hello, life};
use bytes::Bytes;
use devts_proto::wire::{Frame, Hello, Piped, Route};

/// Encodes a tunnel frame that travels forward along `path` and is addressed to the node at index `at`.
fn tunnel_frame(path: &[u64], at: u8, number: u64, what: Piped) -> Vec<u8> {
    let way = path.iter().map(|node| life(*node).node).collect();
    let route = Route { way, at, back: false, boot: 1, number };
    encoded(&Frame::Pipe { route, what })
}

fn chunk(bytes: Vec<u8>) -> Piped {
    Piped::Bytes { offset: 0, bytes: bytes.into() }
}

/// Encodes a `Hello` for use in a tunnel. To be valid, `dial` must equal the tunnel's number.
fn tunnelled_hello(node: u64, dial: u64) -> Vec<u8> {
    encoded(&Frame::Hello(Box::new(Hello { dial, ..hello(node) })))
}

fn ends(sent: &[Frame]) -> usize {
    sent.iter().filter(|frame| matches!(frame, Frame::Pipe { what: Piped::End { .. }, .. })).count()
}

#[test]
fn a_tunnel_frame_from_the_wrong_hop_closes_the_link() {
    // The third frame comes from the next hop instead of the previous hop. The other frames are addressed to
    // a different node.
    for (path, at) in [([2, 3, 4], 1), ([2, 1, 3], 2), ([3, 1, 2], 1), ([3, 2, 1], 1)] {
        let mut local = LocalNode::new();
        let link = local.connect(2);
        local.receive(link, tunnel_frame(&path, at, 1, chunk(vec![1])));
        assert!(local.misbehaved(link), "{path:?} at {at}");
    }
}

#[test]
fn unroutable_tunnel_frame_is_answered_with_end_frame() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.sent(link);
    local.receive(link, tunnel_frame(&[2, 1, 3], 1, 1, chunk(vec![1])));
    let end = Frame::Pipe {
        route: Route {
            way: [2, 1, 3].map(|node| life(node).node).to_vec(),
            at: 0,
            back: true,
            boot: 1,
            number: 1,
        },
        what: Piped::End { broken: Some(1) },
    };
    assert_eq!(local.sent(link), [end]);
    // `End` and `Credit` frames for an unknown tunnel are ignored, no matter how many arrive.
    for _ in 0..1000 {
        local.receive(link, tunnel_frame(&[2, 1, 3], 1, 1, Piped::End { broken: None }));
        local.receive(link, tunnel_frame(&[3, 2, 1], 2, 1, Piped::Credit { upto: u64::MAX }));
    }
    assert_eq!(local.sent(link), []);
    assert_eq!(local.closed, []);
}

#[test]
fn tunnels_without_a_handshake_are_bounded_and_leave_the_link_open() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.sent(link);
    for number in 0..1000 {
        local.receive(link, tunnel_frame(&[3, 2, 1], 2, number, chunk(vec![1])));
    }
    assert_eq!(ends(&local.sent(link)), 1000 - 64);
    assert_eq!(local.engine.counters().pipes, 64);
    assert_eq!(local.closed, [], "the stream stays open, and tunnels are never reported to the driver");
}

#[test]
fn a_handshake_through_a_tunnel_must_match_its_path_and_number() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.sent(link);
    local.receive(link, tunnel_frame(&[3, 2, 1], 2, 5, chunk(tunnelled_hello(4, 5))));
    local.receive(link, tunnel_frame(&[3, 2, 1], 2, 6, chunk(tunnelled_hello(3, 7))));
    assert_eq!(local.engine.counters().misbehaved, 2);
    assert_eq!(ends(&local.sent(link)), 2);
    local.receive(link, tunnel_frame(&[3, 2, 1], 2, 8, chunk(tunnelled_hello(3, 8))));
    let answers_hello =
        |frame: &Frame| matches!(frame, Frame::Pipe { what: Piped::Bytes { offset: 0, .. }, .. });
    assert!(local.sent(link).iter().any(answers_hello), "a valid hello is answered");
    assert_eq!(local.closed, []);
}

#[test]
fn a_tunnel_chunk_at_a_wrong_offset_closes_only_its_tunnel() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.sent(link);
    local.receive(link, tunnel_frame(&[3, 2, 1], 2, 8, chunk(tunnelled_hello(3, 8))));
    local.sent(link);
    let late = Piped::Bytes { offset: 1 << 40, bytes: Bytes::from_static(b"x") };
    local.receive(link, tunnel_frame(&[3, 2, 1], 2, 8, late.clone()));
    local.receive(link, tunnel_frame(&[3, 2, 1], 2, 9, late));
    assert_eq!(ends(&local.sent(link)), 2);
    assert_eq!((local.engine.counters().pipes_broken, local.engine.counters().misbehaved), (1, 0));
    assert_eq!(local.closed, []);
}

/// The next hop does not read. Chunks that exceed the queue are dropped, and the sender is notified that the
/// tunnel is broken.
#[test]
fn the_forward_queue_of_a_link_is_bounded() {
    let mut local = LocalNode::new();
    let from = local.connect(2);
    let to = local.connect(3);
    local.sent(from);
    local.sent(to);
    for number in 0..1000u64 {
        local.receive(
            from,
            tunnel_frame(
                &[2, 1, 3],
                1,
                1,
                Piped::Bytes { offset: number << 15, bytes: vec![7; 1 << 15].into() },
            ),
        );
    }
    let queued = local.sent(to).len();
    assert!((31..=32).contains(&queued), "{queued} chunks of 32 KiB");
    assert_eq!(ends(&local.sent(from)), 1000 - queued);
    assert_eq!(local.engine.counters().pipes_broken, 1000 - queued as u64);
    assert_eq!(local.closed, []);
}
