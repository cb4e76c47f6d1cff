//! Property tests with random calls, channels and link failures. Messages must arrive once and in order, each
//! request must get one response, and memory must stay bounded.

use super::pair::{Pair, small};
use devts_proto::call::{Call, CallError, ChannelEnd, Outcome};
use devts_proto::id::{ChannelId, RequestId};
use devts_proto::session::Incoming;
use proptest::prelude::*;
use proptest::test_runner::RngAlgorithm;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Debug)]
enum Op {
    Send(usize, usize),
    Request(usize, usize),
    Answer(usize),
    Open(usize),
    ChannelSend(usize, usize),
    ChannelClose(usize),
    Consume(usize),
    Turn(usize),
    Pump(usize, usize, usize),
    Deliver(usize, usize),
    Cut,
    Link,
    End(usize),
}

fn len() -> impl Strategy<Value = usize> {
    prop_oneof![6 => 0..200usize, 2 => 0..20_000usize, 1 => 60_000..300_000usize]
}

fn op() -> impl Strategy<Value = Op> {
    let at = 0..2usize;
    prop_oneof![
        4 => (at.clone(), len()).prop_map(|(at, len)| Op::Send(at, len)),
        2 => (at.clone(), len()).prop_map(|(at, len)| Op::Request(at, len)),
        2 => at.clone().prop_map(Op::Answer),
        1 => at.clone().prop_map(Op::Open),
        4 => (at.clone(), len()).prop_map(|(at, len)| Op::ChannelSend(at, len)),
        1 => at.clone().prop_map(Op::ChannelClose),
        3 => at.clone().prop_map(Op::Consume),
        4 => at.clone().prop_map(Op::Turn),
        8 => (at.clone(), prop_oneof![1..10usize, 1..70_000usize], 1..6usize)
            .prop_map(|(at, capacity, frames)| Op::Pump(at, capacity, frames)),
        12 => (at, 1..10usize).prop_map(|(at, frames)| Op::Deliver(at, frames)),
        1 => Just(Op::Cut),
        2 => Just(Op::Link),
    ]
}

/// The messages that one end sent or received. Eventually, one end's sent messages must equal the other end's
/// received messages.
#[derive(Default, Debug, PartialEq)]
struct Messages {
    calls: Vec<Vec<u8>>,
    channels: BTreeMap<ChannelId, Vec<Vec<u8>>>,
    closed: BTreeSet<ChannelId>,
}

#[derive(Default)]
struct End {
    sent: Messages,
    received: Messages,
    asked: Vec<RequestId>,
    replies: BTreeMap<RequestId, Vec<u8>>,
    to_answer: Vec<RequestId>,
    /// The channels on which this end may send.
    open: Vec<ChannelId>,
    /// The channel messages that this end has not consumed yet.
    unconsumed: Vec<(ChannelId, usize)>,
    number: u32,
}

impl End {
    /// Returns a unique body of about `len` bytes.
    fn body(&mut self, len: usize) -> Vec<u8> {
        self.number += 1;
        let period: Vec<u8> = (0..256).map(|n| (n * self.number) as u8).collect();
        let mut body = period.repeat(len / 256 + 1);
        body[..4].copy_from_slice(&self.number.to_le_bytes());
        body.truncate(len.max(4));
        body
    }

    fn receive(&mut self, incoming: Incoming) {
        match incoming {
            Incoming::Call { call: Call::Send { body, .. }, .. } => self.received.calls.push(body.to_vec()),
            Incoming::Call { call: Call::Request { request, body, .. }, .. } => {
                self.received.calls.push(body.to_vec());
                self.to_answer.push(request);
            }
            Incoming::Call { call: Call::Open { channel, body, .. }, .. } => {
                self.received.calls.push(body.to_vec());
                self.open.push(channel);
            }
            Incoming::Reply { request, outcome: Outcome::Ok, body } => {
                assert!(self.replies.insert(request, body.to_vec()).is_none(), "answered twice");
            }
            Incoming::ChannelData { channel, body } => {
                self.unconsumed.push((channel, body.len()));
                let sent_on = ChannelId(channel.0 ^ 1);
                assert!(!self.received.closed.contains(&sent_on), "data after the close");
                self.received.channels.entry(sent_on).or_default().push(body.to_vec());
            }
            Incoming::ChannelClosed { channel, why: ChannelEnd::Closed } => {
                self.received.closed.insert(ChannelId(channel.0 ^ 1));
            }
            Incoming::ChannelRoom { .. } => {}
            other => panic!("unexpected: {other:?}"),
        }
    }
}

/// Large replies fall into two flows, whose pieces interleave.
fn reply_to(request: RequestId) -> Vec<u8> {
    request.0.to_le_bytes().repeat([1, 1, 10_000, 35_000][request.0 as usize % 4])
}

struct Model {
    pair: Pair,
    ends: [End; 2],
}

impl Model {
    fn perform(&mut self, op: Op) {
        match op {
            Op::Send(at, len) => self.call(at, len, |pair, body| pair.session(at).send(5, body, None)),
            Op::Request(at, len) => self.request(at, len),
            Op::Open(at) => self.open(at),
            Op::Answer(at) => self.answer(at),
            Op::ChannelSend(at, len) => self.channel_send(at, len),
            Op::ChannelClose(at) => self.channel_close(at),
            Op::Consume(at) => self.consume(at),
            Op::Turn(at) => {
                self.pair.turn(at);
            }
            Op::Pump(at, capacity, frames) => self.pair.pump(at, capacity, frames),
            Op::Deliver(from, frames) => {
                (0..frames).for_each(|_| {
                    self.pair.deliver(from);
                });
                self.receive(1 - from);
            }
            Op::Cut => self.pair.cut(),
            Op::Link => self.pair.link(),
            Op::End(at) => self.pair.end(at),
        }
        let config = small();
        for end in &self.pair.ends {
            assert!(end.session.unconsumed() <= config.receive_window + config.max_message);
        }
    }

    fn receive(&mut self, at: usize) {
        self.pair.got(at).into_iter().for_each(|incoming| self.ends[at].receive(incoming));
    }

    fn call(&mut self, at: usize, len: usize, call: impl FnOnce(&mut Pair, &[u8]) -> Result<(), CallError>) {
        let body = self.ends[at].body(len);
        match call(&mut self.pair, &body) {
            Ok(()) => self.ends[at].sent.calls.push(body),
            Err(refused) => assert_eq!(refused, CallError::Full),
        }
    }

    fn request(&mut self, at: usize, len: usize) {
        let mut asked = None;
        self.call(at, len, |pair, body| {
            let now = pair.now;
            asked = Some(pair.session(at).request(now, 5, body, Duration::from_secs(5))?);
            Ok(())
        });
        self.ends[at].asked.extend(asked);
    }

    fn open(&mut self, at: usize) {
        let mut opened = None;
        self.call(at, 10, |pair, body| {
            opened = Some(pair.session(at).open(5, body)?);
            Ok(())
        });
        self.ends[at].open.extend(opened);
    }

    fn answer(&mut self, at: usize) {
        if let Some(request) = self.ends[at].to_answer.pop() {
            self.pair.session(at).reply(request, Outcome::Ok, &reply_to(request));
        }
    }

    fn channel_send(&mut self, at: usize, len: usize) {
        let body = self.ends[at].body(len);
        let number = self.ends[at].number as usize;
        let open = &self.ends[at].open;
        let Some(&channel) = open.get(number % open.len().max(1)) else { return };
        match self.pair.session(at).channel_send(channel, &body) {
            Ok(()) => self.ends[at].sent.channels.entry(channel).or_default().push(body),
            Err(CallError::Full) => {}
            Err(refused) => assert!(refused == CallError::Closed && self.ended()),
        }
    }

    fn channel_close(&mut self, at: usize) {
        if let Some(channel) = self.ends[at].open.pop() {
            self.pair.session(at).channel_close(channel, ChannelEnd::Closed);
            self.ends[at].sent.closed.insert(channel);
        }
    }

    fn ended(&self) -> bool {
        self.pair.ends.iter().any(|end| !end.ended.is_empty())
    }

    fn consume(&mut self, at: usize) {
        for (channel, bytes) in self.ends[at].unconsumed.drain(..) {
            self.pair.session(at).channel_consumed(channel, bytes);
        }
    }

    fn finish(&mut self) {
        self.pair.link();
        for _ in 0..50 {
            self.pair.settle();
            for at in 0..2 {
                self.receive(at);
                self.consume(at);
                while !self.ends[at].to_answer.is_empty() {
                    self.answer(at);
                }
            }
        }
    }

    fn check(&self) {
        for (at, end) in self.ends.iter().enumerate() {
            assert_eq!(end.sent, self.ends[1 - at].received);
            let replies: BTreeMap<RequestId, Vec<u8>> =
                end.asked.iter().map(|id| (*id, reply_to(*id))).collect();
            assert_eq!(end.replies, replies);
            assert!(self.pair.ends[at].session.is_flushed() && self.pair.ends[at].ended.is_empty());
            assert_eq!(self.pair.ends[at].session.unconsumed(), 0);
            assert_eq!(self.pair.ends[at].session.next_deadline(), None);
        }
    }
}

/// Checks the guarantees that hold even if sessions end: messages arrive at most once and in order, and every
/// loss is reported.
fn check_ended(model: &Model) {
    for (at, end) in model.ends.iter().enumerate() {
        let received = &model.ends[1 - at].received;
        let mut sent = end.sent.calls.iter();
        assert!(
            received.calls.iter().all(|call| sent.any(|other| other == call)),
            "calls must arrive at most once and in order"
        );
        for (channel, bodies) in &received.channels {
            assert!(end.sent.channels[channel].starts_with(bodies), "no gap in a channel");
        }
        let session = &model.pair.ends[at];
        let failed = session.ended.iter().flat_map(|ended| &ended.requests);
        let mut ended: Vec<RequestId> = failed.chain(end.replies.keys()).copied().collect();
        ended.sort();
        assert_eq!(ended, end.asked, "each request must get a reply or fail");
        let failed: usize = session.ended.iter().map(|ended| ended.types.len()).sum();
        let lost = end.sent.calls.len() - received.calls.len();
        assert!(lost <= failed + end.asked.len() - end.replies.len(), "each lost call was reported");
        assert!(session.session.is_flushed() && session.session.is_established());
        assert_eq!(session.session.unconsumed(), 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        failure_persistence: None,
        rng_algorithm: RngAlgorithm::XorShift, // the default RNG would dominate the run time
        ..ProptestConfig::default()
    })]
    #[test]
    fn messages_arrive_once_and_in_order_across_reconnects(
        has_overdraft in any::<bool>(),
        ops in prop::collection::vec(op(), 0..250)
    ) {
        let mut model = Model { pair: Pair::new(&small()).with_overdraft(has_overdraft), ends: Default::default() };
        model.pair.link();
        ops.into_iter().for_each(|op| model.perform(op));
        model.finish();
        model.check();
    }

    #[test]
    fn session_resets_cause_no_duplicates_or_unreported_losses(
        has_overdraft in any::<bool>(),
        ops in prop::collection::vec(prop_oneof![20 => op(), 1 => (0..2usize).prop_map(Op::End)], 0..250)
    ) {
        let mut model = Model { pair: Pair::new(&small()).with_overdraft(has_overdraft), ends: Default::default() };
        model.pair.link();
        ops.into_iter().for_each(|op| model.perform(op));
        model.finish();
        check_ended(&model);
    }
}
