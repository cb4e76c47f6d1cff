//! Tests that a malformed frame produces a typed error, allocates almost nothing, and never decodes as a
//! frame that was not sent.

use crate::wire_samples::{decode, encode, established, frames, fresh, hello, life, piped, seal};
use allocation_counter::measure;
use bytes::Bytes;
use devts_proto::NodeId;
use devts_proto::codec::CodecError;
use devts_proto::config::{MAX_FRAME, MAX_GREETING};
use devts_proto::rng::Rng;
use devts_proto::wire::{DecodeError, Decoder, Frame, LONGEST_WAY, Piped, Route};

/// Feeds `bytes` to the decoder one at a time. Returns the error, if any, and the number of bytes consumed.
fn first_error(mut decoder: Decoder, bytes: &[u8]) -> (Option<DecodeError>, usize) {
    for (at, byte) in bytes.iter().enumerate() {
        decoder.push(Bytes::copy_from_slice(&[*byte]));
        if let Err(error) = decoder.next() {
            return (Some(error), at + 1);
        }
    }
    (None, bytes.len())
}

#[test]
fn a_length_above_the_limit_is_refused_without_an_allocation() {
    for (decoder, max) in [(fresh as fn() -> Decoder, MAX_GREETING), (established, MAX_FRAME)] {
        for len in [u32::MAX, 1 << 31, max as u32 + 1] {
            let error = DecodeError::FrameTooLarge { len: len as usize, max };
            let bytes = Bytes::from(len.to_le_bytes().to_vec());
            let _shared = bytes.clone(); // The first clone allocates the reference count.
            let used = measure(|| assert_eq!(decode(decoder(), [bytes.clone()]), (vec![], Some(error))));
            assert_eq!(used.bytes_total, 0, "a length of {len} allocated");
            assert_eq!(first_error(decoder(), &len.to_le_bytes()), (Some(error), 4));
        }
    }
}

#[test]
fn memory_for_a_frame_grows_with_the_received_bytes() {
    let mut decoder = established();
    let used = measure(|| {
        decoder.push(Bytes::from_static(&[0, 0, 1, 0, 9]));
        for _ in 0..100 {
            assert_eq!(decoder.next(), Ok(None));
            decoder.push(Bytes::from_static(b"ten bytes."));
        }
    });
    assert!(used.bytes_max <= 4 * 1005, "{} bytes for 1005", used.bytes_max);
}

#[test]
fn frames_without_a_whole_header_are_refused() {
    for len in 0..5u8 {
        let error = DecodeError::FrameTooShort { len: len.into() };
        for decoder in [fresh(), established()] {
            assert_eq!(decode(decoder, [vec![len, 0, 0, 0]]), (vec![], Some(error)));
        }
    }
}

#[test]
fn bodies_that_are_too_short_or_too_long_are_refused() {
    for frame in frames() {
        let tag = frame.tag();
        let bytes = encode(&frame);
        let body = &bytes[5..bytes.len() - 4];
        // A trailing variable-length field accepts any length, so only the fixed prefix can be too short.
        let piece = matches!(frame, Frame::Pipe { what: Piped::Bytes { .. }, .. });
        let open = piece || matches!(frame, Frame::Run { .. } | Frame::Fragment { .. } | Frame::Data { .. });
        let fixed = if open { 9 } else { body.len() };
        for len in 0..fixed {
            let (none, error) = decode(established(), [seal(tag, &body[..len])]);
            assert_eq!(none, []);
            assert!(matches!(error, Some(DecodeError::Body { frame, .. }) if frame == tag), "{frame:?}");
        }
        let longer = [body, b"x"].concat();
        let error = DecodeError::Body { frame: tag, error: CodecError::Trailing };
        assert!(open || decode(established(), [seal(tag, &longer)]) == (vec![], Some(error)), "{frame:?}");
    }
}

#[test]
fn frames_are_decoded_at_any_split() {
    let sent = frames();
    let stream: Vec<u8> = sent.iter().flat_map(encode).collect();
    for at in 0..=stream.len() {
        let chunks = [stream[..at].to_vec(), stream[at..].to_vec()];
        assert_eq!(decode(established(), chunks), (sent.clone(), None), "split at {at}");
    }
    for size in 1..64 {
        let chunks = stream.chunks(size).map(Bytes::copy_from_slice);
        assert_eq!(decode(established(), chunks), (sent.clone(), None), "in pieces of {size}");
    }
}

#[test]
fn chunks_can_be_pushed_before_earlier_ones_are_decoded() {
    let sent = frames();
    let stream: Vec<u8> = sent.iter().flat_map(encode).collect();
    let mut decoder = established();
    stream.chunks(7).for_each(|chunk| decoder.push(Bytes::copy_from_slice(chunk)));
    assert_eq!(decode(decoder, [Bytes::new()]), (sent, None));
}

#[test]
fn a_thousand_frames_are_decoded_from_one_chunk() {
    let sent: Vec<Frame> = frames().into_iter().cycle().take(1000).collect();
    let stream: Vec<u8> = sent.iter().flat_map(encode).collect();
    assert_eq!(decode(established(), [stream]), (sent, None));
}

#[test]
fn unknown_frames_are_refused_and_unknown_hints_skipped() {
    for tag in (27..0xC0).chain([0]) {
        let error = DecodeError::UnknownFrame(tag);
        assert_eq!(decode(established(), [seal(tag, b"what")]), (vec![], Some(error)));
    }
    for tag in 0xC0..=0xFF {
        let bytes = [seal(tag, b"a hint"), encode(&Frame::Heartbeat)];
        assert_eq!(decode(established(), bytes), (vec![Frame::Skipped(tag), Frame::Heartbeat], None));
    }
}

#[test]
fn a_flipped_bit_gives_an_error_and_no_frame() {
    // Append enough data to satisfy any length that a flipped bit could produce.
    let follows = Bytes::from(encode(&Frame::Heartbeat).repeat(MAX_FRAME / 9 + 1));
    for frame in frames() {
        let bytes = encode(&frame);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let (yielded, error) = decode(established(), [flipped.into(), follows.clone()]);
            assert!(yielded.is_empty() && error.is_some(), "bit {bit} of {frame:?}: {yielded:?}");
        }
    }
}

#[test]
fn a_decoder_repeats_its_first_error() {
    let mut damaged = encode(&Frame::Heartbeat);
    damaged[5] ^= 1;
    let mut decoder = established();
    decoder.push(damaged.into());
    for _ in 0..3 {
        assert_eq!(decoder.next(), Err(DecodeError::Checksum));
        decoder.push(encode(&Frame::Heartbeat).into());
    }
}

#[test]
fn foreign_protocols_are_recognized_after_four_bytes() {
    let protocols: &[&[u8]] = &[
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        b"POST /store HTTP/1.1\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n",
        b"\r\n\r\n\0\r\nQUIT\n",
        b"SSH-2.0-OpenSSH_9.9\r\n",
        b"EHLO localhost\r\n",
        b"*1\r\n$4\r\nPING\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"\x16\x03\x03\x00\xf7\x01\x00\x00\xf3\x03\x03",
    ];
    for protocol in protocols {
        assert_eq!(first_error(fresh(), protocol), (Some(DecodeError::NotDevts), 4), "{protocol:?}");
        assert_eq!(decode(fresh(), [protocol.to_vec()]), (vec![], Some(DecodeError::NotDevts)));
    }
}

#[test]
fn the_first_frame_must_be_a_hello_or_a_refusal() {
    let assert_not_devts = |bytes: &[u8], at| {
        assert_eq!(first_error(fresh(), bytes), (Some(DecodeError::NotDevts), at));
        assert_eq!(decode(fresh(), [bytes.to_vec()]), (vec![], Some(DecodeError::NotDevts)));
    };
    assert_not_devts(&encode(&Frame::Heartbeat), 5);
    assert_not_devts(&seal(0xC0, b"hint"), 5);
    assert_not_devts(&seal(1, b"devil, and so on"), 9);
    let refusal = &frames()[2];
    assert_eq!(decode(fresh(), [encode(refusal)]), (vec![refusal.clone()], None));
}

#[test]
fn random_bytes_are_refused_within_eleven_bytes() {
    let mut rng = Rng::new(6);
    for _ in 0..2000 {
        let noise: Vec<u8> = (0..64).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        let (error, after) = first_error(fresh(), &noise);
        assert!(error.is_some() && after <= 11, "{after} bytes of {noise:?}");
    }
}

#[test]
fn input_is_limited_until_handshake_completes() {
    let hello_bytes = encode(&Frame::Hello(hello().into()));
    let fit = MAX_GREETING / hello_bytes.len();
    let stream = Bytes::from(hello_bytes.repeat(fit + 1));
    let (frames, error) = decode(fresh(), [stream.clone()]);
    assert_eq!((frames.len(), error), (fit, Some(DecodeError::GreetingTooLong)));

    let mut decoder = fresh();
    decoder.push(stream);
    assert_eq!(decoder.next(), Ok(Some(Frame::Hello(hello().into()))));
    decoder.greeted();
    assert_eq!(decode(decoder, [Bytes::new()]).0.len(), fit);
}

/// Returns the error for a frame with this type and body, and asserts that decoding allocates little memory.
fn refused(tag: u8, body: &[u8]) -> CodecError {
    let frame = Bytes::from(seal(tag, body));
    let mut error = None;
    let used = measure(|| error = decode(established(), [frame.clone()]).1);
    assert!(used.bytes_max <= 4 * frame.len() as u64 + 64, "{} bytes for type {tag}", used.bytes_max);
    match error {
        Some(DecodeError::Body { error, .. }) => error,
        other => panic!("type {tag} gave {other:?}"),
    }
}

#[test]
fn bogus_list_lengths_are_rejected_without_allocating() {
    let origin = [life().node.get().to_le_bytes(), life().boot.to_le_bytes()].concat();
    let before: [(u8, &[u8], &[u8]); 4] =
        [(4, &[1], b""), (5, b"", b""), (6, &[&origin[..], &[0, 0]].concat(), b""), (7, b"", b"")];
    let counts: [&[u8]; 4] = [
        &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], // 2^64 - 1
        &[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10],       // 2^60
        &[0xff, 0xff, 0xff, 0xff, 0x0f],                               // 2^32 - 1
        &[50],
    ];
    for (tag, head, tail) in before {
        for count in counts {
            let error = refused(tag, &[head, count, &[1; 100], tail].concat());
            assert!(
                matches!(error, CodecError::Invalid(field) if field.ends_with("count")),
                "{tag}: {error}"
            );
        }
    }
    assert_eq!(refused(4, &[1, 0, 0xff, 0xff, 0x0f]), CodecError::Invalid("donor count"));
    assert_eq!(refused(7, &[0x80; 11]), CodecError::Invalid("varint"));
}

#[test]
fn a_frame_with_too_many_claims_is_refused() {
    let claims = encode(&frames()[6]);
    let truncated_claim = &claims[6..40]; // Truncated inside the first claim's address, so the count must be checked first.
    assert_eq!(
        refused(5, &[&[65], &truncated_claim.repeat(66)[..]].concat()),
        CodecError::Invalid("claim count")
    );
}

fn numbers(parts: &[&[u8]]) -> Vec<u8> {
    let mut body = [life().node.get().to_le_bytes(), life().boot.to_le_bytes()].concat();
    parts.iter().for_each(|part| body.extend_from_slice(part));
    body
}

#[test]
fn invalid_runs_fragments_and_offsets_are_refused() {
    let run = |first: u64, count: u32, events: &[u8]| {
        refused(9, &numbers(&[&first.to_le_bytes(), &count.to_le_bytes(), events]))
    };
    assert_eq!(run(0, 1, &[0; 6]), CodecError::Invalid("first event"));
    assert_eq!(run(u64::MAX, 1, &[0; 6]), CodecError::Invalid("first event"));
    assert_eq!(run(1, 0, &[0; 6]), CodecError::Invalid("event count"));
    assert_eq!(run(1, 2, &[0; 11]), CodecError::Invalid("event count"));
    assert_eq!(run(1, u32::MAX, &[0; 12]), CodecError::Invalid("event count"));
    let fragment = |seq: u64, total: u32, offset: u32, bytes: &[u8]| {
        refused(10, &numbers(&[&seq.to_le_bytes(), &total.to_le_bytes(), &offset.to_le_bytes(), bytes]))
    };
    assert_eq!(fragment(0, 9, 0, b"abc"), CodecError::Invalid("sequence number"));
    assert_eq!(fragment(1, 9, 7, b"abc"), CodecError::Invalid("fragment offset"));
    assert_eq!(fragment(1, 9, u32::MAX, b"abc"), CodecError::Invalid("fragment offset"));
    assert_eq!(fragment(1, 9, 0, b""), CodecError::Invalid("fragment offset"));
    let data = |lane: u8, offset: u64| refused(14, &[&[lane][..], &offset.to_le_bytes(), b"abc"].concat());
    assert_eq!(data(3, 0), CodecError::Invalid("lane"));
    assert_eq!(data(0, u64::MAX - 2), CodecError::Invalid("lane offset"));
}

#[test]
fn type_and_refusal_fields_out_of_range_are_refused() {
    let types = |name: &[u8]| {
        let entry = [&[1, name.len() as u8][..], name, &[0; 11]].concat();
        refused(6, &numbers(&[&[0, 0], &entry]))
    };
    for name in [&b"Upper"[..], b"sl/ash", b"nul\0", "\u{e9}t\u{e9}".as_bytes(), &[b'a'; 65], b""] {
        assert!(matches!(types(name), CodecError::Invalid("type name" | "type count")), "{name:?}");
    }
    let beyond = [&[0xff, 0xff, 2][..], &[1, b'a', 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0].repeat(2)].concat();
    assert_eq!(refused(6, &numbers(&[&beyond])), CodecError::Invalid("type count"));
    assert_eq!(refused(2, &[1, 1, 0, 1, 0, 2, 0xc3, 0x28]), CodecError::Invalid("refusal text"));
    assert_eq!(refused(3, &[2; 50]), CodecError::Invalid("down"));
    assert_eq!(refused(4, &[2, 0, 0]), CodecError::Invalid("last"));
    assert_eq!(refused(8, &[0; 24]), CodecError::Invalid("node id"));
}

/// Reports are delta-encoded: each omits the fields that it shares with the previous report.
#[test]
fn reports_that_omit_too_many_fields_are_refused() {
    let whole = [&[0][..], &[1; 16], &[1], &[2; 16], &[0; 4]].concat();
    let after =
        |count: u8, whole: &[u8], flags| refused(22, &[&[count][..], whole, &[flags], &[1; 40]].concat());
    for flags in [4, 8, 12] {
        assert_eq!(after(1, &[], flags), CodecError::Invalid("report flags"), "there is no previous report");
    }
    assert_eq!(after(2, &whole, 12), CodecError::Invalid("report flags"), "all fields are omitted");
    assert_eq!(after(2, &whole, 16), CodecError::Invalid("report flags"));
}

#[test]
fn hello_frames_with_fields_out_of_range_are_refused() {
    let bytes = encode(&Frame::Hello(hello().into()));
    let body = &bytes[5..bytes.len() - 4];
    let with = |at: usize, value: u8| {
        let mut body = body.to_vec();
        body[at] = value;
        refused(1, &body)
    };
    assert_eq!(with(0, b'D'), CodecError::Invalid("magic"));
    assert_eq!(with(6, 9), CodecError::Invalid("version range"));
    assert_eq!(with(42, 4), CodecError::Invalid("hello flags"));
    assert_eq!(with(91, 5), CodecError::Invalid("address family"));
    assert_eq!(with(98, 9), CodecError::Truncated);
    let mut no_dialer = body.to_vec();
    no_dialer[59..67].fill(0);
    assert_eq!(refused(1, &no_dialer), CodecError::Invalid("last link"));
}

/// Encodes the body of a tunnel frame without validating its path.
fn tunnel_body(way: &[u64], at: u8, rest: &[u8]) -> Vec<u8> {
    let mut body = vec![way.len() as u8];
    way.iter().for_each(|node| body.extend_from_slice(&node.to_le_bytes()));
    body.push(at);
    body.extend_from_slice(&7u64.to_le_bytes());
    body.push(6);
    body.extend_from_slice(rest);
    body
}

fn is_refused(tag: u8, body: &[u8]) -> bool {
    matches!(decode(established(), [seal(tag, body)]), (none, Some(DecodeError::Body { .. })) if none.is_empty())
}

#[test]
fn invalid_tunnel_paths_are_refused() {
    let longest: Vec<u64> = (1..=LONGEST_WAY as u64).collect();
    let too_long: Vec<u64> = (1..=LONGEST_WAY as u64 + 1).collect();
    let chunk = |way: &[u64], at| is_refused(19, &tunnel_body(way, at, b"\0x"));
    assert!(!chunk(&[1, 2, 3], 1) && !chunk(&longest, 15) && !chunk(&longest, 0x80));
    assert!(chunk(&[], 0) && chunk(&[1], 0) && chunk(&[1, 2], 1), "no relay between the ends");
    assert!(chunk(&too_long, 1), "too long");
    assert!(chunk(&[1, 2, 1], 1) && chunk(&[1, 2, 3, 2], 1), "a loop");
    assert!(chunk(&[1, 0, 3], 1), "no valid node id");
    assert!(chunk(&[1, 2, 3], 0) && chunk(&[1, 2, 3], 0x82), "no sender");
    assert!(chunk(&[1, 2, 3], 3) && chunk(&[1, 2, 3], 0x83) && chunk(&[1, 2, 3], 127), "no receiver");
    assert!(is_refused(19, &tunnel_body(&[1, 2, 3], 1, b"\0")), "an empty chunk");
    let end = [[0xff; 9].as_slice(), b"\x01x"].concat();
    assert!(is_refused(19, &tunnel_body(&[1, 2, 3], 1, &end)), "a chunk beyond the last offset");
    for ends in [1, 3, 4, 255] {
        assert!(
            is_refused(20, &tunnel_body(&[1, 2, 3], 1, &[ends])),
            "the broken hop must be a relay on the path"
        );
    }
    assert!(!is_refused(20, &tunnel_body(&[1, 2, 3], 1, &[2])));
}

/// Each hop advances to the next node on the path, so a frame travels at most fifteen hops.
#[test]
fn tunnel_route_can_be_followed_in_both_directions() {
    let Frame::Pipe { route, .. } = piped(1, false, Piped::Credit { upto: 0 }) else {
        panic!("a tunnel frame")
    };
    let node = |at: usize| route.way.get(at).copied();
    let steps = |route: Route| -> Vec<(Option<NodeId>, Option<NodeId>)> {
        std::iter::successors(Some(route), Route::next).map(|at| (at.sender(), at.receiver())).collect()
    };
    assert_eq!(steps(route.clone()), [(node(0), node(1)), (node(1), node(2)), (node(2), node(3))]);
    let back = Route { at: 2, back: true, ..route.clone() };
    assert_eq!(steps(back.clone()), [(node(3), node(2)), (node(2), node(1)), (node(1), node(0))]);
    let answer = back.reversed().expect("the route has a sender");
    assert_eq!((answer.sender(), answer.receiver(), answer.back), (node(2), node(3), false));
}
