//! Tests edge cases of the event history: gaps, duplicates, malformed batches, sequence number overflow and
//! the memory limit.

use bytes::Bytes;
use devts_proto::claim::{RunMark, Vector, put_event_header};
use devts_proto::config::MAX_RUN;
use devts_proto::history::{Accepted, Cursor, FragmentAccepted, History, LAST_SEQUENCE, Piece};
use devts_proto::id::{Life, NodeId};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

fn life(number: u64) -> Life {
    Life { node: NodeId::new(number).expect("not zero"), boot: 1 }
}

fn history(bound: usize) -> History {
    History::new(life(1), bound, 16 * MIB)
}

/// Encodes `count` events with bodies of `len` bytes.
fn events(count: usize, len: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for _ in 0..count {
        put_event_header(&mut out, len as u32, 7);
        out.resize(out.len() + len, 0xAB);
    }
    out
}

fn run(count: usize, len: usize) -> Bytes {
    Bytes::from(events(count, len))
}

fn append(history: &mut History, count: usize, len: usize) -> u64 {
    history.append(&[RunMark { start: 0, count: count as u32 }], &mut events(count, len))
}

fn deliver(first: u64, count: u32, events: Bytes) -> Accepted {
    Accepted::Deliver { first, count, events }
}

#[test]
fn out_of_order_run_is_not_delivered() {
    let mut history = history(MIB);
    let origin = life(2);
    assert_eq!(history.accept(origin, 1, 5, &run(5, 3)), deliver(1, 5, run(5, 3)));
    assert_eq!(history.accept(origin, 7, 1, &run(1, 3)), Accepted::Early { next: 6 });
    assert_eq!(history.position(origin), 5);
    assert_eq!(history.accept(origin, 6, 2, &run(2, 3)), deliver(6, 2, run(2, 3)));
    assert_eq!(history.accept(origin, 7, 1, &run(1, 3)), Accepted::Known);
}

#[test]
fn stored_events_of_any_length_are_kept_in_runs_and_fragments() {
    let mut history = history(16 * MIB);
    let origin = life(2);
    let stored = [events(2000, 100), events(1, MAX_RUN), events(3, 3)].concat();
    assert!(history.restore(origin, 1, 2004, &stored));
    assert!(history.restore(origin, 2003, 4, &events(4, 3)), "an overlap of two known events is accepted");
    assert!(!history.restore(origin, 2008, 1, &events(1, 3)), "event 2007 is missing");
    assert!(!history.restore(origin, 2007, 2, &events(1, 3)), "the count exceeds the number of events");
    let mut cursor = Cursor::at(1);
    let mut read = Vec::new();
    loop {
        match history.read(origin, &mut cursor, usize::MAX) {
            Piece::Run { events, .. } => read.extend_from_slice(events),
            Piece::Fragment { bytes, .. } => read.extend_from_slice(bytes),
            Piece::End => break,
            other => panic!("{other:?}"),
        }
    }
    assert!(read == [stored, events(2, 3)].concat());
}

#[test]
fn out_of_order_fragments_are_not_buffered() {
    let mut history = history(MIB);
    let origin = life(2);
    let part = Bytes::from(vec![0; 1000]);
    let early = FragmentAccepted::Early { next: 1 };
    assert_eq!(history.accept_fragment(origin, 2, 100_000, 0, &part), early);
    assert_eq!(history.accept_fragment(origin, 1, 100_000, 50, &part), early);
    assert!(!history.knows(origin), "no part of the event is retained");
    assert_eq!(history.bytes(), 0);
}

#[test]
fn remote_sequence_numbers_do_not_wrap() {
    let mut history = history(MIB);
    let origin = life(2);
    history.skip_to(origin, LAST_SEQUENCE - 2);
    assert_eq!(history.accept(origin, LAST_SEQUENCE - 1, 3, &run(3, 0)), Accepted::Malformed);
    assert_eq!(
        history.accept(origin, LAST_SEQUENCE - 1, 2, &run(2, 0)),
        deliver(LAST_SEQUENCE - 1, 2, run(2, 0))
    );
    assert_eq!(history.accept(origin, u64::MAX, 1, &run(1, 0)), Accepted::Malformed);
    assert_eq!(history.accept(origin, u64::MAX, u32::MAX, &run(1, 0)), Accepted::Malformed);
    let part = Bytes::from(events(1, 70_000)).slice(..1000);
    assert_eq!(history.accept_fragment(origin, u64::MAX, 70_006, 0, &part), FragmentAccepted::Malformed);
    let mut cursor = Cursor::at(LAST_SEQUENCE - 1);
    assert!(matches!(history.read(origin, &mut cursor, MAX_RUN), Piece::Run { count: 2, .. }));
    assert_eq!(history.read(origin, &mut cursor, MAX_RUN), Piece::End);
    history.skip_to(origin, u64::MAX);
    assert_eq!(history.position(origin), LAST_SEQUENCE);
    assert_eq!(history.read(origin, &mut Cursor::at(u64::MAX), MAX_RUN), Piece::End);
}

#[test]
fn local_sequence_numbers_do_not_wrap() {
    let mut history = history(MIB);
    history.skip_to(life(1), LAST_SEQUENCE - 2);
    assert_eq!(append(&mut history, 3, 1), LAST_SEQUENCE - 2, "an overflowing batch is rejected entirely");
    assert_eq!(append(&mut history, 2, 1), LAST_SEQUENCE);
    assert_eq!(history.numbers_left(), 0);
    assert_eq!(append(&mut history, 1, 1), LAST_SEQUENCE);
}

#[test]
fn only_new_suffix_of_overlapping_run_is_delivered() {
    let mut history = history(MIB);
    let origin = life(2);
    history.accept(origin, 1, 3, &run(3, 10));
    let mut more = events(2, 10);
    more.extend(events(2, 20));
    assert_eq!(history.accept(origin, 2, 4, &Bytes::from(more)), deliver(4, 2, run(2, 20)));
}

#[test]
fn malformed_runs_are_rejected_without_side_effects() {
    let mut history = history(MIB);
    let origin = life(2);
    let good = run(3, 10);
    let malformed: [(u64, u32, Bytes); 8] = [
        (1, 2, good.clone()),
        (1, 4, good.clone()),
        (1, u32::MAX, good.clone()),
        (1, 3, good.slice(..good.len() - 1)),
        (1, 0, Bytes::new()),
        (0, 3, good.clone()),
        (1, 1, Bytes::from_static(&[0xFF; 64])),
        (1, 1, run(1, MAX_RUN)),
    ];
    for (first, count, bytes) in malformed {
        assert_eq!(history.accept(origin, first, count, &bytes), Accepted::Malformed, "{first} {count}");
    }
    assert!(!history.knows(origin));
    assert_eq!(history.accept(origin, 1, 3, &good), deliver(1, 3, good));
}

#[test]
fn peer_cannot_inject_events_for_local_origin() {
    let mut history = history(MIB);
    append(&mut history, 2, 5);
    assert_eq!(history.accept(life(1), 1, 2, &run(2, 5)), Accepted::Known);
    assert_eq!(history.accept(life(1), 2, 2, &run(2, 5)), Accepted::Malformed);
    let part = Bytes::from_static(&[0; 10]);
    assert_eq!(history.accept_fragment(life(1), 3, 70_000, 0, &part), FragmentAccepted::Malformed);
}

#[test]
fn a_large_event_is_assembled_from_the_fragments_of_several_links() {
    let mut history = history(MIB);
    let origin = life(2);
    let event = Bytes::from(events(1, 200_000));
    let total = event.len() as u32;
    let add = |history: &mut History, from: usize, to: usize| {
        history.accept_fragment(origin, 1, total, from as u32, &event.slice(from..to))
    };
    let more = |missing: usize| FragmentAccepted::More { missing };
    assert_eq!(add(&mut history, 0, 60_000), more(140_006));
    assert!(
        history.bytes() <= 120_000,
        "memory grows with the received bytes, not with the announced length"
    );
    assert_eq!(add(&mut history, 70_000, 80_000), FragmentAccepted::Early { next: 1 });
    assert_eq!(add(&mut history, 0, 50_000), more(140_006), "another link starts at the beginning");
    assert_eq!(add(&mut history, 50_000, 100_000), more(100_006), "overlapping fragments extend the event");
    let delivered = FragmentAccepted::Deliver { first: 1, count: 1, events: event.clone() };
    assert_eq!(add(&mut history, 100_000, 200_006), delivered);
    assert_eq!(add(&mut history, 0, 60_000), FragmentAccepted::Known);
    assert_eq!(history.bytes(), event.len());
}

#[test]
fn malformed_fragments_are_rejected() {
    let mut history = history(MIB);
    let origin = life(2);
    let event = Bytes::from(events(1, 100_000));
    let bad = FragmentAccepted::Malformed;
    assert_eq!(history.accept_fragment(origin, 1, u32::MAX, 0, &event.slice(..10)), bad, "too long");
    assert_eq!(history.accept_fragment(origin, 1, 5, 0, &event.slice(..5)), bad, "shorter than any event");
    assert_eq!(
        history.accept_fragment(origin, 1, 100_006, 100_000, &event.slice(..10)),
        bad,
        "past the end of the event"
    );
    assert_eq!(history.accept_fragment(origin, 1, 100_006, 0, &Bytes::new()), bad, "empty fragment");
    assert_eq!(
        history.accept_fragment(origin, 1, 90_000, 0, &event.slice(..90_000)),
        bad,
        "the total contradicts the header"
    );
    assert_eq!((history.bytes(), history.position(origin)), (0, 0));
    let missing = FragmentAccepted::More { missing: 10_006 };
    assert_eq!(history.accept_fragment(origin, 1, 100_006, 0, &event.slice(..90_000)), missing);
    history.skip_to(origin, 1);
    assert_eq!(history.bytes(), 0, "the fragments of a skipped event are freed");
}

#[test]
fn cursor_on_evicted_event_skips_to_first_retained_event() {
    let mut history = history(MIB);
    for _ in 0..8 {
        append(&mut history, 60, 1000);
    }
    history.retire(life(1), 300);
    let floor = history.floor(life(1));
    assert!(floor > 0 && floor <= 300);
    let mut cursor = Cursor::at(1);
    assert_eq!(history.read(life(1), &mut cursor, MAX_RUN), Piece::Gone { next: floor + 1 });
    let piece = history.read(life(1), &mut cursor, MAX_RUN);
    assert!(matches!(piece, Piece::Run { first, .. } if first == floor + 1));
    assert_eq!(history.read(life(1), &mut Cursor::at(0), 10), Piece::Gone { next: floor + 1 });
}

#[test]
fn event_exceeding_write_capacity_is_deferred_or_fragmented() {
    let mut history = history(MIB);
    append(&mut history, 2, 100);
    let mut cursor = Cursor::at(1);
    assert_eq!(history.read(life(1), &mut cursor, 105), Piece::NoRoom);
    assert_eq!(cursor, Cursor::at(1));
    assert!(matches!(history.read(life(1), &mut Cursor::at(0), 200), Piece::Run { first: 1, .. }));
    assert!(matches!(history.read(life(1), &mut cursor, 106), Piece::Run { first: 1, count: 1, .. }));
    append(&mut history, 1, MAX_RUN);
    let mut cursor = Cursor::at(3);
    assert_eq!(history.read(life(1), &mut cursor, 0), Piece::NoRoom);
    let piece = history.read(life(1), &mut cursor, usize::MAX);
    assert!(matches!(piece, Piece::Fragment { seq: 3, offset: 0, bytes, .. } if bytes.len() < MAX_RUN));
    assert_ne!(cursor.offset, 0);
}

#[test]
fn received_run_of_large_events_is_not_copied() {
    let mut history = history(1 << 20);
    let long = run(14, 4000);
    let short = run(14, 40);
    assert_eq!(history.accept(life(2), 1, 14, &long), deliver(1, 14, long.clone()));
    assert_eq!(history.accept(life(2), 15, 14, &short), deliver(15, 14, short.clone()));
    let mut cursor = Cursor::at(3);
    let Piece::Run { first: 3, count: 12, events } = history.read(life(2), &mut cursor, MAX_RUN) else {
        panic!()
    };
    assert!(core::ptr::eq(events, &long[long.len() / 7..]), "the run must not be copied");
    let Piece::Run { first: 15, count: 14, events } = history.read(life(2), &mut cursor, MAX_RUN) else {
        panic!()
    };
    assert!(events == short && !core::ptr::eq(events, &short[..]));
    let mut cursor = Cursor::at(1);
    let Piece::Run { first: 1, count: 2, .. } = history.read(life(2), &mut cursor, 9000) else { panic!() };
    assert!(matches!(history.read(life(2), &mut cursor, 4000), Piece::NoRoom));
    assert_eq!(history.bytes_after(life(2), 14), short.len() as u64);
}

#[test]
fn small_batches_are_read_as_one_run() {
    let mut history = history(MIB);
    for _ in 0..1000 {
        append(&mut history, 3, 10);
    }
    let piece = history.read(life(1), &mut Cursor::at(4), MAX_RUN);
    assert_eq!(piece, Piece::Run { first: 4, count: 2997, events: &events(2997, 10) });
    assert_eq!(history.bytes_after(life(1), 3000), 0);
    assert_eq!(history.bytes_after(life(1), 0), 3000 * 16);
    let behind = history.bytes_after(life(1), 2000) as usize;
    assert!((1000 * 16..1000 * 16 + 2 * KIB).contains(&behind), "{behind} is rounded up to a batch");
}

#[test]
fn an_origin_with_one_event_uses_little_memory() {
    let mut history = history(MIB);
    for number in 2..66 {
        history.accept(life(number), 1, 1, &run(1, 16));
    }
    assert!(history.bytes() < 300 * KIB, "{}", history.bytes());
    assert_eq!(history.vector().len(), 65, "the vector includes the local origin");
}

#[test]
fn large_local_batch_is_not_copied() {
    let mut history = history(MIB);
    let mut append = |marks: &[(usize, u32)], mut bytes: Vec<u8>| {
        let marks = marks.iter().map(|(start, count)| RunMark { start: *start, count: *count });
        let all = bytes.clone();
        let before = history.position(life(1));
        history.append(&marks.collect::<Vec<_>>(), &mut bytes);
        let mut cursor = Cursor::at(before + 1);
        let mut read = Vec::new();
        while let Piece::Run { events, .. } = history.read(life(1), &mut cursor, MAX_RUN) {
            read.extend_from_slice(events);
        }
        assert!(read == all, "the events are the same, copied or not");
        (history.memory(life(1), before + 1).is_some(), bytes.is_empty())
    };
    let run = 15 * 4006;
    assert_eq!(
        append(&[(0, 15), (run, 5)], events(20, 4000)),
        (true, true),
        "a large batch is shared, including its short second run"
    );
    assert_eq!(append(&[(0, 10)], events(10, 4000)), (false, false), "a short batch is copied");
    assert_eq!(
        append(&[(0, 600)], events(600, 100)),
        (true, true),
        "a large batch of small events is shared"
    );
    let mut oversized = Vec::with_capacity(4 * run);
    oversized.extend(events(15, 4000));
    assert_eq!(append(&[(0, 15)], oversized), (false, false), "a batch with much spare capacity is copied");
    assert_eq!(history.position(life(1)), 20 + 10 + 600 + 15);
}

#[test]
fn buffers_of_local_events_are_reused() {
    for writes in [false, true] {
        let mut history = history(MIB);
        let mut buffer = Vec::with_capacity(256 * KIB);
        let place = buffer.as_ptr();
        // Each batch is larger than what the history retains, so the second batch replaces the first.
        let mut pass = |buffer: &mut Vec<u8>| {
            buffer.extend(events(50, 4000));
            let marks = [(0, 15), (15 * 4006, 15), (30 * 4006, 20)];
            let last = history.append(&marks.map(|(start, count)| RunMark { start, count }), buffer);
            assert_eq!(buffer.len(), 0);
            let memory = history.memory(life(1), last).cloned();
            history.retire(life(1), last);
            memory.expect("the batch is shared, not copied")
        };
        let written = writes.then_some(pass(&mut buffer)); // simulates a link that is still writing it
        assert_eq!(buffer.capacity(), 0, "no buffer was available for reuse yet");
        pass(&mut buffer);
        pass(&mut buffer);
        assert_eq!((buffer.as_ptr(), buffer.capacity()) == (place, 256 * KIB), !writes);
        assert!(written.is_none_or(|written| written == events(20, 4000)), "a buffer in use was overwritten");
    }
}

#[test]
fn segments_are_reused() {
    let mut history = history(MIB);
    let batch = events(1000, 16);
    let mut most = 0;
    let mut cursor = Cursor::at(1);
    for turn in 1..=10_000u64 {
        let last = history.append(&[RunMark { start: 0, count: 1000 }], &mut batch.clone());
        assert_eq!(last, turn * 1000);
        while !matches!(history.read(life(1), &mut cursor, MAX_RUN), Piece::End) {}
        history.retire(life(1), last);
        most = most.max(history.bytes());
    }
    assert_eq!(cursor.next, 10_000_001);
    assert!(most <= 4 * 130 * KIB, "{most}");
}

#[test]
fn eviction_enforces_limit_but_spares_protected_events() {
    let mut history = history(MIB);
    for turn in 0..100 {
        history.accept(life(2), 1 + turn * 60, 60, &run(60, 1000));
        history.accept(life(3), 1 + turn * 6, 6, &run(6, 1000));
    }
    let protect = Vector::from([(life(2), 0), (life(3), 0)]);
    assert_eq!(history.evict(&protect, |_, _| false), 0);
    assert!(history.bytes() > MIB);
    let protect = Vector::from([(life(2), 3000)]);
    let dropped = history.evict(&protect, |_, _| false) as u64;
    assert_eq!(dropped, history.floor(life(2)) + history.floor(life(3)));
    assert!(history.floor(life(2)) <= 3000);
    let dropped = history.evict(&Vector::new(), |_, _| false);
    assert!(dropped > 0 && history.bytes() <= MIB);
    assert!(history.bytes() > MIB / 2, "no more than needed is evicted");
}

#[test]
fn eviction_starts_with_the_largest_origin() {
    let mut history = history(MIB);
    history.accept(life(3), 1, 60, &run(60, 1000));
    for turn in 0..100 {
        history.accept(life(2), 1 + turn * 60, 60, &run(60, 1000));
        if history.is_full() {
            history.evict(&Vector::new(), |_, _| false);
        }
        assert!(!history.is_full() && history.bytes() <= MIB);
    }
    assert_eq!(history.floor(life(3)), 0, "the small origin keeps its events");
    assert!(history.floor(life(2)) > 0);
}

#[test]
fn forgetting_an_origin_frees_its_memory() {
    let mut history = history(16 * MIB);
    for turn in 0..100 {
        history.accept(life(2), 1 + turn * 60, 60, &run(60, 1000));
    }
    history.forget(life(2));
    assert!(!history.knows(life(2)));
    assert!(history.bytes() <= 8 * 260 * KIB, "only free segments are left");
    append(&mut history, 1, 1);
    history.forget(life(1));
    assert_eq!(history.position(life(1)), 1, "the local origin is never forgotten");
}

#[test]
fn baseline_and_skip_never_move_a_position_back() {
    let mut history = history(MIB);
    let origin = life(2);
    history.skip_to(origin, 0);
    assert!(history.knows(origin));
    history.skip_to(origin, 10);
    assert_eq!((history.position(origin), history.floor(origin)), (10, 10));
    assert_eq!(history.accept(origin, 9, 4, &run(4, 1)), deliver(11, 2, run(2, 1)));
    history.skip_to(origin, 11);
    assert_eq!((history.position(origin), history.floor(origin)), (12, 10), "12 is known already");
    history.skip_to(origin, 20);
    assert_eq!((history.position(origin), history.floor(origin)), (20, 20));
    assert_eq!(history.accept(origin, 21, 1, &run(1, 1)), deliver(21, 1, run(1, 1)));
}
