//! Tests an engine against a peer that violates the protocol with bad handshakes, bad frames or false
//! positions. The engine must close the link, count the violation, and stay within its memory limits.

use crate::local_node::{LocalNode, address, claim, encoded, handshake_frames, hello, life};
use crate::wire_samples::seal;
use bytes::Bytes;
use devts_proto::claim::{Claim, Report, Sight, Vector, put_event_header};
use devts_proto::engine::{CloseReason, Output, Refusal, RequestArgs, RequestError};
use devts_proto::rng::Rng;
use devts_proto::wire::{Frame, Hello, MAX_VERSION, MIN_VERSION};
use devts_proto::{Config, LinkId};
use std::time::Duration;

#[test]
fn handshake_timeout_is_not_extended_by_trickling_bytes() {
    let mut local = LocalNode::new();
    let silent = local.accept();
    let slow = local.accept();
    let bytes = encoded(&Frame::Hello(hello(2).into()));
    for byte in &bytes[..10] {
        local.now = local.now + Duration::from_millis(499);
        local.receive(slow, vec![*byte]); // progress does not extend the timeout
    }
    assert!(!local.is_closed(silent));
    local.advance(Duration::from_millis(11));
    assert!(local.is_closed(silent) && local.is_closed(slow));
    assert_eq!(local.engine.counters().handshake_timeouts, 2);
    local.connect(3);
}

/// A protocol violation must end the session. Otherwise, a new link would resume the broken session, and
/// callers on both nodes would wait forever.
#[test]
fn a_broken_session_ends_and_callers_get_an_error() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    let args = RequestArgs::new(0, b"?", Duration::from_secs(60));
    let request = local.engine.request(local.now, life(2).node, args).unwrap();
    let generation = session_generation(&mut local, link);
    let resume = Frame::Resume { down: None, generation: 1, peer_generation: generation, received: [0; 3] };
    local.receive_frame(link, &resume);
    let bytes = Bytes::from_static(b"from far ahead");
    local.receive_frame(link, &Frame::Data { lane: 0, offset: 1000, bytes });
    assert!(local.misbehaved(link));
    let result = Err(RequestError::PeerDown);
    assert!(local.outputs.contains(&Output::Reply { from: life(2).node, request, result }));
    let next = local.connect(2);
    assert!(session_generation(&mut local, next) > generation, "the peer learns that the session ended");
}

/// Returns the generation in the last `Resume` frame that the local node sent.
fn session_generation(local: &mut LocalNode, link: LinkId) -> u64 {
    let generation = |frame| match frame {
        Frame::Resume { generation, .. } => Some(generation),
        _ => None,
    };
    local.sent(link).into_iter().filter_map(generation).last().unwrap()
}

#[test]
fn links_with_a_foreign_protocol_are_closed_at_once() {
    for bytes in
        [&b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"[..], b"\x16\x03\x01\x02\x00\x01\x00", b"SSH-2.0-OpenSSH_9\r\n"]
    {
        let mut local = LocalNode::new();
        let link = local.accept();
        local.receive(link, bytes.to_vec());
        assert!(local.misbehaved(link));
    }
}

#[test]
fn damaged_handshakes_affect_no_other_link_and_add_no_members() {
    let mut rng = Rng::new(400);
    let mut local = LocalNode::new();
    let honest = local.connect(2);
    for _ in 0..400 {
        let link = local.accept();
        let mut bytes: Vec<u8> = handshake_frames(3 + rng.below(3)).iter().flat_map(encoded).collect();
        for _ in 0..1 + rng.below(4) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << rng.below(8);
        }
        bytes.truncate(rng.below(bytes.len() as u64 + 1) as usize);
        local.receive(link, bytes);
        local.engine.handle_link_down(local.now, link);
        local.drain();
    }
    assert!(!local.is_closed(honest));
    assert!(local.engine.view().count() <= 6, "no members are added");
}

#[test]
fn a_connection_from_the_node_itself_is_refused() {
    let mut local = LocalNode::new();
    let link = local.accept();
    local.receive_frame(link, &Frame::Hello(hello(1).into()));
    assert!(local.is_closed(link));
}

#[test]
fn version_mismatch_error_includes_both_version_ranges() {
    let mut local = LocalNode::new();
    let link = local.accept();
    let mut other = hello(2);
    other.min_version = 7;
    other.max_version = 9;
    local.receive_frame(link, &Frame::Hello(other.into()));
    assert!(matches!(local.closed[0].1, CloseReason::Refused(Refusal::Version)));
    let link = local.connect(3);
    let reason = Refusal::Version;
    let text = String::from("too old");
    local.receive_frame(link, &Frame::Refuse { reason, min_version: 7, max_version: 9, text, at: None });
    let reason = local.outputs.iter().find_map(|output| match output {
        Output::Refused { refusal: Refusal::Version, text } => Some(text.as_str()),
        _ => None,
    });
    let local_range = format!("{MIN_VERSION} to {MAX_VERSION}");
    assert!(reason.is_some_and(|text| text.contains("7 to 9") && text.contains(&local_range)), "{reason:?}");
}

/// The refusal proves that a cluster exists, so the node must not found another one.
#[test]
fn unknown_refusal_code_fails_the_join() {
    let mut joiner = LocalNode::joining(Config::default(), 1);
    joiner.engine.handle_link_up(joiner.now, LinkId(1));
    let text = b"closed on Mondays";
    let body = [&[99, 1, 0, 1, 0, text.len() as u8][..], text, &[0]].concat();
    joiner.receive(LinkId(1), seal(2, &body));
    joiner.advance(Duration::from_secs(1));
    let refused = Output::Refused { refusal: Refusal::NotAdmitted, text: "closed on Mondays".into() };
    assert!(joiner.outputs.contains(&refused));
    assert!(!joiner.outputs.iter().any(|output| matches!(output, Output::Joined { .. })));
}

/// A refusal that arrives before the peer's `Hello` must be ignored, since the peer could belong to a
/// different cluster.
#[test]
fn a_refusal_before_the_hello_has_no_effect() {
    for (reason, at) in [(Refusal::Superseded, Some(address(9))), (Refusal::ClusterFull, None)] {
        let mut local = LocalNode::new();
        let link = local.accept();
        let text = String::new();
        local.outputs.clear();
        local.receive_frame(link, &Frame::Refuse { reason, min_version: 1, max_version: 1, text, at });
        assert!(local.misbehaved(link));
        assert_eq!(local.outputs, []);
    }
}

/// Only forged membership claims can exhaust the incarnation numbers. After that, the process can no longer
/// refute reports against it.
#[test]
fn node_reports_exhausted_incarnation_numbers() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    let exhausted =
        |local: &LocalNode| local.outputs.iter().any(|output| matches!(output, Output::Exhausted));
    for (incarnation, is_exhausted) in [(u32::MAX - 3, false), (u32::MAX - 1, true)] {
        let claim = Claim { incarnation, ..local.engine.me().clone() };
        local.receive_frame(link, &Frame::Members(vec![claim]));
        assert_eq!((local.engine.me().incarnation, exhausted(&local)), (incarnation + 1, is_exhausted));
    }
}

#[test]
fn unbounded_welcome_closes_the_link() {
    for (positions, donors) in [(2000, 0), (0, 2000)] {
        let mut joiner = LocalNode::joining(Config::default(), 1);
        let seed = LinkId(1);
        joiner.engine.handle_link_up(joiner.now, seed);
        let hello = Frame::Hello(Hello { joining: false, ..hello(2) }.into());
        joiner.receive_frame(seed, &hello);
        handshake_frames(2)[1..].iter().for_each(|frame| joiner.receive_frame(seed, frame));
        let part = Frame::Welcome {
            baseline: (0..positions).map(|node| (life(10 + node), 1)).collect(),
            donors: (0..donors).map(|node| life(10 + node).node).collect(),
            last: false,
        };
        let parts = (0..200).take_while(|_| {
            joiner.receive_frame(seed, &part);
            !joiner.is_closed(seed)
        });
        assert!((50..150).contains(&parts.count()), "a long welcome is accepted, but only up to a limit");
        assert!(joiner.misbehaved(seed));
    }
}

#[test]
fn fabricated_members_are_limited_by_max_members() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    local.sent(link);
    for chunk in 0..1000 {
        let claims = (0..64).map(|n| claim(10 + chunk * 64 + n)).collect();
        local.receive_frame(link, &Frame::Members(claims));
    }
    let most = devts_proto::config::Config::default().max_members;
    assert_eq!(local.engine.view().count(), most, "the view is capped at `max_members`");
    assert!(local.engine.counters().refused > 60_000);
}

/// Both nodes know 5 000 past origins. The peer also has events from an origin that this node has never seen.
#[test]
fn missing_event_is_fetched_despite_thousands_of_past_origins() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    let earlier: Vector = (10..5010).map(|node| (life(node), 1)).collect();
    local.engine.restored(local.now, &earlier);
    for part in Vec::from_iter(earlier).chunks(1000) {
        local.receive_frame(link, &Frame::Have(part.to_vec()));
    }
    local.sent(link);
    local.receive_frame(link, &Frame::Have(vec![(life(6000), 3)]));
    assert_eq!(local.sent(link), [Frame::Want { origin: life(6000), from: 1 }]);
}

#[test]
fn frames_that_break_the_protocol_close_the_link() {
    let event = |count: u32| {
        let mut events = Vec::new();
        for _ in 0..count {
            put_event_header(&mut events, 2, 0);
            events.extend([1, 2]);
        }
        Bytes::from(events)
    };
    let run = |origin, first, count, events| encoded(&Frame::Run { origin, first, count, events });
    let violations = [
        run(life(2), 1, 1, event(2)),                       // more events than its count
        encoded(&Frame::Have(vec![(life(1), 5)])),          // an event that was never emitted
        encoded(&Frame::Want { origin: life(1), from: 0 }), // the event before the first
        encoded(&Frame::Data { lane: 0, offset: 9, bytes: event(1) }), // a hole in the lane
        encoded(&Frame::Ack { received: [1, 0, 0] }),       // bytes that were never sent
        encoded(&Frame::Types { origin: life(2), first: 9, entries: vec![] }),
        encoded(&Frame::Hello(hello(2).into())), // a second hello
    ];
    for (at, violation) in violations.into_iter().enumerate() {
        let mut local = LocalNode::new();
        let link = local.connect(2);
        // The session is established once the peer has responded to this node's `Resume`.
        let generation = local.sent(link).iter().find_map(|frame| match frame {
            Frame::Resume { generation, .. } => Some(*generation),
            _ => None,
        });
        let resume = Frame::Resume {
            down: None,
            generation: 1,
            peer_generation: generation.expect("a resume frame"),
            received: [0; 3],
        };
        local.receive_frame(link, &resume);
        assert!(!local.is_closed(link), "violation {at}: {:?}", local.closed);
        local.receive(link, violation);
        assert!(local.misbehaved(link), "violation {at}");
        assert_eq!(local.engine.view().count(), 2, "the member stays in the view");
    }
}

/// Sends 40 000 well-formed random frames, and also checks that memory stays bounded.
#[test]
fn random_frames_after_the_handshake_never_panic() {
    let mut rng = Rng::new(3);
    for _ in 0..400 {
        let mut local = LocalNode::new();
        let link = local.connect(2);
        for _ in 0..100 {
            let frame = random_frame(&mut rng);
            local.receive_frame(link, &frame);
            local.advance(Duration::from_millis(rng.below(300)));
            local.sent(link);
        }
        assert!(local.engine.history_bytes() < 17 << 20);
    }
}

fn random_report(rng: &mut Rng) -> Report {
    let observer = 1 + rng.below(9);
    let sight = Sight::from_number(rng.below(4) as u8).expect("there are four `Sight` values");
    let incarnation = [0, 1, u32::MAX][rng.below(3) as usize];
    let subject = life(1 + (observer + rng.below(8)) % 9);
    Report { observer: life(observer), number: rng.below(5), subject, incarnation, sight }
}

fn random_frame(rng: &mut Rng) -> Frame {
    let origin = life(1 + rng.below(3));
    let seq = [0, 1, 2, 3, u64::MAX, u64::MAX - 1][rng.below(6) as usize];
    let bytes = Bytes::from((0..rng.below(40)).map(|_| rng.next_u64() as u8).collect::<Vec<_>>());
    match rng.below(20) {
        0 => Frame::Have(vec![(origin, seq)]),
        1 => Frame::Want { origin, from: seq },
        2 => Frame::Gap { origin, next: seq },
        3 => Frame::Stable { origin, upto: seq },
        4 => Frame::Credit { events: seq, calls: seq, bulk: seq },
        5 => Frame::Data { lane: rng.below(3) as u8, offset: rng.below(3), bytes },
        6 => Frame::Ack { received: [rng.below(2), rng.below(2), rng.below(2)] },
        7 => Frame::Resume {
            down: Some(seq as u32),
            generation: 1 + rng.below(2),
            peer_generation: rng.below(3),
            received: [0; 3],
        },
        8 => Frame::Welcome {
            baseline: vec![(origin, seq)],
            donors: vec![origin.node],
            last: rng.below(2) == 0,
        },
        9 => Frame::Members(vec![claim(1 + rng.below(9))]),
        10 => Frame::Heartbeat,
        11 => {
            let mut events = Vec::new();
            put_event_header(&mut events, bytes.len() as u32, 0);
            events.extend_from_slice(&bytes);
            Frame::Run { origin, first: 1 + rng.below(4), count: 1, events: Bytes::from(events) }
        }
        12 => Frame::Types { origin, first: rng.below(2) as u16, entries: vec![] },
        13 => Frame::Fragment {
            origin,
            seq: 1 + rng.below(3),
            total: 100_000,
            offset: rng.below(50) as u32,
            bytes: Bytes::from(vec![1; 50]),
        },
        14 => Frame::Leave,
        15 => Frame::Digest { view: seq, told: rng.below(2) == 0 },
        16 => Frame::Reports(vec![random_report(rng)]),
        17 => Frame::Lacks { origin, from: seq, told: rng.below(2) == 0 },
        18 => {
            Frame::Behind { origin, upto: seq, members: rng.next_u64() as u32, depth: rng.below(256) as u8 }
        }
        _ if bytes.len() >= 6 => Frame::Run { origin, first: 1, count: 1, events: bytes },
        _ => Frame::Heartbeat,
    }
}
