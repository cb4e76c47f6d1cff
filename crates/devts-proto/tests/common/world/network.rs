//! The simulated network: streams between hosts, and fault injection.

use super::World;

use bytes::Bytes;
use devts_proto::engine::DialFailure;
use devts_proto::{Instant, LinkId};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a dial takes to fail if a firewall drops its packets.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest write that gets through an MTU black hole.
const LARGE: usize = 1300;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct End {
    pub(super) host: usize,
    pub(super) link: LinkId,
}

/// One direction of a stream.
pub(super) struct Stream {
    pub(super) from: End,
    pub(super) to: End,
    pub(super) bytes: Vec<(Instant, Vec<u8>)>,
    /// When the sender closed the stream. Data written before the close is still delivered.
    pub(super) closed: Option<Instant>,
}

impl Stream {
    fn is_between(&self, a: usize, b: usize) -> bool {
        [(a, b), (b, a)].contains(&(self.from.host, self.to.host))
    }
}

impl World {
    /// Closes all streams between two hosts. Bytes in flight are lost.
    pub fn break_streams(&mut self, a: usize, b: usize) {
        let now = self.now;
        for stream in &mut self.streams {
            if stream.is_between(a, b) {
                // A random part of the first write still arrives.
                if let Some((_, bytes)) = stream.bytes.first_mut() {
                    let keep = self.rng.below(bytes.len() as u64 + 1) as usize;
                    bytes.truncate(keep);
                }
                stream.bytes.truncate(1);
                stream.closed.get_or_insert(now);
            }
        }
    }

    /// Flips one bit in flight between two hosts. Returns `false` if no data is in flight.
    pub fn damage(&mut self, a: usize, b: usize) -> bool {
        let mut chunks = self
            .streams
            .iter_mut()
            .filter(|stream| stream.is_between(a, b))
            .flat_map(|stream| &mut stream.bytes);
        let Some((_, bytes)) = chunks.find(|(_, bytes)| !bytes.is_empty()) else { return false };
        let at = self.rng.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << self.rng.below(8);
        true
    }

    /// Returns the number of open streams from one host to another.
    pub fn open_streams(&self, from: usize, to: usize) -> usize {
        let between =
            |stream: &&Stream| (stream.from.host, stream.to.host) == (from, to) && stream.closed.is_none();
        self.streams.iter().filter(between).count()
    }

    /// Makes the existing streams between two hosts silently drop all data, as if a middlebox had lost their
    /// state.
    pub fn forget_streams(&mut self, a: usize, b: usize) {
        for stream in &mut self.streams {
            if stream.is_between(a, b) {
                stream.bytes.insert(0, (Instant::NEVER, Vec::new()));
            }
        }
    }

    /// Returns the time at which the stream's next data or EOF arrives, if that is no later than `latest`.
    /// Most streams are idle, so the expensive fault check comes last.
    #[inline]
    pub(super) fn arrival(&self, stream: &Stream, latest: Instant) -> Option<Instant> {
        let due = stream.bytes.first().map(|(at, _)| *at).or(stream.closed)?;
        (due <= latest && !self.is_stalled(stream)).then_some(due)
    }

    /// Returns whether the network keeps dropping the stream's next write.
    fn is_stalled(&self, stream: &Stream) -> bool {
        let path = (stream.from.host, stream.to.host);
        let is_long = |(_, bytes): &(Instant, Vec<u8>)| bytes.len() > LARGE;
        self.is_blocked(path.0, path.1)
            || (self.mtu_black_holes.contains(&path) && stream.bytes.first().is_some_and(is_long))
    }

    fn is_blocked(&self, a: usize, b: usize) -> bool {
        let is_gone = |host: usize| self.hosts[host].powered_off || self.hosts[host].suspended;
        is_gone(a) || is_gone(b) || self.blocked.contains(&(a, b)) || self.blocked.contains(&(b, a))
    }

    fn is_rejected(&self, a: usize, b: usize) -> bool {
        self.rejected.contains(&(a, b)) || self.rejected.contains(&(b, a))
    }

    pub(super) fn is_firewalled(&self, address: SocketAddr) -> bool {
        self.firewalled.iter().any(|host| self.hosts.get(*host).is_some_and(|host| host.address == address))
    }

    pub(super) fn send_bytes(&mut self, from: End, bytes: Vec<u8>) {
        self.record(from.host, &bytes);
        let at = self.now + self.latency;
        if !bytes.is_empty()
            && let Some(stream) = self.streams.iter_mut().find(|stream| stream.from == from)
            && stream.closed.is_none()
        {
            stream.bytes.push((at, bytes));
        }
    }

    /// If a connection to this host would be accepted although the host is dead, returns when it is reset.
    fn reset_time(&self, host: usize) -> Option<Instant> {
        if self.proxied.contains(&host) && !self.hosts[host].alive {
            return Some(self.now + self.latency);
        }
        self.lingering_ports.get(&host).copied().filter(|closes_at| self.now < *closes_at)
    }

    fn connect(&mut self, end: End, to: SocketAddr) {
        let now = self.now;
        let target = self.hosts.iter().position(|host| host.address == to);
        let blocked =
            self.is_firewalled(to) || target.is_some_and(|target| self.is_blocked(end.host, target));
        if !self.hosts[end.host].alive {
            return;
        }
        if let Some((host, reset_at)) = target.and_then(|host| Some((host, self.reset_time(host)?))) {
            let from = End { host, link: LinkId(u64::MAX) };
            self.streams.push(Stream { from, to: end, bytes: Vec::new(), closed: Some(reset_at) });
            self.hosts[end.host].engine.handle_link_up(now, end.link);
            return self.drive(end.host);
        }
        let is_open = |target: &usize| self.hosts[*target].alive && !self.is_rejected(end.host, *target);
        match target.filter(|target| is_open(target) && !blocked) {
            Some(target) => {
                let from = self.hosts[end.host].address;
                let link = self.hosts[target].engine.handle_accepted(now, from);
                let other = End { host: target, link };
                for (from, to) in [(end, other), (other, end)] {
                    self.streams.push(Stream { from, to, bytes: Vec::new(), closed: None });
                    let names = self.certificates.get(&from.host).cloned().unwrap_or_default();
                    self.hosts[to.host].engine.handle_certificate(to.link, names);
                }
                self.hosts[end.host].engine.handle_link_up(now, end.link);
                self.drive(target);
            }
            None => {
                let why = if blocked { DialFailure::Unreachable } else { DialFailure::Refused };
                self.hosts[end.host].engine.handle_dial_failed(now, end.link, why);
            }
        }
        self.drive(end.host);
    }

    pub(super) fn complete_dials(&mut self) {
        let now = self.now;
        let hosts = &self.hosts;
        let due: Vec<_> =
            self.dials.extract_if(.., |(at, end, _)| *at <= now && !hosts[end.host].suspended).collect();
        for (_, end, address) in due {
            self.connect(end, address);
        }
    }

    pub(super) fn deliver_streams(&mut self) {
        let mut at = 0;
        while at < self.streams.len() {
            let to = self.streams[at].to;
            if self.arrival(&self.streams[at], self.now).is_none() {
                at += 1;
            } else if !self.streams[at].bytes.is_empty() {
                let (_, bytes) = self.streams[at].bytes.remove(0);
                self.receive(to, bytes);
            } else {
                self.streams.remove(at);
                if self.hosts[to.host].alive {
                    let now = self.now;
                    self.hosts[to.host].engine.handle_link_down(now, to.link);
                    self.drive(to.host);
                    // Close the reverse direction too.
                    for stream in self.streams.iter_mut().filter(|stream| stream.from == to) {
                        stream.closed.get_or_insert(now);
                    }
                }
            }
        }
    }

    /// Delivers `bytes` in two chunks, split at a random offset.
    fn receive(&mut self, to: End, bytes: Vec<u8>) {
        if !self.hosts[to.host].alive {
            return;
        }
        let mut bytes = Bytes::from(bytes);
        let cut = self.rng.below(bytes.len() as u64 + 1) as usize;
        let rest = bytes.split_off(cut);
        for chunk in [bytes, rest] {
            let now = self.now;
            self.hosts[to.host].engine.handle_received(now, to.link, chunk);
            self.drive(to.host);
        }
    }
}
