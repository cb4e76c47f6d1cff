//! A simulated cluster: engines, a virtual clock, and byte streams between them. Streams have latency and can
//! break at any byte offset, but never reorder data.
#![allow(dead_code, unreachable_pub, missing_docs, reason = "each test module uses only part of the harness")]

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
    /// Pairs of hosts between which all packets are dropped: streams stall, and dials fail.
    pub blocked: BTreeSet<(usize, usize)>,
    /// Pairs of hosts between which a firewall rejects dials, as if the port were closed.
    pub rejected: BTreeSet<(usize, usize)>,
    /// Hosts behind a firewall. They can dial out, but dials to them time out.
    pub firewalled: Vec<usize>,
    /// Hosts behind a proxy, which accepts each connection and resets it if the host is dead.
    pub proxied: Vec<usize>,
    /// Killed hosts whose port stays open, each with the time at which it closes.
    lingering_ports: BTreeMap<usize, Instant>,
    /// Directed paths that drop large packets. A stream on such a path stalls at its first large write.
    pub mtu_black_holes: BTreeSet<(usize, usize)>,
    /// The names in each host's certificate, keyed by host index.
    pub certificates: BTreeMap<usize, Vec<String>>,
    /// The configuration for nodes that are started from now on.
    pub config: Config,
    pub kind: &'static str,
    /// If set, a running hash of all bytes and outputs of all engines.
    pub transcript: Option<u64>,
}

/// Starts nodes 1 to `count`, all with node 1 as their seed.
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
    NodeId::new(node).expect("node numbers start at 1")
}

pub fn address(host: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 1000 + host as u16))
}

impl World {
    pub fn new(seed: u64) -> World {
        World::with(seed, Config::default())
    }

    /// Creates an empty world. The checksum in `config` is replaced by a faster implementation of the same
    /// function.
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
            rejected: BTreeSet::new(),
            firewalled: Vec::new(),
            proxied: Vec::new(),
            lingering_ports: BTreeMap::new(),
            mtu_black_holes: BTreeSet::new(),
            certificates: BTreeMap::new(),
            config,
            kind: "test",
            transcript: None,
        }
    }

    /// Starts a node with the id `node`, and returns its host index. `seeds` are host indices too.
    pub fn start(&mut self, node: u64, seeds: &[usize]) -> usize {
        self.start_with(node, seeds, false, 1000 + self.now.since_origin().as_millis() as u64)
    }

    /// Starts node 1 as the founder, and at the same moment the nodes up to `count`, which join through it.
    pub fn start_nodes(&mut self, count: u64) {
        self.start(1, &[]);
        (2..=count).for_each(|node| _ = self.start(node, &[0]));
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
            powered_off: false,
            suspended: false,
            wake: self.now,
            writing: Vec::new(),
            holds_requests: false,
            held: Vec::new(),
            handlers_stalled: false,
            unread: VecDeque::new(),
            ahead: 0,
            next_body: 0,
            writes: 0,
            bytes_written: 0,
        });
        self.drive(host);
        host
    }

    /// Simulates `kill -9`: the host's connections are reset, and its port refuses new connections.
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

    /// Like [`World::kill`], but the port closes only after `delay`. Until then the OS accepts connections,
    /// and it resets them when the port closes.
    pub fn kill_and_close_port_after(&mut self, host: usize, delay: Duration) {
        self.kill(host);
        self.lingering_ports.insert(host, self.now + delay);
    }

    /// Simulates a power loss: the host stops without closing its connections.
    pub fn power_off(&mut self, host: usize) {
        self.hosts[host].alive = false;
        self.hosts[host].powered_off = true;
    }

    /// Emits an event whose body is its sequence number, and returns that number.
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
        self.drive(host);
        seq
    }

    pub fn send(&mut self, host: usize, to: NodeId, number: u64) -> bool {
        let sent = self.hosts[host].engine.send(to, 0, &number.to_le_bytes()).is_ok();
        self.drive(host);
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
        self.drive(host);
        request
    }

    pub fn leave(&mut self, host: usize) {
        let now = self.now;
        self.hosts[host].engine.leave(now);
        self.drive(host);
        self.hosts[host].alive = false;
    }

    /// Acts as the driver: processes the engine's outputs and writes its pending data.
    pub fn drive(&mut self, host: usize) {
        while self.hosts[host].alive {
            let output = self.hosts[host].engine.poll_output(self.now);
            if let Output::Wait(until) = output {
                self.hosts[host].wake = until;
                break;
            }
            self.process_output(host, output);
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
        self.hosts[host].bytes_written += out.len();
        self.send_bytes(End { host, link }, out.copy_rest(0));
    }

    fn record(&mut self, host: usize, what: &[u8]) {
        if let Some(hash) = &mut self.transcript {
            let bytes = self.now.since_origin().as_nanos().to_le_bytes().into_iter().chain([host as u8]);
            let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            *hash = bytes.chain(what.iter().copied()).fold(*hash, mix);
        }
    }

    fn process_output(&mut self, host: usize, output: Output) {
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
                let delay = if self.is_firewalled(address) { DIAL_TIMEOUT } else { self.latency };
                self.dials.push((now + delay, End { host, link }, address));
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

    /// Runs for `duration`. For each of the first `hosts` hosts, returns the number of one-millisecond steps
    /// in which its view changed.
    pub fn view_changes(&mut self, hosts: usize, duration: Duration) -> Vec<usize> {
        let versions = |world: &World| -> Vec<u64> {
            world.hosts[..hosts].iter().map(|host| host.engine.view_version()).collect()
        };
        let mut before = versions(self);
        let mut changes = vec![0; hosts];
        for _ in 0..duration.as_millis() {
            self.run(Duration::from_millis(1));
            let now = versions(self);
            (0..hosts).for_each(|host| changes[host] += usize::from(now[host] != before[host]));
            before = now;
        }
        changes
    }

    /// Runs until `done` returns true or `limit` has elapsed. Returns whether the condition was met.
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

    /// Advances the clock to the next timer, dial or delivery and processes it. Returns `false` if nothing is
    /// due before `end`.
    fn step(&mut self, end: Instant) -> bool {
        let timers = self.hosts.iter().filter(|host| host.alive && !host.suspended).map(|host| host.wake);
        let dials =
            self.dials.iter().filter(|(_, end, _)| !self.hosts[end.host].suspended).map(|(at, ..)| *at);
        let mut next = timers.chain(dials).fold(end, Instant::min);
        for stream in &self.streams {
            next = self.arrival(stream, next).unwrap_or(next);
        }
        if next == end {
            return false;
        }
        self.now = self.now.max(next);
        self.fire_timers();
        self.complete_dials();
        self.deliver_streams();
        true
    }

    fn fire_timers(&mut self) {
        for host in 0..self.hosts.len() {
            let runs = self.hosts[host].alive && !self.hosts[host].suspended;
            let due = |world: &World| runs && world.hosts[host].alive && world.hosts[host].wake <= world.now;
            // One timer may make another due immediately, but this must not repeat indefinitely.
            for _ in 0..4 {
                if due(self) {
                    self.hosts[host].engine.handle_timeout(self.now);
                    self.drive(host);
                }
            }
            let engine = &self.hosts[host].engine;
            assert!(!due(self), "the engine keeps returning an expired deadline: {:?} {engine:#?}", self.now);
        }
    }

    pub fn view(&self, host: usize) -> Vec<NodeId> {
        self.hosts[host].engine.view().map(|claim| claim.life.node).collect()
    }

    pub fn life(&self, host: usize) -> Life {
        self.hosts[host].engine.me().life
    }

    /// Returns the indices of the running hosts.
    pub fn alive(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].alive).collect()
    }

    /// Returns the members that `host` has seen fail.
    pub fn failed(&self, host: usize) -> Vec<NodeId> {
        let changes = self.hosts[host].seen.changes.iter();
        changes.filter(|(kind, _)| *kind == ChangeKind::Failed).map(|(_, node)| *node).collect()
    }

    /// Returns whether every running host's view consists of exactly the running hosts.
    pub fn views_agree(&self) -> bool {
        let mut alive: Vec<NodeId> =
            self.hosts.iter().filter(|host| host.alive).map(|host| host.engine.me().life.node).collect();
        alive.sort();
        (0..self.hosts.len()).filter(|host| self.hosts[*host].alive).all(|host| self.view(host) == alive)
    }

    /// Returns the sequence numbers that `host` received from `origin`, in delivery order.
    pub fn events(&self, host: usize, origin: usize) -> Vec<u64> {
        self.hosts[host].seen.events.get(&self.life(origin)).cloned().unwrap_or_default()
    }
}
