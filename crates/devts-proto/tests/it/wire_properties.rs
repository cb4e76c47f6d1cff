//! Property tests of the frame codec. Any frame must round-trip, however the stream is split. Corrupted input
//! must produce a typed error, and use at most four times its length in memory.

use crate::wire_samples::{decode, encode, established, frames, fresh, hello, life, seal};
use allocation_counter::measure;
use bytes::Bytes;
use core::net::{IpAddr, SocketAddr};
use devts_proto::claim::{Claim, Report, Sight, TypeEntry};
use devts_proto::config::MAX_INFO;
use devts_proto::rng::Rng;
use devts_proto::wire::{DecodeError, Decoder, Frame, Hello, LONGEST_WAY, Piped, RefuseCode, Route};
use devts_proto::{Life, NodeId};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

fn node() -> impl Strategy<Value = NodeId> {
    (1..=u64::MAX).prop_map(|number| NodeId::new(number).expect("not zero"))
}

fn lives() -> impl Strategy<Value = Life> {
    (node(), any::<u64>()).prop_map(|(node, boot)| Life { node, boot })
}

fn address() -> impl Strategy<Value = SocketAddr> {
    (any::<IpAddr>(), any::<u16>()).prop_map(|(ip, port)| SocketAddr::new(ip, port))
}

fn text(most: usize) -> impl Strategy<Value = String> {
    vec(any::<char>(), 0..most / 4).prop_map(|chars| chars.into_iter().collect())
}

fn bytes(sizes: core::ops::Range<usize>) -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), sizes).prop_map(Bytes::from)
}

fn hello_frame() -> impl Strategy<Value = Frame> {
    let identity = (lives(), any::<u32>(), any::<u32>(), any::<bool>(), any::<bool>());
    let link = (option::of(node()), any::<u64>(), option::of((lives(), any::<u64>())), any::<u64>());
    let versions = (0..=1u16, 1..=u16::MAX, any::<u64>());
    (versions, identity, link, address(), text(255)).prop_map(|(versions, identity, link, address, kind)| {
        Frame::Hello(Box::new(Hello {
            min_version: versions.0,
            max_version: versions.1,
            features: versions.2,
            life: identity.0,
            incarnation: identity.1,
            revision: identity.2,
            joining: identity.3,
            ready: identity.4,
            expects: link.0,
            dial: link.1,
            last_link: link.2,
            highest_boot: link.3,
            address,
            kind,
        }))
    })
}

fn claim() -> impl Strategy<Value = Claim> {
    let flags = (any::<bool>(), any::<bool>());
    (lives(), any::<u32>(), any::<u32>(), flags, address(), text(255), bytes(0..MAX_INFO / 4)).prop_map(
        |(life, incarnation, revision, (left, ready), address, kind, info)| Claim {
            life,
            incarnation,
            revision,
            left,
            ready,
            address,
            kind,
            info,
        },
    )
}

fn entry() -> impl Strategy<Value = TypeEntry> {
    ("[a-z0-9_.-]{1,64}", any::<u16>(), any::<u64>(), any::<u8>())
        .prop_map(|(name, version, shape, codec)| TypeEntry { name, version, shape, codec })
}

fn cluster_frame() -> impl Strategy<Value = Frame> {
    let positions = || vec((lives(), any::<u64>()), 0..20);
    let reason = prop::sample::select(&RefuseCode::ALL[..]);
    let refuse = (reason, any::<u16>(), any::<u16>(), text(255), option::of(address())).prop_map(
        |(reason, min_version, max_version, text, at)| Frame::Refuse {
            reason,
            min_version,
            max_version,
            text,
            at,
        },
    );
    let resume = (option::of(any::<u32>()), any::<[u64; 5]>()).prop_map(|(down, [a, b, received @ ..])| {
        Frame::Resume { down, generation: a, peer_generation: b, received }
    });
    let welcome = (positions(), vec(node(), 0..20), any::<bool>())
        .prop_map(|(baseline, donors, last)| Frame::Welcome { baseline, donors, last });
    let types = (lives(), 0..=u16::MAX - 20, vec(entry(), 0..20))
        .prop_map(|(origin, first, entries)| Frame::Types { origin, first, entries });
    prop_oneof![
        hello_frame(),
        refuse,
        resume,
        welcome,
        vec(claim(), 0..4).prop_map(Frame::Members),
        vec(claim(), 0..4).prop_map(Frame::Remembered),
        vec(report(), 0..64).prop_map(Frame::Reports),
        (any::<u64>(), any::<bool>()).prop_map(|(view, told)| Frame::Digest { view, told }),
        (lives(), any::<u64>(), any::<bool>()).prop_map(|(origin, from, told)| Frame::Lacks {
            origin,
            from,
            told
        }),
        (lives(), any::<u64>(), any::<u32>(), any::<u8>())
            .prop_map(|(origin, upto, members, depth)| Frame::Behind { origin, upto, members, depth }),
        types,
        positions().prop_map(Frame::Have),
    ]
}

/// Generates reports that often involve the same few nodes, so that consecutive reports share fields.
fn report() -> impl Strategy<Value = Report> {
    let life = |node| Life { node: NodeId::new(node).expect("not zero"), boot: 1 };
    let identity = || prop_oneof![lives(), (1..4u64).prop_map(life)];
    let sights = prop::sample::select(&[Sight::Ok, Sight::Lost, Sight::Undialable, Sight::Out][..]);
    let all = (identity(), any::<u64>(), identity(), prop_oneof![any::<u32>(), Just(0)], sights);
    all.prop_filter("no node observes itself", |(observer, _, subject, ..)| observer.node != subject.node)
        .prop_map(|(observer, number, subject, incarnation, sight)| Report {
            observer,
            number,
            subject,
            incarnation,
            sight,
        })
}

fn stream_frame() -> impl Strategy<Value = Frame> {
    let run = (lives(), 1..=u64::MAX >> 1, 1..50u32, any::<u8>()).prop_map(|(origin, first, count, more)| {
        let events = vec![more; count as usize * 6 + usize::from(more)].into();
        Frame::Run { origin, first, count, events }
    });
    let fragment = (lives(), 1..=u64::MAX, 0..=u32::MAX - 600, bytes(1..300), 0..300u32).prop_map(
        |(origin, seq, offset, bytes, more)| {
            let total = offset + bytes.len() as u32 + more;
            Frame::Fragment { origin, seq, total, offset, bytes }
        },
    );
    let data = (0..3u8, 0..=u64::MAX - 300, bytes(0..300)).prop_map(|(lane, offset, bytes)| Frame::Data {
        lane,
        offset,
        bytes,
    });
    prop_oneof![
        run,
        fragment,
        data,
        (lives(), any::<u64>()).prop_map(|(origin, from)| Frame::Want { origin, from }),
        (lives(), any::<u64>()).prop_map(|(origin, next)| Frame::Gap { origin, next }),
        (lives(), any::<u64>()).prop_map(|(origin, upto)| Frame::Stable { origin, upto }),
        any::<[u64; 3]>().prop_map(|[events, calls, bulk]| Frame::Credit { events, calls, bulk }),
        any::<[u64; 3]>().prop_map(|received| Frame::Ack { received }),
        Just(Frame::Heartbeat),
        Just(Frame::Alive),
        Just(Frame::Leave),
    ]
}

fn pipe_frame() -> impl Strategy<Value = Frame> {
    let way = prop::collection::btree_set(node(), 3..=LONGEST_WAY).prop_map(Vec::from_iter).prop_shuffle();
    let route = (way, any::<prop::sample::Index>(), any::<bool>(), any::<u64>(), any::<u64>()).prop_map(
        |(way, at, back, boot, number)| {
            let at = at.index(way.len() - 1) as u8 + u8::from(!back);
            Route { way, at, back, boot, number }
        },
    );
    let what = prop_oneof![
        (0..=u64::MAX - 300, bytes(1..300)).prop_map(|(offset, bytes)| Piped::Bytes { offset, bytes }),
        option::of(Just(1)).prop_map(|broken| Piped::End { broken }),
        any::<u64>().prop_map(|upto| Piped::Credit { upto }),
    ];
    (route, what).prop_map(|(route, what)| Frame::Pipe { route, what })
}

fn frame() -> impl Strategy<Value = Frame> {
    prop_oneof![cluster_frame(), stream_frame(), pipe_frame()]
}

/// Splits `stream` at the given offsets.
fn cut(stream: &[u8], places: Vec<prop::sample::Index>) -> Vec<Bytes> {
    let mut at: Vec<usize> = places.iter().map(|place| place.index(stream.len() + 1)).collect();
    at.extend([0, stream.len()]);
    at.sort_unstable();
    at.windows(2).map(|ends| Bytes::copy_from_slice(&stream[ends[0]..ends[1]])).collect()
}

/// Overwrites, flips, removes or duplicates a few random bytes.
fn mutate(bytes: &mut Vec<u8>, rng: &mut Rng) {
    for _ in 0..1 + rng.below(4) {
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        let upto = at + rng.below((bytes.len() - at) as u64 + 1).min(9) as usize;
        match rng.below(5) {
            0 => bytes[at..upto].fill(rng.next_u64() as u8),
            1 => bytes[at..upto].iter_mut().for_each(|byte| *byte ^= 1 << rng.below(8)),
            2 => drop(bytes.drain(at..upto)),
            3 => bytes.extend_from_within(at..upto),
            _ => bytes[at..upto].fill(0xff),
        }
    }
}

/// Decodes `chunks`, and asserts that doing so uses at most four times their length in memory.
fn decode_within(decoder: fn() -> Decoder, chunks: Vec<Bytes>) -> (Vec<Frame>, Option<DecodeError>) {
    let input_len: usize = chunks.iter().map(Bytes::len).sum();
    let mut most = 0;
    for frame_by_frame in [true, false] {
        let mut decoder = decoder();
        let used = measure(|| {
            for chunk in &chunks {
                decoder.push(chunk.clone());
                while let (true, Ok(Some(_))) = (frame_by_frame, decoder.next()) {}
            }
            while let Ok(Some(_)) = decoder.next() {}
        });
        most = most.max(used.bytes_max);
    }
    assert!(most <= 4 * input_len as u64 + 1024, "{most} bytes for {input_len}");
    decode(decoder(), chunks)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]

    #[test]
    fn every_frame_round_trips(frame in frame()) {
        let bytes = encode(&frame);
        for at in 0..=bytes.len().min(600) {
            let chunks = [bytes[..at].to_vec(), bytes[at..].to_vec()];
            prop_assert_eq!(decode(established(), chunks), (vec![frame.clone()], None));
        }
    }

    #[test]
    fn every_stream_is_decoded_at_any_split(
        sent in vec(frame(), 0..20),
        places in vec(any::<prop::sample::Index>(), 0..40),
    ) {
        let stream: Vec<u8> = sent.iter().flat_map(encode).collect();
        prop_assert_eq!(decode(established(), cut(&stream, places)), (sent, None));
    }

    #[test]
    fn corruption_never_produces_a_different_valid_frame(sent in vec(frame(), 1..6), seed: u64) {
        let mut stream: Vec<u8> = sent.iter().flat_map(encode).collect();
        mutate(&mut stream, &mut Rng::new(seed));
        let (received, _) = decode_within(established, vec![stream.into()]);
        // The mutation may have removed or duplicated whole frames, but it cannot create one.
        prop_assert!(received.iter().all(|frame| sent.contains(frame)));
    }

    #[test]
    fn corrupted_body_with_valid_checksum_yields_one_frame_or_error(
        frame in frame(),
        seed: u64,
        places in vec(any::<prop::sample::Index>(), 0..4),
    ) {
        let bytes = encode(&frame);
        let mut body = bytes[5..bytes.len() - 4].to_vec();
        mutate(&mut body, &mut Rng::new(seed));
        let sealed = seal(frame.tag(), &body);
        let (received, error) = decode_within(established, cut(&sealed, places));
        prop_assert_eq!(received.len() + usize::from(error.is_some()), 1);
        // Each frame has exactly one encoding.
        for frame in received {
            prop_assert_eq!(decode(established(), [encode(&frame)]), (vec![frame], None));
        }
    }
}

/// Returns the encoded frames of a complete handshake.
fn handshake() -> Vec<Vec<u8>> {
    frames().iter().take(9).map(encode).collect()
}

/// Returns a handshake that is corrupted either anywhere in the stream, or inside one frame whose checksum is
/// then made valid.
fn mutated_handshake(rng: &mut Rng) -> Vec<u8> {
    let mut handshake = handshake();
    if rng.below(2) == 0 {
        let at = rng.below(handshake.len() as u64) as usize;
        let frame = &handshake[at];
        let mut body = frame[5..frame.len() - 4].to_vec();
        mutate(&mut body, rng);
        handshake[at] = seal(frame[4], &body);
        handshake.concat()
    } else {
        let mut stream = handshake.concat();
        mutate(&mut stream, rng);
        stream
    }
}

#[test]
fn damaged_handshakes_use_bounded_memory() {
    let mut rng = Rng::new(400);
    let mut whole = 0;
    let mut refused = 0;
    for _ in 0..400 {
        let stream = mutated_handshake(&mut rng);
        let chunks: Vec<Bytes> =
            stream.chunks(1 + rng.below(200) as usize).map(Bytes::copy_from_slice).collect();
        let before_handshake = decode_within(fresh, chunks.clone());
        let (received, error) = decode_within(established, chunks);
        assert!(received.len() <= 12, "{received:?}");
        assert!(before_handshake.1.is_some() || before_handshake.0.len() >= received.len());
        if error.is_some() { refused += 1 } else { whole += 1 }
    }
    assert!(whole > 0 && refused > 200, "{whole} streams were accepted, {refused} refused");
}

#[test]
fn an_undamaged_handshake_is_decoded_whole() {
    let (received, error) = decode_within(established, handshake().into_iter().map(Bytes::from).collect());
    assert_eq!((received.len(), error), (9, None));
    assert_eq!(received[0], Frame::Hello(hello().into()));
    assert_eq!(hello().life, life());
}
