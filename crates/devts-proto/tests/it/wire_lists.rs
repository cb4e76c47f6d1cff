//! Tests the splitting of long lists across frames, in-place encoding of event batches, and how much the
//! codec copies and allocates.

use crate::wire_samples::{decode, encode, established, frames, hello, life, seal};
use allocation_counter::measure;
use bytes::Bytes;
use devts_proto::claim::{Claim, TypeEntry, Vector, put_event_header};
use devts_proto::config::{MAX_CLAIMS, MAX_FRAME, MAX_INFO, MAX_NAME, MAX_RUN};
use devts_proto::wire::{self, Body, Frame, Outgoing};
use devts_proto::{Life, NodeId};

const CRC: devts_proto::checksum::Checksum = crc32c::crc32c_append;

/// Decodes `bytes` and asserts that there is no error, which also proves that no frame is oversized.
fn all(bytes: Vec<u8>) -> Vec<Frame> {
    let (frames, error) = decode(established(), [bytes]);
    assert_eq!(error, None);
    frames
}

fn lives(count: u64) -> impl ExactSizeIterator<Item = Life> {
    (1..count as usize + 1)
        .map(|n| Life { node: NodeId::new(n as u64).expect("not zero"), boot: n as u64 + 1 })
}

#[test]
fn long_version_vector_is_split_across_frames() {
    let fit = (MAX_FRAME - 64) / 24; // each entry is a `Life` and a sequence number
    for count in [0, 1, fit as u64 - 1, fit as u64, fit as u64 + 1, 10_000] {
        let vector: Vector = lives(count).map(|life| (life, life.boot * 3)).collect();
        let mut out = Vec::new();
        wire::encode_have(CRC, &mut out, vector.iter().map(|(life, seq)| (*life, *seq)));
        let frames = all(out);
        assert_eq!(frames.len(), vector.len().div_ceil(fit).max(1));
        let have = |frame| if let Frame::Have(have) = frame { have } else { panic!("{frame:?}") };
        assert_eq!(frames.into_iter().flat_map(have).collect::<Vector>(), vector);
    }
}

#[test]
fn long_welcome_is_split_and_last_frame_is_flagged() {
    for (origins, donors) in [(0, 0), (1, 63), (5000, 3), (3, 5000), (9000, 9000)] {
        let baseline: Vec<_> = lives(origins).map(|life| (life, 7)).collect();
        let donors: Vec<_> = lives(donors).map(|life| life.node).collect();
        let mut out = Vec::new();
        wire::encode_welcome(CRC, &mut out, baseline.iter().copied(), &donors);
        let mut all_baseline = vec![];
        let mut all_donors = vec![];
        let mut lasts = vec![];
        for frame in all(out) {
            let Frame::Welcome { baseline, donors, last } = frame else { panic!("{frame:?}") };
            all_baseline.extend(baseline);
            all_donors.extend(donors);
            lasts.push(last);
        }
        assert_eq!((all_baseline, all_donors), (baseline, donors));
        assert_eq!(lasts.iter().position(|last| *last), Some(lasts.len() - 1));
    }
}

fn longest_claim(life: Life) -> Claim {
    Claim {
        life,
        incarnation: u32::MAX,
        revision: u32::MAX,
        left: true,
        ready: true,
        address: "[ffff::ffff]:65535".parse().expect("valid address"),
        kind: "k".repeat(MAX_NAME),
        info: vec![7; MAX_INFO].into(),
    }
}

#[test]
fn many_claims_are_split_by_count_and_by_bytes() {
    let short = |life| Claim { info: Bytes::new(), kind: "kv".into(), ..longest_claim(life) };
    let long: Vec<_> = lives(200).map(longest_claim).collect();
    for (claims, most) in [(long, 14), (lives(200).map(short).collect(), MAX_CLAIMS), (vec![], 0)] {
        let mut out = Vec::new();
        Frame::Members(claims.clone()).encode(CRC, &mut out);
        let frames = all(out);
        let members = |frame| if let Frame::Members(claims) = frame { claims } else { panic!("{frame:?}") };
        let pieces: Vec<Vec<Claim>> = frames.into_iter().map(members).collect();
        assert_eq!(pieces.iter().map(Vec::len).max(), Some(most));
        assert_eq!(pieces.concat(), claims);
    }
}

#[test]
fn long_type_table_is_split_with_consecutive_indices() {
    let entry = |n: usize| TypeEntry { name: format!("{n:064}"), version: 1, shape: n as u64, codec: 0 };
    let entries: Vec<_> = (0..5000).map(entry).collect();
    let first = u16::MAX - 4999;
    let mut out = Vec::new();
    wire::encode_types(CRC, &mut out, life(), first, &entries);
    let mut received = Vec::new();
    for frame in all(out) {
        let Frame::Types { origin, first: at, entries } = frame else { panic!("{frame:?}") };
        assert_eq!((origin, usize::from(at)), (life(), usize::from(first) + received.len()));
        received.extend(entries);
    }
    assert_eq!(received, entries);
}

#[test]
fn frame_encode_splits_long_lists() {
    let claims: Vec<_> = lives(100).map(longest_claim).collect();
    let pieces = all(encode(&Frame::Members(claims.clone()))).into_iter().flat_map(|frame| match frame {
        Frame::Members(claims) => claims,
        other => panic!("{other:?}"),
    });
    assert_eq!(pieces.collect::<Vec<_>>(), claims);
    let welcome = Frame::Welcome { baseline: vec![], donors: vec![life().node], last: false };
    assert_eq!(all(encode(&welcome)), [welcome]);
}

/// Returns the largest batch of events with bodies of `body` bytes that fits into one frame, and its event
/// count.
fn full_run(body: usize) -> (u32, Vec<u8>) {
    let mut count = 0;
    let mut events = Vec::new();
    while events.len() + 6 + body <= MAX_RUN {
        put_event_header(&mut events, body as u32, 3);
        events.resize(events.len() + body, 0xab);
        count += 1;
    }
    (count, events)
}

#[test]
fn incremental_and_one_shot_run_encodings_match() {
    let (count, events) = full_run(16);
    let mut at_once = b"before".to_vec();
    let mut in_place = b"before".to_vec();
    wire::encode_run(CRC, &mut at_once, life(), 12, count, &events);
    let run = wire::begin_run(&mut in_place, life(), 12);
    events.chunks(22).for_each(|event| in_place.extend_from_slice(event));
    run.finish(CRC, &mut in_place, count);
    assert_eq!(at_once, in_place);
    assert!(at_once.len() - 10 <= MAX_FRAME);
    let run = Frame::Run { origin: life(), first: 12, count, events: events.into() };
    assert_eq!(all(at_once.split_off(6)), [run]);
}

#[test]
fn borrowed_bodies_are_encoded_like_copied_ones() {
    let (count, events) = full_run(4000);
    let events = Bytes::from(events);
    let sum = |head: &[u8], rest: &[u8]| CRC(CRC(0, head), rest);
    let body = Body { bytes: &events, memory: Some(&events) };
    let mut copied = Vec::new();
    let mut borrowed = Outgoing::default();
    for at in 1..=2 {
        wire::encode_run(CRC, &mut copied, life(), at, count, &events);
        wire::put_run(&mut borrowed, life(), at, count, body, sum);
        wire::encode_fragment(CRC, &mut copied, life(), at, 1 << 20, 5, &events);
        wire::put_fragment(CRC, &mut borrowed, life(), at, (1 << 20, 5), body);
    }
    assert_eq!(borrowed.copy_rest(0), copied);
    assert_eq!(
        borrowed.rest(0).filter(|part| part.as_ptr_range().end == events.as_ptr_range().end).count(),
        4
    );
}

#[test]
fn maximum_size_frames_are_accepted() {
    let bytes = vec![1; MAX_RUN];
    let mut out = Vec::new();
    wire::encode_run(CRC, &mut out, life(), 1, 1, &bytes);
    wire::encode_fragment(CRC, &mut out, life(), 1, u32::MAX, 5, &bytes);
    wire::encode_data(CRC, &mut out, 2, 1 << 40, &bytes);
    assert_eq!(all(out).len(), 3);
    let mut longest = hello();
    longest.kind = "k".repeat(MAX_NAME);
    longest.address = "[ffff::ffff]:65535".parse().expect("valid address");
    let longest = Frame::Hello(longest.into());
    let decoder = devts_proto::wire::Decoder::new(CRC);
    assert_eq!(decode(decoder, [encode(&longest)]), (vec![longest], None));
    assert_eq!(all(seal(0xC0, &[0; MAX_FRAME - 5])), [Frame::Skipped(0xC0)]);
}

#[test]
fn bodies_within_one_chunk_are_not_copied() {
    let (count, events) = full_run(64);
    let mut out = encode(&Frame::Heartbeat);
    wire::encode_run(CRC, &mut out, life(), 1, count, &events);
    wire::encode_data(CRC, &mut out, 0, 0, &events);
    wire::encode_fragment(CRC, &mut out, life(), 2, 1 << 20, 0, &events);
    let chunk = Bytes::from(out);
    let (frames, error) = decode(established(), [chunk.clone()]);
    assert_eq!((frames.len(), error), (4, None));
    for frame in &frames[1..] {
        let (Frame::Run { events: bytes, .. } | Frame::Data { bytes, .. } | Frame::Fragment { bytes, .. }) =
            frame
        else {
            panic!("{frame:?}")
        };
        assert!(chunk.as_ptr_range().contains(&bytes.as_ptr()));
    }
}

#[test]
fn claims_do_not_keep_received_memory_alive() {
    let members = frames().into_iter().find(|frame| matches!(frame, Frame::Members(_))).unwrap();
    let chunk = Bytes::from(encode(&members));
    assert_eq!(decode(established(), [chunk.clone()]), (vec![members], None));
    assert!(chunk.is_unique());
}

#[test]
fn decoding_fixed_size_frames_does_not_allocate() {
    let small = |frame: &Frame| {
        let tag = frame.tag();
        (8..18).contains(&tag) || tag == 3
    };
    let small: Vec<Frame> = frames().into_iter().filter(small).collect();
    let chunk = Bytes::from(small.iter().flat_map(encode).collect::<Vec<u8>>());
    let _shared = chunk.clone(); // The first clone allocates the reference count.
    let mut decoder = established();
    let mut count = 0;
    let used = measure(|| {
        decoder.push(chunk.clone());
        while let Ok(Some(_)) = decoder.next() {
            count += 1;
        }
    });
    assert_eq!((count, used.count_total), (small.len(), 0));
}

#[test]
fn frame_split_across_chunks_is_copied_once() {
    let (count, events) = full_run(1000);
    let mut out = Vec::new();
    wire::encode_run(CRC, &mut out, life(), 1, count, &events);
    let pieces = [Bytes::copy_from_slice(&out[..40_000]), Bytes::copy_from_slice(&out[40_000..])];
    let mut decoder = established();
    let used = measure(|| {
        for piece in &pieces {
            decoder.push(piece.clone());
            assert!(decoder.next().is_ok());
        }
    });
    assert!(used.bytes_total <= out.len() as u64 + 128, "{} bytes for {}", used.bytes_total, out.len());
}
