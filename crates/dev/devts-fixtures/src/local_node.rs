//! A harness for a single engine. The test plays the role of its peers, frame by frame.

use bytes::Bytes;
use devts_proto::checksum::crc32c;
use devts_proto::claim::{Claim, Report, RunMark, Sight, put_event_header};
use devts_proto::engine::{CloseReason, Me, Output};
use devts_proto::wire::{Decoder, Frame, Hello, Outgoing};
use devts_proto::{Config, Engine, Instant, Life, LinkId, NodeId};
use std::net::SocketAddr;
use std::time::Duration;

pub fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

pub fn life(node: u64) -> Life {
    Life { node: NodeId::new(node).expect("not zero"), boot: 1 }
}

/// The engine under test. By default it is node 1, the founder of its cluster.
pub struct LocalNode {
    pub engine: Engine,
    pub now: Instant,
    /// The links that the engine has closed.
    pub closed: Vec<(LinkId, CloseReason)>,
    /// All other outputs of the engine.
    pub outputs: Vec<Output>,
    /// The addresses that the engine has dialled. Filled in only by tests that respond to dials.
    pub dialled: Vec<SocketAddr>,
}

impl LocalNode {
    #[expect(clippy::new_without_default, reason = "nothing needs the trait")]
    pub fn new() -> LocalNode {
        LocalNode::with(Config::default())
    }

    pub fn with(config: Config) -> LocalNode {
        LocalNode::joining(config, 0)
    }

    /// Creates a node that joins through `seeds` seed addresses.
    pub fn joining(config: Config, seeds: usize) -> LocalNode {
        LocalNode::prepared((life(1), "local"), config, seeds, |_| {})
    }

    /// Creates a node with the given identity and kind, and calls `prepare` on its engine before it joins.
    pub fn prepared(
        (life, kind): (Life, &str),
        config: Config,
        seeds: usize,
        prepare: impl FnOnce(&mut Engine),
    ) -> LocalNode {
        let now = Instant::from_origin(Duration::from_secs(1));
        let me = Me { life, address: address(1), kind: kind.into(), info: Bytes::new() };
        let mut engine = Engine::new(now, config, me, 7);
        prepare(&mut engine);
        engine.join(now, seeds, false);
        let mut local =
            LocalNode { engine, now, closed: Vec::new(), outputs: Vec::new(), dialled: Vec::new() };
        local.drain();
        local
    }

    /// Collects all outputs, and returns the next deadline.
    pub fn drain(&mut self) -> Instant {
        loop {
            match self.engine.poll_output(self.now) {
                Output::Wait(until) => return until,
                Output::Close { link, reason, .. } => self.closed.push((link, reason)),
                output => self.outputs.push(output),
            }
        }
    }

    /// Advances the clock in a single step, then fires the timers that are due.
    pub fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        self.engine.handle_timeout(self.now);
        self.drain();
    }

    /// Accepts a connection from a peer that has not sent anything yet.
    pub fn accept(&mut self) -> LinkId {
        self.engine.handle_accepted(self.now, address(9))
    }

    /// Accepts a connection from `node` and completes the handshake.
    pub fn connect(&mut self, node: u64) -> LinkId {
        let link = self.accept();
        self.receive(link, handshake_frames(node).iter().flat_map(encoded).collect());
        assert!(!self.is_closed(link), "{:?}", self.closed);
        link
    }

    pub fn receive(&mut self, link: LinkId, bytes: Vec<u8>) {
        self.engine.handle_received(self.now, link, Bytes::from(bytes));
        self.drain();
    }

    pub fn receive_frame(&mut self, link: LinkId, frame: &Frame) {
        self.receive(link, encoded(frame));
    }

    /// Drains and returns the frames that the engine has to send on `link`.
    pub fn sent(&mut self, link: LinkId) -> Vec<Frame> {
        self.sent_within(link, usize::MAX)
    }

    /// Like [`LocalNode::sent`], but stops after about `capacity` bytes.
    pub fn sent_within(&mut self, link: LinkId, capacity: usize) -> Vec<Frame> {
        let mut out = Outgoing::default();
        while out.len() < capacity && self.engine.transmit(self.now, link, &mut out, capacity.min(1 << 20)) {}
        decoded(&out)
    }

    pub fn is_closed(&self, link: LinkId) -> bool {
        self.closed.iter().any(|(closed, _)| *closed == link)
    }

    /// Returns whether the engine closed `link` because of a protocol violation.
    pub fn misbehaved(&self, link: LinkId) -> bool {
        self.closed
            .iter()
            .any(|(closed, reason)| *closed == link && matches!(reason, CloseReason::Misbehaved(_)))
    }

    pub fn has_member(&self, node: u64) -> bool {
        self.engine.view().any(|claim| claim.life == life(node))
    }

    /// Emits an event with a body of this size, and returns its sequence number.
    pub fn emit(&mut self, size: usize) -> u64 {
        self.engine.emit(self.now, &[RunMark { start: 0, count: 1 }], &mut event(size))
    }
}

/// Encodes an event with a body of `size` bytes.
pub fn event(size: usize) -> Vec<u8> {
    let mut event = Vec::new();
    put_event_header(&mut event, size as u32, 0);
    event.resize(event.len() + size, 7);
    event
}

pub fn claim(node: u64) -> Claim {
    Claim {
        life: life(node),
        incarnation: 0,
        revision: 0,
        left: false,
        ready: false,
        address: address(node as u16),
        kind: "peer".into(),
        info: Bytes::new(),
    }
}

pub fn report(observer: u64, number: u64, subject: u64, incarnation: u32, sight: Sight) -> Report {
    Report { observer: life(observer), number, subject: life(subject), incarnation, sight }
}

pub fn hello(node: u64) -> Hello {
    Hello {
        min_version: 1,
        max_version: 1,
        features: 0,
        life: life(node),
        incarnation: 0,
        revision: 0,
        joining: true,
        ready: false,
        expects: None,
        dial: 1,
        last_link: None,
        highest_boot: 0,
        address: address(node as u16),
        kind: "peer".into(),
    }
}

/// Returns the frames that a peer sends to complete the handshake.
pub fn handshake_frames(node: u64) -> [Frame; 3] {
    let resume = Frame::Resume { down: None, generation: 1, peer_generation: 0, received: [0; 3] };
    [Frame::Hello(hello(node).into()), Frame::Members(vec![claim(node)]), resume]
}

pub fn encoded(frame: &Frame) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.encode(crc32c, &mut bytes);
    bytes
}

/// Decodes the frames that the engine wrote to an established link.
pub fn decoded(out: &Outgoing) -> Vec<Frame> {
    let mut decoder = Decoder::new(crc32c);
    decoder.greeted();
    decoder.push(Bytes::from(out.copy_rest(0)));
    std::iter::from_fn(|| decoder.next().expect("the engine writes valid frames")).collect()
}
