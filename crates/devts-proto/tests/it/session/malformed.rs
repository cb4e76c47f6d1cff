//! Tests sessions against protocol violations. A violation must produce a typed error rather than a panic,
//! after which the session accepts no more data.

use super::pair::{Frame, Pair, small};
use bytes::Bytes;
use devts_proto::codec::{CodecError, put_varint};
use devts_proto::session::{Lane, Resume, Session, SessionError};
use devts_proto::time::Instant;
use proptest::prelude::*;
use std::time::Duration;

/// Returns an established session that has granted its initial credit.
fn established() -> Session {
    let mut session = Session::new(5, &small());
    let resume = Resume { generation: 6, peer_generation: 5, received: [0; 3] };
    let _ = session.peer_resumed(resume, &mut Vec::new()).expect("a valid resume");
    session.take_credit();
    session
}

fn receive(session: &mut Session, lane: Lane, offset: u64, bytes: &[u8]) -> Result<(), SessionError> {
    session.receive(Instant::ZERO, lane, offset, Bytes::copy_from_slice(bytes), &mut Vec::new())
}

fn message(bytes: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    put_varint(&mut message, bytes.len() as u64);
    message.extend_from_slice(bytes);
    message
}

/// A peer that starts a new session cannot have received any data in that session yet. Rejecting a `Resume`
/// that says otherwise must leave the old session's requests open.
#[test]
fn invalid_resume_leaves_requests_open() {
    let mut session = established();
    let request = session.request(Instant::ZERO, 1, b"", Duration::from_secs(5)).unwrap();
    let known = session.resume();
    let wrong = Resume {
        generation: known.peer_generation + 1,
        peer_generation: known.generation,
        received: [1, 0, 0],
    };
    assert_eq!(session.peer_resumed(wrong, &mut Vec::new()), Err(SessionError::Acknowledgement));
    let expired = session.take_expired(Instant::ZERO + Duration::from_secs(5));
    assert_eq!(expired, Some((request, false)));
}

#[test]
fn protocol_violations_return_specific_errors() {
    let invalid = |what| SessionError::Message(CodecError::Invalid(what));
    let cases: [(Lane, &[u8], SessionError); 19] = [
        (Lane::Calls, &[0], invalid("message length")),
        (Lane::Calls, &[0xff; 10], invalid("message length")),
        (
            Lane::Calls,
            &[0xff, 0xff, 0xff, 0x7f],
            SessionError::TooLarge { len: 0xfff_ffff, max: (16 << 20) + 64 },
        ),
        (Lane::Bulk, &[0xff, 0xff, 0xff, 0x7f], SessionError::TooLarge { len: 0xfff_ffff, max: 1 << 20 }),
        (Lane::Calls, &[1, 16], invalid("tag of a call")),
        (Lane::Replies, &[1, 0], invalid("tag of a reply")),
        (Lane::Bulk, &[1, 0], invalid("tag of a state")),
        (Lane::Calls, &[2, 0, 1], SessionError::Message(CodecError::Truncated)),
        (Lane::Calls, &[3, 4, 1, 1], SessionError::Message(CodecError::Trailing)),
        (Lane::Calls, &[5, 1, 1, 0, 0, 0, 5, 1, 1, 0, 0, 0], invalid("request id")),
        (Lane::Calls, &[5, 2, 1, 0, 0, 0], invalid("channel")), // numbered as if this end had opened it
        (Lane::Calls, &[3, 3, 0, 0], invalid("channel")),       // never opened
        (Lane::Calls, &[3, 6, 0, 0], invalid("channel")),
        (Lane::Calls, &[5, 2, 0, 0, 0, 0, 3, 6, 0, 0, 2, 4, 0], invalid("channel")), // closed within a message
        (Lane::Replies, &[4, 16, 1, 9, 0], invalid("outcome")),
        (Lane::Replies, &[3, 19, 0, 0], invalid("channel end")),
        (Lane::Replies, &[3, 21, 0, 0], invalid("state ask")),
        (Lane::Replies, &[5, 20, 0, 0, 0xff, 1], invalid("vector")),
        (Lane::Bulk, &[2, 33, 0], invalid("state piece")),
    ];
    for (lane, bytes, error) in cases {
        let mut session = established();
        assert_eq!(receive(&mut session, lane, 0, bytes), Err(error), "{lane:?} {bytes:?}");
        assert_eq!(receive(&mut session, Lane::Replies, 0, b""), Err(error), "the session stays broken");
        assert!(!error.to_string().is_empty());
        session.end();
        assert_eq!(receive(&mut session, lane, 0, bytes), Ok(()), "data of an ended session is ignored");
    }
}

#[test]
fn incomplete_replies_are_bounded_in_number_and_size() {
    let many: Vec<u8> = (0..9).flat_map(|request| message(&[23, request, 0])).collect();
    assert_eq!(
        receive(&mut established(), Lane::Replies, 0, &many),
        Err(CodecError::Invalid("piece").into())
    );
    let endless = message(&vec![23; 1 << 20]).repeat(17);
    assert!(matches!(
        receive(&mut established(), Lane::Replies, 0, &endless),
        Err(SessionError::TooLarge { .. })
    ));
}

#[test]
fn invalid_offsets_credit_and_acknowledgements_are_refused() {
    assert_eq!(receive(&mut established(), Lane::Calls, 1, b"x"), Err(SessionError::Gap));
    assert_eq!(receive(&mut established(), Lane::Replies, u64::MAX, b"x"), Err(SessionError::Gap));
    let credit = small().receive_window;
    let many = message(&[0; 100]).repeat(credit / 101 + 1);
    assert_eq!(receive(&mut established(), Lane::Calls, 0, &many), Err(SessionError::Credit));
    assert_eq!(receive(&mut established(), Lane::Calls, 0, &many[..credit]), Ok(()));
    assert_eq!(
        established().acked(Instant::ZERO, [0, 1, 0], &mut Vec::new()),
        Err(SessionError::Acknowledgement)
    );
    let mut session = established();
    let mut resume = |generation, peer_generation, received| {
        session.peer_resumed(Resume { generation, peer_generation, received }, &mut Vec::new())
    };
    assert_eq!(resume(0, 5, [0; 3]), Err(SessionError::Resume));
    assert_eq!(resume(6, 5, [1, 0, 0]), Err(SessionError::Acknowledgement));
}

/// Covers an unrequested snapshot, a snapshot nested in another, and two snapshots with invalid lengths.
#[test]
fn malformed_snapshots_are_refused() {
    let head = |ask, len| message(&[32, ask, len, 0]);
    let asking = || {
        let mut session = established();
        session.ask_state(1, &Default::default(), false).unwrap();
        session.ask_state(2, &Default::default(), false).unwrap();
        session
    };
    let invalid = |what| Err(SessionError::Message(CodecError::Invalid(what)));
    assert_eq!(receive(&mut asking(), Lane::Bulk, 0, &head(3, 1)), invalid("state head"));
    let nested = [head(1, 5), head(2, 5)].concat();
    assert_eq!(receive(&mut asking(), Lane::Bulk, 0, &nested), invalid("state head"));
    let longer = [head(1, 5), message(b"\x21123456")].concat();
    assert_eq!(receive(&mut asking(), Lane::Bulk, 0, &longer), invalid("state piece"));
    let mut endless = vec![32, 1];
    put_varint(&mut endless, u64::MAX);
    endless.push(0);
    assert_eq!(receive(&mut asking(), Lane::Bulk, 0, &message(&endless)), invalid("state head"));
}

/// Delivers the frames of a valid peer, with one byte changed.
fn changed(at: usize, to: u8, which: usize) {
    let mut pair = Pair::linked(&small());
    let now = Instant::ZERO;
    pair.session(1)
        .request(now, 1, b"question", core::time::Duration::from_secs(1))
        .expect("the session has capacity");
    pair.session(0)
        .request(now, 1, b"question", core::time::Duration::from_secs(1))
        .expect("the session has capacity");
    pair.session(0).ask_state(1, &Default::default(), false).expect("the session has capacity");
    pair.settle();
    let channel = pair.session(1).open(3, b"channel").expect("the session has capacity");
    pair.session(1).channel_send(channel, b"data").expect("the session has capacity");
    pair.session(1).reply(devts_proto::RequestId(1), devts_proto::call::Outcome::Ok, b"answer");
    pair.session(1).give_state(1, Default::default(), Bytes::from_static(b"state"));
    pair.pump(1, 7, 100);
    let frames = &mut pair.ends[1].frames();
    let data = |frame: &&mut Frame| matches!(frame, Frame::Data(..));
    let count = frames.iter_mut().filter(data).count();
    if let Some(Frame::Data(_, _, bytes)) = frames.iter_mut().filter(data).nth(which % count) {
        let mut other = bytes.to_vec();
        let len = other.len();
        other[at % len] = to;
        *bytes = other.into();
    }
    for frame in frames.drain(..) {
        if let Frame::Data(lane, offset, bytes) = frame {
            let _ = pair.session(0).receive(now, lane, offset, bytes, &mut Vec::new());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn a_changed_byte_causes_no_panic(at in 0..7usize, to: u8, which in 0..100usize) {
        changed(at, to, which);
    }

    #[test]
    fn random_bytes_cause_no_panic(frames in prop::collection::vec((0..3u8, prop::collection::vec(any::<u8>(), 0..60)), 0..20)) {
        let mut session = established();
        session.ask_state(0, &Default::default(), false).unwrap();
        session.open(0, b"").unwrap();
        for (lane, bytes) in frames {
            let lane = Lane::from_number(lane).unwrap();
            let offset = session.received()[lane as usize];
            let _ = receive(&mut session, lane, offset, &bytes);
        }
    }

    /// With a valid length and tag, the input gets deeper into the parser than random bytes do.
    #[test]
    fn random_fields_cause_no_panic(messages in prop::collection::vec((0..13usize, prop::collection::vec(0..4u8, 0..30)), 0..30)) {
        const TAGS: [(Lane, u8); 13] = [
            (Lane::Calls, 0), (Lane::Calls, 1), (Lane::Calls, 2), (Lane::Calls, 3), (Lane::Calls, 4),
            (Lane::Replies, 16), (Lane::Replies, 17), (Lane::Replies, 18), (Lane::Replies, 19), (Lane::Replies, 20),
            (Lane::Replies, 21), (Lane::Bulk, 32), (Lane::Bulk, 33),
        ];
        let mut session = established();
        session.ask_state(0, &Default::default(), false).unwrap();
        session.open(0, b"").unwrap();
        for (which, mut fields) in messages {
            let (lane, tag) = TAGS[which];
            fields.insert(0, tag);
            let offset = session.received()[lane as usize];
            let _ = receive(&mut session, lane, offset, &message(&fields));
        }
    }
}
