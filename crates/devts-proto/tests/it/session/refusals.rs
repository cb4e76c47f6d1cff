//! Tests that a stopping node refuses new calls and notifies their callers.

use super::pair::{Pair, calls, small};
use devts_proto::call::{Call, ChannelEnd, Outcome};
use devts_proto::session::Incoming;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn a_stopping_node_refuses_calls_and_keeps_its_channels() {
    let mut pair = Pair::linked(&small());
    let old = pair.session(0).open(1, b"").unwrap();
    pair.settle();
    pair.got(1);
    pair.session(1).refuse_calls();
    let now = pair.now;
    pair.session(0).send(7, b"late", Some(1)).unwrap();
    let request = pair.session(0).request(now, 8, b"late", Duration::from_secs(5)).unwrap();
    let channel = pair.session(0).open(9, b"late").unwrap();
    pair.session(0).channel_send(old, b"payload").unwrap();
    pair.settle();
    assert_eq!(
        pair.got(0),
        [
            Incoming::Refused { ty: 7, receipt: Some(1) },
            Incoming::Reply { request, outcome: Outcome::Busy, body: "".into() },
            Incoming::ChannelClosed { channel, why: ChannelEnd::Busy },
        ]
    );
    let got = pair.got(1);
    assert!(matches!(&got[..], [Incoming::ChannelData { body, .. }] if body == "payload"), "{got:?}");
    assert!(
        pair.session(0).is_flushed() && pair.session(1).is_flushed(),
        "neither end has anything left to send"
    );
}

/// The node may need to receive sends in order to complete the requests that it has already accepted.
#[test]
fn node_refusing_requests_still_accepts_sends() {
    let mut pair = Pair::linked(&small());
    pair.session(1).refuse_requests();
    let now = pair.now;
    let request = pair.session(0).request(now, 8, b"late", Duration::from_secs(5)).unwrap();
    pair.session(0).send(7, b"answer", Some(1)).unwrap();
    pair.settle();
    assert_eq!(
        pair.got(0),
        [
            Incoming::Delivered { receipt: 1 },
            Incoming::Reply { request, outcome: Outcome::Busy, body: "".into() },
        ]
    );
    assert_eq!(calls(&pair.got(1)).len(), 1);
}

#[derive(Clone, Debug)]
enum Op {
    Send(usize),
    Refuse,
    Turn,
    Pump(usize, usize),
    Deliver(usize),
    Cut,
    Link,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        12 => prop_oneof![0..50usize, 0..100_000usize].prop_map(Op::Send),
        1 => Just(Op::Refuse),
        4 => Just(Op::Turn),
        12 => (0..2usize, prop_oneof![1..10usize, 1..70_000usize]).prop_map(|(at, capacity)| Op::Pump(at, capacity)),
        20 => (0..2usize).prop_map(Op::Deliver),
        1 => Just(Op::Cut),
        3 => Just(Op::Link),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    #[ignore = "slow"]
    fn a_receipt_means_that_the_call_was_delivered(ops in prop::collection::vec(op(), 0..250)) {
        let mut pair = Pair::new(&small());
        pair.link();
        let mut sent = 0;
        for op in ops {
            match op {
                Op::Send(len) => {
                    let body = [u64::to_le_bytes(sent).as_slice(), &vec![0; len]].concat();
                    sent += u64::from(pair.session(0).send(1, &body, Some(sent)).is_ok());
                }
                Op::Refuse => pair.session(1).refuse_calls(),
                Op::Turn => _ = pair.turn(1),
                Op::Pump(at, capacity) => pair.pump(at, capacity, 2),
                Op::Deliver(from) => _ = pair.deliver(from),
                Op::Cut => pair.cut(),
                Op::Link => pair.link(),
            }
        }
        pair.link();
        pair.settle();
        let received: BTreeSet<u64> = calls(&pair.got(1)).iter().map(number).collect();
        let mut delivered = BTreeSet::new();
        let mut refused = BTreeSet::new();
        for incoming in pair.got(0) {
            let fresh = match incoming {
                Incoming::Delivered { receipt } => delivered.insert(receipt),
                Incoming::Refused { receipt, .. } => refused.insert(receipt.expect("each send has a receipt")),
                other => panic!("unexpected: {other:?}"),
            };
            assert!(fresh, "each send has one result");
        }
        assert_eq!(delivered, received);
        assert_eq!(delivered.len() + refused.len(), sent as usize);
        assert!(pair.session(0).is_flushed() && pair.session(1).is_flushed());
    }
}

fn number(call: &Call) -> u64 {
    let Call::Send { body, .. } = call else { panic!("unexpected: {call:?}") };
    u64::from_le_bytes(body[..8].try_into().expect("the body starts with a number"))
}
