//! Tests sends and requests, and their limits.

use super::pair::{Pair, calls, small};
use devts_proto::call::{Call, CallError, Outcome};
use devts_proto::id::RequestId;
use devts_proto::session::{Incoming, Lane};
use devts_proto::time::Instant;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn request(pair: &mut Pair, body: &[u8]) -> Result<RequestId, CallError> {
    let now = pair.now;
    pair.session(0).request(now, 1, body, SECOND)
}

fn requests(got: &[Incoming]) -> Vec<RequestId> {
    let request = |call| match call {
        Call::Request { request, .. } => Some(request),
        _ => None,
    };
    calls(got).into_iter().filter_map(request).collect()
}

fn replies(got: Vec<Incoming>) -> Vec<(RequestId, Outcome, Vec<u8>)> {
    let reply = |incoming| match incoming {
        Incoming::Reply { request, outcome, body } => Some((request, outcome, body.to_vec())),
        _ => None,
    };
    got.into_iter().filter_map(reply).collect()
}

#[test]
fn calls_and_replies_above_the_size_limit_are_refused() {
    let max = small().max_message;
    let mut pair = Pair::linked(&small());
    let body = vec![7; max + 1];
    let refused = CallError::TooLarge { len: max + 1, max };
    assert_eq!(pair.session(0).send(1, &body, None), Err(refused));
    assert_eq!(request(&mut pair, &body), Err(refused));
    assert_eq!(pair.session(0).open(1, &body), Err(refused));
    assert!(
        pair.session(0).is_flushed() && pair.session(0).next_deadline().is_none(),
        "refused calls leave nothing behind"
    );

    // A call of exactly the maximum size is accepted, even though it exceeds both windows.
    pair.session(0).send(1, &body[..max], None).unwrap();
    let asked = request(&mut pair, b"long answer?");
    assert_eq!(asked, Err(CallError::Full));
    pair.settle();
    let asked = request(&mut pair, b"long answer?").unwrap();
    pair.settle();
    let delivered = calls(&pair.got(1));
    assert!(matches!(&delivered[0], Call::Send { body, .. } if body.len() == max));
    // An oversized reply is replaced by an error that states the reason.
    pair.session(1).reply(asked, Outcome::Ok, &body);
    pair.settle();
    let answered = replies(pair.got(0));
    assert_eq!((answered.len(), answered[0].1), (1, Outcome::Remote));
    assert!(String::from_utf8_lossy(&answered[0].2).contains("longer"));
}

#[test]
fn unexpected_replies_are_ignored() {
    let mut pair = Pair::linked(&small());
    let [answered, cancelled, late] = [(); 3].map(|()| request(&mut pair, b"?").unwrap());
    pair.settle();
    pair.session(0).cancel(cancelled);
    pair.session(1).reply(answered, Outcome::Ok, b"!");
    pair.session(1).reply(answered, Outcome::Ok, b"again");
    pair.session(1).reply(RequestId(77), Outcome::Ok, b"to nothing");
    pair.session(1).reply(cancelled, Outcome::Ok, b"not wanted");
    let deadline = pair.session(0).next_deadline().unwrap();
    assert_eq!(pair.session(0).take_expired(deadline - Duration::from_nanos(1)), None);
    let expired = [(); 3].map(|()| pair.session(0).take_expired(deadline));
    assert_eq!(expired, [Some((answered, true)), Some((late, true)), None], "both had the same deadline");
    pair.session(1).reply(late, Outcome::Ok, b"late");
    pair.settle();
    assert_eq!(replies(pair.got(0)), []);
    assert_eq!(pair.ends[0].session.counters().replies_ignored, 3);
    assert!(pair.session(0).next_deadline().is_none());
}

#[test]
fn a_request_that_was_cancelled_before_it_was_sent_does_not_run() {
    let mut pair = Pair::linked(&small());
    pair.cut();
    let unsent = request(&mut pair, b"unsent").unwrap();
    pair.session(0).cancel(unsent);
    pair.link();
    pair.settle();
    let arrived = calls(&pair.got(1));
    assert!(matches!(arrived[..], [Call::Request { deadline, .. }] if deadline == pair.now), "{arrived:?}");
}

/// A request that expired before it was sent reaches the peer with an expired deadline. A request that was
/// sent before the link broke may still run.
#[test]
fn a_request_that_expired_before_it_was_sent_does_not_run() {
    let mut pair = Pair::linked(&small());
    let sent = request(&mut pair, b"sent").unwrap();
    pair.settle();
    pair.cut();
    let unsent = request(&mut pair, &[7; 300]).unwrap();
    let deadline = pair.session(0).next_deadline().unwrap();
    let expired = [(); 2].map(|()| pair.session(0).take_expired(deadline));
    assert_eq!(expired, [Some((sent, true)), Some((unsent, false))]);
    pair.link();
    pair.settle();
    let calls = calls(&pair.got(1));
    let late = calls.iter().find_map(|call| match call {
        Call::Request { request, deadline, body, .. } if *request == unsent => Some((*deadline, body.len())),
        _ => None,
    });
    assert_eq!(late, Some((pair.now, 300)));
}

#[test]
fn requests_above_the_bound_are_answered_with_busy() {
    let config = small();
    let mut pair = Pair::linked(&config);
    let mut sent = 0;
    let mut delivered = Vec::new();
    let mut busy = 0;
    while sent < 100_000 {
        match request(&mut pair, b"0123456789abcdef") {
            Ok(_) => sent += 1,
            Err(CallError::Full) => {
                pair.settle();
                let got = pair.got(1);
                delivered.extend(requests(&got));
                busy +=
                    replies(pair.got(0)).iter().filter(|(_, outcome, _)| *outcome == Outcome::Busy).count();
                assert!(pair.session(0).take_room());
            }
            Err(other) => panic!("{other:?}"),
        }
    }
    pair.settle();
    busy += replies(pair.got(0)).len();
    assert_eq!((delivered.len(), busy), (config.requests, 100_000 - config.requests));
    assert_eq!(pair.ends[1].session.counters().busy as usize, busy);
    // Each response frees one slot.
    pair.session(1).reply(delivered[0], Outcome::NoHandler, b"");
    let [next, over] = [(); 2].map(|()| request(&mut pair, b"?").unwrap());
    pair.settle();
    assert_eq!(requests(&pair.got(1)), [next]);
    let answers: Vec<_> = replies(pair.got(0)).into_iter().map(|(id, outcome, _)| (id, outcome)).collect();
    assert_eq!(answers, [(delivered[0], Outcome::NoHandler), (over, Outcome::Busy)]);
}

/// Only deferred requests expire. A request whose handler has not returned still counts as open, because the
/// handler may yet run.
#[test]
fn deferred_requests_expire_at_their_deadline() {
    let config = small();
    let mut pair = Pair::linked(&config);
    let waiting = request(&mut pair, b"in a turn").unwrap();
    for round in 0..3 {
        for _ in 1..config.requests {
            request(&mut pair, b"?").unwrap();
        }
        pair.settle();
        let arrived = requests(&pair.got(1));
        assert_eq!(replies(pair.got(0)), [], "no request is refused in round {round}");
        for id in arrived.into_iter().filter(|id| *id != waiting) {
            pair.session(1).deferred(id);
        }
        let deadline = pair.session(1).next_deadline().unwrap();
        assert_eq!(deadline, pair.now + SECOND);
        pair.now = deadline;
        while pair.session(0).take_expired(deadline).is_some() {}
        assert_eq!(pair.session(1).take_expired(deadline), None);
        assert_eq!((pair.session(1).requests_open(), pair.session(1).next_deadline()), (1, None));
    }
    pair.session(1).reply(waiting, Outcome::Ok, b"");
    assert_eq!(pair.session(1).requests_open(), 0);
}

/// A peer that never acknowledges replies must not be able to make this end buffer them without limit.
#[test]
fn unacknowledged_replies_apply_backpressure_to_requests() {
    let config = small();
    let mut pair = Pair::linked(&config);
    let mut sent = 0u64;
    let mut idle = 0;
    while idle < 3 {
        idle += 1;
        while request(&mut pair, b"").is_ok() {
            sent += 1;
            idle = 0;
        }
        // The requester receives credit and acknowledgements, but its own acknowledgements are dropped.
        pair.pump(0, 1 << 16, 64);
        pair.ends[0].drop_acks();
        while pair.deliver(0) || pair.turn(1) {}
        pair.pump(1, 1 << 16, 64);
        while pair.deliver(1) {}
    }
    // The bound allows for the replies to one extra window of requests, at 8 bytes or more each.
    let most = 3 * config.session as u64;
    assert!(sent * 6 < most, "{sent} requests were answered and kept");
    pair.link();
    pair.settle();
    assert!(request(&mut pair, b"").is_ok(), "requests are accepted again after the acknowledgements");
}

#[test]
fn full_session_rejects_calls_and_signals_free_capacity() {
    let config = small();
    let mut pair = Pair::new(&config);
    let mut accepted = 0;
    while pair.session(0).send(1, &[0; 1000], None).is_ok() {
        accepted += 1000;
        assert!(accepted <= config.session);
    }
    assert!(accepted > config.session * 9 / 10);
    assert!(!pair.session(0).take_room());
    assert!(!pair.session(0).is_flushed());
    pair.link();
    pair.settle();
    assert!(pair.session(0).take_room() && !pair.session(0).take_room());
    assert_eq!(calls(&pair.got(1)).len(), accepted / 1000);
}

#[test]
fn credit_limits_unhandled_calls() {
    let config = small();
    let mut pair = Pair::linked(&config);
    for _ in 0..10 {
        while pair.session(0).send(1, &[0; 5000], None).is_ok() {}
        for at in [0, 1, 0, 1] {
            pair.pump(at, 1 << 16, 64);
            while pair.deliver(at) {}
        }
        // A message that is partially received when the window fills up is still accepted in full.
        assert!(pair.ends[1].session.unconsumed() <= config.receive_window + 5010);
    }
    assert!(pair.ends[1].session.unconsumed() > config.receive_window, "the whole window is used");
    // Replies need no credit.
    let asked = pair.session(1).request(Instant::ZERO, 1, b"?", SECOND).unwrap();
    pair.pump(1, 1 << 16, 64);
    while pair.deliver(1) {}
    pair.session(0).reply(asked, Outcome::Ok, b"!");
    pair.pump(0, 1 << 16, 64);
    while pair.deliver(0) {}
    assert_eq!(replies(pair.got(1)).len(), 1);
}

#[test]
fn deadlines_are_sent_as_the_remaining_time() {
    let mut pair = Pair::linked(&small());
    pair.session(0).request(Instant::ZERO, 1, b"", SECOND).unwrap();
    pair.now = Instant::from_origin(Duration::from_secs(1000)); // the other end's clock has another origin
    pair.settle();
    let Call::Request { deadline, .. } = calls(&pair.got(1))[0] else { panic!("a request was sent") };
    assert_eq!(deadline, pair.now + SECOND);
    assert_eq!(pair.session(0).next_deadline(), Some(Instant::ZERO + SECOND));
    // The maximum timeout arrives as a deadline that never expires.
    pair.session(0).request(Instant::NEVER, 1, b"", Duration::MAX).unwrap();
    pair.settle();
    let Call::Request { deadline, .. } = calls(&pair.got(1))[0] else { panic!("a request was sent") };
    assert_eq!(deadline, Instant::NEVER);
}

#[test]
fn deadlock_probe_sees_request_as_pending_until_reply() {
    let mut pair = Pair::linked(&small());
    let me = devts_proto::Life { node: devts_proto::NodeId::new(1).unwrap(), boot: 5 };
    let asked = pair.session(0).request(Instant::ZERO, 1, b"", SECOND).unwrap();
    pair.session(0).request(Instant::ZERO, 1, b"", SECOND).unwrap();
    pair.session(0).probe(me, 9, asked);
    assert!(pair.session(1).owes(asked), "a request in flight is owed a reply");
    // The probe may overtake the request, because the request may be waiting for credit.
    pair.pump(0, 1 << 16, 1);
    pair.ends[0].deliver_only(Lane::Replies);
    while pair.deliver(0) {}
    assert_eq!(pair.got(1), [Incoming::Probe { initiator: me, wait: 9, request: asked }]);
    assert!(pair.session(1).owes(asked));
    pair.cut();
    pair.link();
    pair.settle();
    assert!(pair.session(1).owes(asked));
    pair.session(1).deferred(asked);
    assert!(!pair.session(1).owes(asked), "a deferred reply depends on no turn");
    pair.session(1).reply(asked, Outcome::Ok, b"");
    pair.settle();
    assert!(!pair.session(1).owes(asked));
}
