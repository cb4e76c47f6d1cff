//! Sample frames of every type, and encoding and decoding helpers shared by the wire format tests.

use bytes::Bytes;
use devts_proto::claim::{Claim, Report, Sight, TypeEntry};
use devts_proto::wire::{DecodeError, Decoder, Frame, Hello, Piped, RefuseCode, Route};
use devts_proto::{Life, NodeId};

/// Returns the `Life` used in most samples.
pub(crate) fn life() -> Life {
    Life { node: NodeId::new(0x1111).expect("not zero"), boot: 7 }
}

fn other_life() -> Life {
    Life { node: NodeId::new(0x2222).expect("not zero"), boot: 9 }
}

/// Returns a dialler's `Hello` with every optional field set.
pub(crate) fn hello() -> Hello {
    Hello {
        min_version: 1,
        max_version: 3,
        features: 5,
        life: life(),
        incarnation: 2,
        revision: 4,
        joining: true,
        ready: true,
        expects: NodeId::new(0x2222),
        dial: 6,
        last_link: Some((life(), 5)),
        highest_boot: 0,
        address: "127.0.0.1:7000".parse().expect("valid address"),
        kind: "kv".into(),
    }
}

/// Returns an acceptor's `Hello` with every optional field empty.
fn answer() -> Hello {
    Hello {
        min_version: 1,
        max_version: 1,
        features: 0,
        life: other_life(),
        incarnation: 0,
        revision: 1,
        joining: false,
        ready: false,
        expects: None,
        dial: 0,
        last_link: None,
        highest_boot: 8,
        address: "[2001:db8::1]:7001".parse().expect("valid address"),
        kind: String::new(),
    }
}

fn claims() -> Vec<Claim> {
    let first = Claim {
        life: life(),
        incarnation: 1,
        revision: 2,
        left: false,
        ready: true,
        address: "127.0.0.1:7000".parse().expect("valid address"),
        kind: "kv".into(),
        info: Bytes::from_static(b"hi"),
    };
    let second = Claim {
        life: other_life(),
        incarnation: 0,
        revision: 0,
        left: true,
        ready: false,
        address: "[2001:db8::1]:7001".parse().expect("valid address"),
        kind: String::new(),
        info: Bytes::new(),
    };
    vec![first, second]
}

fn report() -> Report {
    Report { observer: life(), number: 17, subject: other_life(), incarnation: 3, sight: Sight::Undialable }
}

/// Returns a report from a different observer about the same member.
fn report_on_the_same_member() -> Report {
    let third = Life { node: NodeId::new(0x3333).expect("not zero"), boot: 1 };
    Report { observer: third, number: 129, sight: Sight::Ok, ..report() }
}

/// Returns a report from the same observer about a different member.
fn report_of_the_same_observer() -> Report {
    Report { number: 18, subject: life(), sight: Sight::Lost, ..report_on_the_same_member() }
}

fn entries() -> Vec<TypeEntry> {
    let put = TypeEntry { name: "kv.put".into(), version: 1, shape: 0x0123_4567_89ab_cdef, codec: 0 };
    vec![put, TypeEntry { name: "x".into(), version: 2, shape: 1, codec: 0 }]
}

/// Returns a tunnel frame on a path through two relays.
pub(crate) fn piped(at: u8, back: bool, what: Piped) -> Frame {
    let way = [0x1111, 0x3333, 0x4444, 0x2222].map(|node| NodeId::new(node).expect("not zero"));
    Frame::Pipe { route: Route { way: way.to_vec(), at, back, boot: 7, number: 6 }, what }
}

/// Returns at least one frame of each type that a node can send.
pub(crate) fn frames() -> Vec<Frame> {
    let origin = life();
    let received = [5, 6, 7];
    let positions = vec![(origin, 10), (other_life(), 11)];
    vec![
        Frame::Hello(hello().into()),
        Frame::Hello(answer().into()),
        Frame::Refuse {
            reason: RefuseCode::ClusterFull,
            min_version: 1,
            max_version: 1,
            text: "64 of 64".into(),
            at: None,
        },
        Frame::Refuse {
            reason: RefuseCode::Superseded,
            min_version: 1,
            max_version: 1,
            text: String::new(),
            at: Some("127.0.0.1:7000".parse().expect("valid address")),
        },
        Frame::Resume { down: Some(2), generation: 3, peer_generation: 4, received },
        Frame::Resume { down: None, generation: 3, peer_generation: 0, received: [0; 3] },
        Frame::Welcome { baseline: positions.clone(), donors: vec![other_life().node], last: true },
        Frame::Members(claims()),
        Frame::Types { origin, first: 3, entries: entries() },
        Frame::Have(positions),
        Frame::Want { origin, from: 12 },
        Frame::Run {
            origin,
            first: 12,
            count: 2,
            events: Bytes::from_static(b"\x02\0\0\0\x01\0ab\0\0\0\0\0\0"),
        },
        Frame::Fragment {
            origin,
            seq: 13,
            total: 200_000,
            offset: 65_472,
            bytes: Bytes::from_static(b"abc"),
        },
        Frame::Gap { origin, next: 14 },
        Frame::Stable { origin, upto: 15 },
        Frame::Credit { events: 1 << 20, calls: 2 << 20, bulk: 3 },
        Frame::Data { lane: 2, offset: 300, bytes: Bytes::from_static(b"call") },
        Frame::Ack { received: [1, 2, 300] },
        Frame::Heartbeat,
        Frame::Leave,
        Frame::Remembered(claims()),
        piped(1, false, Piped::Bytes { offset: 300, bytes: Bytes::from_static(b"piece") }),
        piped(0, true, Piped::End { broken: Some(2) }),
        piped(3, false, Piped::Credit { upto: 1 << 17 }),
        Frame::Reports(vec![report()]),
        Frame::Reports(vec![report(), report_on_the_same_member(), report_of_the_same_observer()]),
        Frame::Digest { view: 0x0102_0304_0506_0708, told: true },
        Frame::Lacks { origin, from: 14, told: true },
        Frame::Behind { origin, upto: 14, members: 300, depth: 2 },
        Frame::Alive,
    ]
}

/// Encodes `frame`.
pub(crate) fn encode(frame: &Frame) -> Vec<u8> {
    let mut out = Vec::new();
    frame.encode(crc32c::crc32c_append, &mut out);
    out
}

/// Wraps an arbitrary type and body in a frame with a correct length and checksum.
pub(crate) fn seal(tag: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as u32 + 5).to_le_bytes().to_vec();
    frame.push(tag);
    frame.extend_from_slice(body);
    let crc = crc32c::crc32c(&frame);
    frame.extend_from_slice(&crc.to_le_bytes());
    frame
}

/// Returns a decoder for a new link, which expects a handshake.
pub(crate) fn fresh() -> Decoder {
    Decoder::new(crc32c::crc32c_append)
}

/// Returns a decoder for a link that has completed its handshake.
pub(crate) fn established() -> Decoder {
    let mut decoder = fresh();
    decoder.greeted();
    decoder
}

/// Decodes `chunks` in order, stopping at the first error.
pub(crate) fn decode<C: Into<Bytes>>(
    mut decoder: Decoder,
    chunks: impl IntoIterator<Item = C>,
) -> (Vec<Frame>, Option<DecodeError>) {
    let mut frames = Vec::new();
    for chunk in chunks {
        decoder.push(chunk.into());
        loop {
            match decoder.next() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
    }
    (frames, None)
}
