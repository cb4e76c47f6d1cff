//! Fuzzes two well-behaved sessions. The input controls the calls, channels and snapshots, how much data each
//! lane transmits, and when links break and sessions end. Afterwards, all remaining data is delivered.

use super::Input;
use crate::session::pair::{Pair, small};
use bytes::Bytes;
use devts_proto::call::{Call, ChannelEnd, Outcome, StateRefusal};
use devts_proto::session::Incoming;
use devts_proto::{ChannelId, RequestId};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_STEPS: usize = 500;

pub fn play(data: &[u8]) {
    let mut run = Run {
        pair: Pair::linked(&small()).with_overdraft(data.len().is_multiple_of(2)),
        ends: Default::default(),
        next: 0,
    };
    let mut input = Input(data);
    for _ in 0..MAX_STEPS {
        if input.is_empty() {
            break;
        }
        run.step(&mut input);
        run.take();
    }
    run.settle();
}

/// The operations that are outstanding at one end of the session.
#[derive(Default)]
struct End {
    /// The receipts of sends that have not been confirmed or failed yet.
    sent: Vec<u64>,
    /// Our requests and snapshot requests that have not completed yet.
    requests: Vec<RequestId>,
    asks: Vec<u64>,
    channels: Vec<ChannelId>,
    /// The peer's requests and snapshot requests that we have not responded to yet.
    asked: Vec<RequestId>,
    states: Vec<u64>,
    /// The last number received in a send, and the last number received on each channel.
    last: u64,
    channel_last: BTreeMap<ChannelId, u64>,
    refuses: bool,
}

struct Run {
    pair: Pair,
    ends: [End; 2],
    next: u64,
}

/// Returns a body that consists of `number` followed by `len` bytes of padding.
fn body(number: u64, len: usize) -> Vec<u8> {
    let mut body = number.to_le_bytes().to_vec();
    body.resize(8 + len, 1);
    body
}

fn number(body: &[u8]) -> u64 {
    u64::from_le_bytes(body[..8].try_into().expect("eight bytes"))
}

impl Run {
    fn step(&mut self, input: &mut Input<'_>) {
        let what = input.below(20);
        let which = usize::from(input.byte());
        let at = which % 2;
        let which = which / 2;
        self.next += 1;
        let next = self.next;
        let end = &mut self.ends[at];
        match what {
            0 => self.pair.cut(),
            1 => self.pair.link(),
            2 if which < 32 => self.pair.end(at),
            3 if which < 16 => {
                end.refuses = true;
                self.pair.session(at).refuse_calls();
            }
            4..=6 => self.pair.pump(at, 1 + which * which, 1 + which % 4),
            7..=10 => (0..1 + which % 8).for_each(|_| _ = self.deliver(at)),
            11 => _ = self.pair.turn(at),
            _ => self.call(at, what, which, next),
        }
    }

    fn call(&mut self, at: usize, what: usize, which: usize, next: u64) {
        let now = self.pair.now;
        let end = &mut self.ends[at];
        let session = self.pair.session(at);
        let body = body(next, which * which * 10);
        match what {
            12 if session.send(0, &body, Some(next)).is_ok() => end.sent.push(next),
            13 => {
                let request = session.request(now, 0, &body, Duration::from_secs(9));
                end.requests.extend(request);
            }
            14 => {
                if let Some(request) = end.asked.pop() {
                    session.reply(request, Outcome::Ok, &body);
                }
            }
            15 => end.channels.extend(session.open(0, &body)),
            16 | 17 => {
                if let Some(channel) = end.channels.get(which % 4) {
                    _ = session.channel_send(*channel, &body);
                }
            }
            18 if which < 64 => {
                if let Some(channel) = end.channels.pop() {
                    let why = [ChannelEnd::Closed, ChannelEnd::PeerGone][which % 2];
                    session.channel_close(channel, why);
                }
            }
            18 => {
                session.ask_state(next, &Default::default(), false).expect("an empty vector is short");
                end.asks.push(next);
            }
            19 => match end.states.pop() {
                Some(ask) if which == 0 => session.refuse_state(ask, StateRefusal::NotReady),
                Some(ask) => session.give_state(ask, Default::default(), Bytes::from(body.repeat(which % 9))),
                None => {}
            },
            _ => {}
        }
    }

    fn deliver(&mut self, from: usize) -> bool {
        let delivered = self.pair.deliver(from);
        self.take();
        delivered
    }

    /// Processes what both ends have received, and asserts that it arrived once and in order.
    fn take(&mut self) {
        for at in 0..2 {
            for ended in std::mem::take(&mut self.pair.ends[at].ended) {
                let end = &mut self.ends[at];
                let open = std::mem::take(end);
                let failed = (ended.receipts, ended.requests, ended.asks);
                assert_eq!(
                    (open.sent, open.requests, open.asks),
                    failed,
                    "each open operation must fail exactly once"
                );
                end.last = open.last;
                end.refuses = open.refuses;
            }
            for incoming in self.pair.got(at) {
                self.incoming(at, incoming);
            }
        }
    }

    fn incoming(&mut self, at: usize, incoming: Incoming) {
        let end = &mut self.ends[at];
        let forget = |list: &mut Vec<u64>, number: u64| {
            let known = list.iter().position(|open| *open == number);
            list.remove(known.expect("the operation was outstanding"));
        };
        match incoming {
            Incoming::Call { call: Call::Send { body, .. }, .. } => {
                assert!(!end.refuses && number(&body) > end.last, "messages must arrive once and in order");
                end.last = number(&body);
            }
            Incoming::Call { call: Call::Request { request, .. }, .. } => end.asked.push(request),
            Incoming::Call { call: Call::Open { channel, .. }, .. } => end.channels.push(channel),
            Incoming::Reply { request, .. } => {
                let known = end.requests.iter().position(|open| *open == request);
                end.requests.remove(known.expect("one reply for each request"));
            }
            Incoming::ChannelData { channel, body } => {
                let last = end.channel_last.entry(channel).or_default();
                assert!(number(&body) > *last, "messages must arrive once and in order");
                *last = number(&body);
                self.pair.session(at).channel_consumed(channel, body.len());
            }
            Incoming::ChannelClosed { channel, why } if why != ChannelEnd::Closed => {
                end.channels.retain(|open| *open != channel);
            }
            Incoming::StateAsked { ask, .. } => end.states.push(ask),
            Incoming::StateGiven { ask, .. } | Incoming::StateRefused { ask, .. } => {
                forget(&mut end.asks, ask);
            }
            Incoming::Delivered { receipt } => forget(&mut end.sent, receipt),
            Incoming::Refused { receipt, .. } => {
                forget(&mut end.sent, receipt.expect("every send has a receipt"))
            }
            _ => {}
        }
    }

    /// Exchanges pending frames, and returns whether there was any progress.
    fn moves(&mut self) -> bool {
        let both = [0, 1].map(|at| {
            self.pair.pump(at, 64 << 10, 64);
            self.deliver(at) | self.pair.turn(at)
        });
        both.contains(&true)
    }

    /// Responds to all pending requests, and asserts that no operation remains outstanding.
    fn settle(&mut self) {
        if !self.pair.up {
            self.pair.link();
        }
        for _ in 0..3 {
            while self.moves() {}
            for at in 0..2 {
                for request in std::mem::take(&mut self.ends[at].asked) {
                    self.pair.session(at).reply(request, Outcome::Ok, b"");
                }
                for ask in std::mem::take(&mut self.ends[at].states) {
                    self.pair.session(at).give_state(ask, Default::default(), Bytes::new());
                }
            }
        }
        for (at, end) in self.ends.iter().enumerate() {
            let session = &self.pair.ends[at].session;
            assert!(session.is_established() && session.is_flushed(), "{at}: {session:?}");
            let open = (&end.sent, &end.requests, &end.asks);
            assert!(open.0.is_empty() && open.1.is_empty() && open.2.is_empty(), "{at}: {open:?}");
        }
    }
}
