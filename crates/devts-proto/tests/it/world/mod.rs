//! A simulated cluster: engines, a virtual clock, and byte streams between them. Streams have a latency, can be cut at any byte, and never reorder.
#![allow(dead_code, unreachable_pub, missing_docs, reason = "each test file uses its part of it")]

mod host;
mod network;

pub use host::{Host, Seen};

use bytes::Bytes;
use devts_proto::claim::put_event_header;
use devts_proto::engine::{ChangeKind, Me, Output, RequestArgs, RunMark, Target};
use devts_proto::rng::Rng;
use devts_proto::wire::Outgoing;
use devts_proto::{Config, Engine, Instant, Life, LinkId, NodeId, RequestId};
use network::{DIAL_TIMEOUT, End, Stream};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

pub struct World {
    pub now: Instant,
    pub hosts: Vec<Host>,
    streams: Vec<Stream>,
    dials: Vec<(Instant, End, SocketAddr)>,
    /// How often each host dialled each address.
    pub dialled: BTreeMap<(usize, SocketAddr), usize>,
    pub rng: Rng,
    pub latency: Duration,
    /// Pairs between which no packet passes: streams stall, and dials fail.
    pub blocked: BTreeSet<(usize, usize)>,
    /// Hosts behind a firewall: they can dial others, and a dial to them fails after a while.
    pub firewalled: Vec<usize>,
    /// Paths from one host to another that lose large packets: a stream stalls at the first long write.
    pub narrow: BTreeSet<(usize, usize)>,
    /// The names in the certificates of hosts, by index.
    pub certificates: BTreeMap<usize, Vec<String>>,
    /// The configuration of the next nodes.
    pub config: Config,
    pub kind: &'static str,
    /// If set, a hash of all bytes and outputs of all engines.
    pub transcript: Option<u64>,
}

/// Nodes 1 to `count`, each joined through the first.
pub fn cluster(count: usize) -> World {
    let mut world = World::new(count as u64);
    world.start(1, &[]);
    for node in 1..count {
        world.start(node as u64 + 1, &[0]);
        assert!(world.run_until(Duration::from_secs(1), World::views_agree), "{:?}", world.view(0));
    }
    world
}

pub fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("a test's node numbers start at 1")
}

pub fn address(host: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 1000 + host as u16))
}

impl World {
    pub fn new(seed: u64) -> World {
        World::with(seed, Config::default())
    }

    /// The checksum of `config` is replaced by a fast one with the same sums.
    pub fn with(seed: u64, mut config: Config) -> World {
        config.checksum = crc32c::crc32c_append;
        config.validate().expect("the test's configuration is in range");
        World {
            now: Instant::from_origin(Duration::from_secs(1)),
            hosts: Vec::new(),
            streams: Vec::new(),
            dials: Vec::new(),
            dialled: BTreeMap::new(),
            rng: Rng::new(seed),
            latency: Duration::from_millis(1),
            blocked: BTreeSet::new(),
            firewalled: Vec::new(),
            narrow: BTreeSet::new(),
            certificates: BTreeMap::new(),
            config,
            kind: "test",
            transcript: None,
        }
    }

    /// Starts a node with this id; its seeds are hosts by index.
    pub fn start(&mut self, node: u64, seeds: &[usize]) -> usize {
        self.start_with(node, seeds, false, 1000 + self.now.since_origin().as_millis() as u64)
    }

    pub fn start_with(&mut self, node: u64, seeds: &[usize], must_join: bool, boot: u64) -> usize {
        self.start_life(Life { node: id(node), boot }, seeds, must_join, address(self.hosts.len()))
    }

    /// Starts a node that advertises this address.
    pub fn start_at(&mut self, node: u64, seeds: &[usize], advertised: SocketAddr) -> usize {
        let boot = 1000 + self.now.since_origin().as_millis() as u64;
        self.start_life(Life { node: id(node), boot }, seeds, false, advertised)
    }

    fn start_life(&mut self, life: Life, seeds: &[usize], must_join: bool, advertised: SocketAddr) -> usize {
        let host = self.hosts.len();
        let me = Me { life, address: advertised, kind: self.kind.into(), info: Bytes::new() };
        let mut engine = Engine::new(self.now, self.config.clone(), me, self.rng.next_u64());
        engine.add_types(vec![devts_proto::claim::TypeEntry {
            name: "n".into(),
            version: 1,
            shape: 7,
            codec: 0,
        }]);
        engine.join(self.now, seeds.len(), must_join);
        self.hosts.push(Host {
            engine,
            seen: Seen::default(),
            address: address(host),
            seeds: seeds.iter().map(|seed| address(*seed)).collect(),
            alive: true,
            vanished: false,
            asleep: false,
            wake: self.now,
            writing: Vec::new(),
            holds: false,
            held: Vec::new(),
            stuck: false,
            unread: VecDeque::new(),
            ahead: 0,
            next_body: 0,
            writes: 0,
        });
        self.perform(host);
        host
    }

    /// `kill -9`: its streams are reset, its port refuses.
    pub fn kill(&mut self, host: usize) {
        self.hosts[host].alive = false;
        let now = self.now + self.latency;
        for stream in &mut self.streams {
            if stream.from.host == host {
                stream.bytes.clear();
                stream.closed.get_or_insert(now);
            }
        }
    }

    /// The machine is gone, and its streams stay open.
    pub fn vanish(&mut self, host: usize) {
        self.hosts[host].alive = false;
        self.hosts[host].vanished = true;
    }

    /// Emits one event whose body is the next number of this host.
    pub fn emit(&mut self, host: usize) -> u64 {
        self.emit_sized(host, 8)
    }

    pub fn emit_sized(&mut self, host: usize, len: usize) -> u64 {
        let node = &mut self.hosts[host];
        node.next_body += 1;
        let mut body = node.next_body.to_le_bytes().to_vec();
        body.resize(len.max(8), 0xAB);
        let mut bytes = Vec::new();
        put_event_header(&mut bytes, body.len() as u32, 0);
        bytes.extend_from_slice(&body);
        let seq = node.engine.emit(self.now, &[RunMark { start: 0, count: 1 }], &mut bytes);
        self.perform(host);
        seq
    }

    pub fn send(&mut self, host: usize, to: NodeId, number: u64) -> bool {
        let sent = self.hosts[host].engine.send(to, 0, &number.to_le_bytes()).is_ok();
        self.perform(host);
        sent
    }

    pub fn request(&mut self, host: usize, to: NodeId, number: u64, timeout: Duration) -> Option<RequestId> {
        self.request_in(host, to, number, timeout, false)
    }

    pub fn request_in(
        &mut self,
        host: usize,
        to: NodeId,
        number: u64,
        timeout: Duration,
        in_turn: bool,
    ) -> Option<RequestId> {
        let body = number.to_le_bytes();
        let args = RequestArgs { in_turn, ..RequestArgs::new(0, &body, timeout) };
        let request = self.hosts[host].engine.request(self.now, to, args).ok();
        self.perform(host);
        request
    }

    pub fn leave(&mut self, host: usize) {
        let now = self.now;
        self.hosts[host].engine.leave(now);
        self.perform(host);
        self.hosts[host].alive = false;
    }

    pub fn perform(&mut self, host: usize) {
        while self.hosts[host].alive {
            let output = self.hosts[host].engine.poll_output(self.now);
            if let Output::Wait(until) = output {
                self.hosts[host].wake = until;
                break;
            }
            self.perform_one(host, output);
        }
        let writing = std::mem::take(&mut self.hosts[host].writing);
        for link in writing {
            self.write(host, link);
        }
    }

    fn write(&mut self, host: usize, link: LinkId) {
        let mut out = Outgoing::default();
        while self.hosts[host].engine.transmit(self.now, link, &mut out, 64 * 1024) {}
        self.hosts[host].writes += usize::from(!out.is_empty());
        self.send_bytes(End { host, link }, out.copy_rest(0));
    }

    fn record(&mut self, host: usize, what: &[u8]) {
        if let Some(hash) = &mut self.transcript {
            let bytes = self.now.since_origin().as_nanos().to_le_bytes().into_iter().chain([host as u8]);
            let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            *hash = bytes.chain(what.iter().copied()).fold(*hash, mix);
        }
    }

    fn perform_one(&mut self, host: usize, output: Output) {
        if self.transcript.is_some() {
            self.record(host, format!("{output:?}").as_bytes());
        }
        let now = self.now;
        match output {
            Output::Dial { link, to } => {
                let address = match to {
                    Target::Seed(seed) => self.hosts[host].seeds[seed],
                    Target::Address(address) => address,
                };
                *self.dialled.entry((host, address)).or_default() += 1;
                let takes = if self.is_firewalled(address) { DIAL_TIMEOUT } else { self.latency };
                self.dials.push((now + takes, End { host, link }, address));
            }
            Output::Write(link) => self.hosts[host].writing.push(link),
            Output::Close { link, reason, last } => {
                self.hosts[host].seen.closed.push(reason);
                let end = End { host, link };
                self.send_bytes(end, last);
                let at = now + self.latency;
                for stream in self.streams.iter_mut().filter(|stream| stream.from == end) {
                    stream.closed.get_or_insert(at);
                }
                self.streams.retain(|stream| stream.to != end);
            }
            output => self.hosts[host].handle_output(now, output),
        }
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.step(end) {}
        self.now = end;
    }

    /// Runs, and returns for each of the first `hosts` in how many milliseconds its view changed.
    pub fn view_changes(&mut self, hosts: usize, duration: Duration) -> Vec<usize> {
        let versions = |world: &World| -> Vec<u64> {
            world.hosts[..hosts].iter().map(|host| host.engine.view_version()).collect()
        };
        let (mut before, mut changes) = (versions(self), vec![0; hosts]);
        for _ in 0..duration.as_millis() {
            self.run(Duration::from_millis(1));
            let now = versions(self);
            (0..hosts).for_each(|host| changes[host] += usize::from(now[host] != before[host]));
            before = now;
        }
        changes
    }

    /// Runs until `done`, for at most `limit`. Returns whether it was reached.
    pub fn run_until(&mut self, limit: Duration, mut done: impl FnMut(&World) -> bool) -> bool {
        let end = self.now + limit;
        while !done(self) {
            if !self.step(end) {
                self.now = end;
                return done(self);
            }
        }
        true
    }

    /// Moves the clock to the next timer, dial or delivery before `end`. `false` if there is none.
    fn step(&mut self, end: Instant) -> bool {
        let timers = self.hosts.iter().filter(|host| host.alive && !host.asleep).map(|host| host.wake);
        let dials = self.dials.iter().filter(|(_, end, _)| !self.hosts[end.host].asleep).map(|(at, ..)| *at);
        let mut next = timers.chain(dials).fold(end, Instant::min);
        for stream in &self.streams {
            next = self.arrival(stream, next).unwrap_or(next);
        }
        if next == end {
            return false;
        }
        self.now = self.now.max(next);
        self.do_timers();
        self.do_dials();
        self.do_streams();
        true
    }

    fn do_timers(&mut self) {
        for host in 0..self.hosts.len() {
            let runs = self.hosts[host].alive && !self.hosts[host].asleep;
            let due = |world: &World| runs && world.hosts[host].alive && world.hosts[host].wake <= world.now;
            // A timer may make another one due at once, but not without end.
            for _ in 0..4 {
                if due(self) {
                    self.hosts[host].engine.handle_timeout(self.now);
                    self.perform(host);
                }
            }
            let engine = &self.hosts[host].engine;
            assert!(!due(self), "a deadline that has passed is asked for again: {:?} {engine:#?}", self.now);
        }
    }

    pub fn view(&self, host: usize) -> Vec<NodeId> {
        self.hosts[host].engine.view().map(|claim| claim.life.node).collect()
    }

    pub fn life(&self, host: usize) -> Life {
        self.hosts[host].engine.me().life
    }

    /// The hosts that run.
    pub fn alive(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].alive).collect()
    }

    /// The members that this host saw fail.
    pub fn failed(&self, host: usize) -> Vec<NodeId> {
        let changes = self.hosts[host].seen.changes.iter();
        changes.filter(|(kind, _)| *kind == ChangeKind::Failed).map(|(_, node)| *node).collect()
    }

    /// All living hosts see exactly the living hosts.
    pub fn views_agree(&self) -> bool {
        let mut alive: Vec<NodeId> =
            self.hosts.iter().filter(|host| host.alive).map(|host| host.engine.me().life.node).collect();
        alive.sort();
        (0..self.hosts.len()).filter(|host| self.hosts[*host].alive).all(|host| self.view(host) == alive)
    }

    /// The sequence numbers of `origin` that `host` got, in order.
    pub fn events(&self, host: usize, origin: usize) -> Vec<u64> {
        self.hosts[host].seen.events.get(&self.life(origin)).cloned().unwrap_or_default()
    }
}
