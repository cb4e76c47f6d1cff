//! Fuzzes one engine with arbitrary frames from its peers. The input controls those frames, the node's own
//! actions, and how much time passes.

use super::Input;
use crate::local_node::{LocalNode, address, claim, encoded, handshake_frames};
use bytes::Bytes;
use devts_proto::claim::{Claim, Report, RunMark, Sight, put_event_header};
use devts_proto::engine::{Call, DialFailure, Outcome, Output, RequestArgs, StateRefusal};
use devts_proto::wire::{Frame, Piped, RefuseCode, Route};
use devts_proto::{Config, Life, LinkId, NodeId};
use std::time::Duration;

const MAX_STEPS: usize = 300;
const HISTORY: usize = 1 << 20;

pub fn play(data: &[u8]) {
    let mut run = Run::new();
    let mut input = Input(data);
    for _ in 0..MAX_STEPS {
        if input.is_empty() {
            break;
        }
        run.step(&mut input);
        assert!(run.local.engine.history_bytes() <= HISTORY + (1 << 20), "the history exceeds its limit");
    }
    run.advance(Duration::from_secs(60));
}

/// A peer that has completed the handshake.
struct Peer {
    link: LinkId,
    /// The generation of the node's session.
    generation: u64,
    /// The number of bytes that the node has received on each lane.
    sent: [u64; 3],
}

struct Run {
    local: LocalNode,
    peers: Vec<Peer>,
}

fn node(input: &mut Input<'_>) -> NodeId {
    NodeId::new(1 + input.below(6) as u64).expect("not zero")
}

fn life(input: &mut Input<'_>) -> Life {
    Life { node: node(input), boot: 1 + input.below(2) as u64 }
}

impl Run {
    fn new() -> Run {
        let mut config = Config::default();
        config.history = HISTORY;
        config.receive_window = 1 << 17;
        config.receive_budget = 1 << 18;
        Run { local: LocalNode::with(config), peers: Vec::new() }
    }

    fn step(&mut self, input: &mut Input<'_>) {
        match input.below(16) {
            0 => self.connect(input),
            1 => self.advance(Duration::from_millis(20 * u64::from(input.byte()))),
            2 => self.local_action(input),
            3 => {
                if let Some(peer) = self.take_peer(input) {
                    self.local.engine.handle_link_down(self.local.now, peer.link);
                }
            }
            _ => self.receive_from_peer(input),
        }
        self.perform(input);
    }

    /// Connects a peer, completes the handshake, and resumes the session at the offsets that the node
    /// reports.
    fn connect(&mut self, input: &mut Input<'_>) {
        let node = 2 + input.below(5) as u64;
        let link = self.local.accept();
        let handshake: Vec<u8> = handshake_frames(node).iter().flat_map(encoded).collect();
        self.local.receive(link, handshake);
        let mut peer = Peer { link, generation: 0, sent: [0; 3] };
        for frame in self.local.sent_within(link, 1 << 16) {
            if let Frame::Resume { generation, received, .. } = frame {
                peer.generation = generation;
                peer.sent = received;
            }
        }
        let resume =
            Frame::Resume { down: None, generation: 1, peer_generation: peer.generation, received: [0; 3] };
        self.local.receive_frame(link, &resume);
        self.peers.push(peer);
    }

    fn take_peer(&mut self, input: &mut Input<'_>) -> Option<Peer> {
        let count = self.peers.len();
        (count > 0).then(|| self.peers.swap_remove(input.below(count)))
    }

    /// Advances the clock, and asserts that the engine does not busy-loop on an expired deadline.
    fn advance(&mut self, time: Duration) {
        let end = self.local.now + time;
        let mut last = self.local.now;
        let mut again = 0;
        loop {
            let due = self.local.drain();
            if due > end {
                break;
            }
            self.local.now = self.local.now.max(due);
            again = if self.local.now == last { again + 1 } else { 0 };
            assert!(again < 5, "the engine keeps returning an expired deadline: {:#?}", self.local.engine);
            last = self.local.now;
            self.local.engine.handle_timeout(last);
        }
        self.local.now = end;
    }

    /// Performs a local action, such as emitting an event or sending a request.
    fn local_action(&mut self, input: &mut Input<'_>) {
        let to = node(input);
        let len = usize::from(input.byte());
        let now = self.local.now;
        let body = vec![7; len * len];
        let engine = &mut self.local.engine;
        match input.below(8) {
            0 if engine.may_emit() => {
                let mut bytes = Vec::new();
                put_event_header(&mut bytes, body.len() as u32, 0);
                bytes.extend_from_slice(&body);
                engine.emit(now, &[RunMark { start: 0, count: 1 }], &mut bytes);
            }
            1 => _ = engine.send_confirmed(to, 0, &body, len as u64),
            2 => {
                let timeout = Duration::from_millis(len as u64);
                let args = RequestArgs { in_turn: len % 2 == 0, ..RequestArgs::new(0, &body, timeout) };
                _ = engine.request(now, to, args);
            }
            3 => _ = engine.open(to, 0, &body).map(|channel| engine.channel_send(to, channel, b"x")),
            4 => engine.ask_state(to, len as u64, engine.vector(), len % 2 == 0),
            5 => engine.set_ready(),
            6 => engine.hasten(),
            _ => engine.set_info(Bytes::from(vec![1; len])),
        }
    }

    /// Acts as the driver: completes dials, and handles events and calls immediately.
    fn perform(&mut self, input: &mut Input<'_>) {
        self.local.drain();
        for output in std::mem::take(&mut self.local.outputs) {
            let now = self.local.now;
            let engine = &mut self.local.engine;
            match output {
                Output::Dial { link, .. } if input.flag() => {
                    engine.handle_dial_failed(now, link, DialFailure::Refused);
                }
                Output::Dial { link, .. } => {
                    engine.handle_link_up(now, link);
                    self.peers.push(Peer { link, generation: 0, sent: [0; 3] });
                }
                Output::Events { events, via, .. } => engine.consumed(via, events.len(), 0),
                Output::Call { from, call, cost } => {
                    engine.consumed(from.node, 0, cost);
                    if let Call::Request { request, .. } = call {
                        engine.reply(from, request, Outcome::Ok, b"reply");
                    }
                }
                Output::StateAsked { from, ask, .. } if ask % 2 == 0 => {
                    engine.give_state(from, ask, engine.vector(), Bytes::from(vec![1; 300_000]));
                }
                Output::StateAsked { from, ask, .. } => {
                    engine.refuse_state(from, ask, StateRefusal::NotReady);
                }
                Output::StateGiven { vector, .. } => engine.restored(now, &vector),
                Output::ChannelData { peer, channel, body } => {
                    engine.channel_consumed(peer, channel, body.len());
                }
                _ => {}
            }
        }
        let closed = std::mem::take(&mut self.local.closed);
        self.peers.retain(|peer| closed.iter().all(|(link, _)| *link != peer.link));
        for at in 0..self.peers.len() {
            let link = self.peers[at].link;
            self.local.sent_within(link, 1 << 16);
        }
    }

    fn receive_from_peer(&mut self, input: &mut Input<'_>) {
        if self.peers.is_empty() {
            return self.connect(input);
        }
        let at = input.below(self.peers.len());
        let peer = &mut self.peers[at];
        let frame = frame(input, peer);
        if let Frame::Data { lane, bytes, .. } = &frame {
            peer.sent[usize::from(*lane)] += bytes.len() as u64;
        }
        let link = peer.link;
        self.local.receive_frame(link, &frame);
    }
}

fn positions(input: &mut Input<'_>) -> Vec<(Life, u64)> {
    (0..input.below(4)).map(|_| (life(input), input.number())).collect()
}

fn claims(input: &mut Input<'_>) -> Vec<Claim> {
    let random_claim = |input: &mut Input<'_>| {
        let life = life(input);
        let flags = input.byte();
        Claim {
            life,
            incarnation: input.number() as u32,
            revision: input.number() as u32,
            left: flags & 1 != 0,
            ready: flags & 2 != 0,
            address: address(u16::from(flags >> 4)),
            ..claim(life.node.get())
        }
    };
    (0..1 + input.below(3)).map(|_| random_claim(input)).collect()
}

fn report(input: &mut Input<'_>) -> Report {
    let observer = life(input);
    let mut subject = life(input);
    if subject.node == observer.node {
        subject.node = NodeId::new(7).expect("not zero"); // a node never observes itself
    }
    let sight = Sight::from_number(input.below(4) as u8).expect("there are four `Sight` values");
    Report { observer, number: input.number(), subject, incarnation: input.number() as u32, sight }
}

/// Generates events with valid headers, occasionally followed by a stray byte.
fn events(input: &mut Input<'_>) -> (u32, Bytes) {
    let count = 1 + input.below(4);
    let len = usize::from(input.byte());
    let mut events = Vec::new();
    for _ in 0..count {
        put_event_header(&mut events, len as u32 * 64, input.below(3) as u16);
        events.resize(events.len() + len * 64, 1);
    }
    events.resize(events.len() + input.below(20) / 19, 0);
    (count as u32, events.into())
}

/// Generates a session message, consisting of a length, a tag and arbitrary fields.
fn message(input: &mut Input<'_>, lane: u8) -> Bytes {
    let tag = [0, 16, 32][usize::from(lane)] + input.below(7) as u8;
    let len = input.below(32);
    let fields = input.take(len);
    [&[fields.len() as u8 + 1, tag][..], fields].concat().into()
}

/// Generates a tunnel frame with a random route, which may or may not involve this node.
fn piped(input: &mut Input<'_>) -> Frame {
    let mut way: Vec<NodeId> = (1..=6).map(|node| NodeId::new(node).expect("not zero")).collect();
    way.rotate_left(input.below(6));
    way.truncate(3 + input.below(4));
    let place = input.below(way.len() - 1) as u8;
    let back = input.flag();
    let at = place + u8::from(!back);
    let route = Route { way, at, back, boot: 1, number: input.below(3) as u64 };
    let offset = input.number().min(u64::MAX - 300);
    let what = match input.below(4) {
        0 => Piped::End { broken: input.flag().then_some(1) },
        1 => Piped::Credit { upto: offset },
        2 => Piped::Bytes { offset: 0, bytes: handshake_frames(2).iter().flat_map(encoded).collect() },
        _ => Piped::Bytes { offset, bytes: Bytes::copy_from_slice(&[&[1], input.take(40)].concat()) },
    };
    Frame::Pipe { route, what }
}

fn frame(input: &mut Input<'_>, peer: &Peer) -> Frame {
    match input.below(26) {
        0 => Frame::Have(positions(input)),
        1 => Frame::Want { origin: life(input), from: input.number() },
        2 => Frame::Gap { origin: life(input), next: input.number() },
        3 => Frame::Stable { origin: life(input), upto: input.number() },
        4 => Frame::Credit { events: input.number(), calls: input.number(), bulk: input.number() },
        5 => Frame::Ack { received: [input.number(), input.number(), input.number()] },
        6 => Frame::Resume {
            down: input.flag().then(|| input.number() as u32),
            generation: input.number(),
            peer_generation: if input.flag() { peer.generation } else { input.number() },
            received: [input.number(), 0, 0],
        },
        7 => Frame::Welcome { baseline: positions(input), donors: vec![node(input)], last: input.flag() },
        8 => Frame::Members(claims(input)),
        9 => Frame::Remembered(claims(input)),
        10 => Frame::Heartbeat,
        11 => Frame::Alive,
        12 => Frame::Leave,
        13 => Frame::Types { origin: life(input), first: input.below(3) as u16, entries: vec![] },
        14 => Frame::Digest { view: input.number(), told: input.flag() },
        15 => Frame::Reports((0..1 + input.below(4)).map(|_| report(input)).collect()),
        16 => Frame::Lacks { origin: life(input), from: input.number(), told: input.flag() },
        17 => Frame::Behind {
            origin: life(input),
            upto: input.number(),
            members: input.number() as u32,
            depth: input.byte(),
        },
        18 | 19 => {
            let origin = life(input);
            let first = input.number().clamp(1, 1 << 62);
            let (count, events) = events(input);
            Frame::Run { origin, first, count, events }
        }
        20 => fragment(input),
        21 => piped(input),
        22 => Frame::Refuse {
            reason: RefuseCode::ALL[input.below(RefuseCode::ALL.len())],
            min_version: 1,
            max_version: 1,
            text: String::new(),
            at: input.flag().then(|| address(3)),
        },
        _ => {
            let lane = input.below(3) as u8;
            Frame::Data { lane, offset: peer.sent[usize::from(lane)], bytes: message(input, lane) }
        }
    }
}

fn fragment(input: &mut Input<'_>) -> Frame {
    let offset = input.number() as u32 % 100_000;
    let len = 1 + 200 * usize::from(input.byte());
    let total = offset + len as u32 + input.number() as u32 % 100_000;
    let bytes = Bytes::from(vec![0; len]);
    Frame::Fragment { origin: life(input), seq: input.number().max(1), total, offset, bytes }
}
