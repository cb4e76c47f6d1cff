//! Simulates the network: the paths between machines, and TCP-like connections over them.

mod conn;
mod dial;
mod half;
mod stream;

pub(crate) use stream::SimTransport;

use crate::shared::State;
use crate::time::{Event, Nanos};
use crate::world::Settings;
use conn::Conn;
use dial::{Dial, Listening};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The initial retransmission timeout, which is Linux's minimum. It doubles after each attempt (RFC 6298).
pub(crate) const INITIAL_RTO: Nanos = 200_000_000;
/// The maximum retransmission timeout, as in Linux.
pub(crate) const MAX_RTO: Nanos = 120_000_000_000;
/// The number of retransmissions after which a connection fails, which takes about 15 minutes (Linux's
/// `tcp_retries2`).
pub(crate) const MAX_RETRANSMISSIONS: u32 = 15;

/// A scheduled network event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NetEvent {
    /// A segment arrives.
    Arrive { conn: u32, half: u8 },
    /// A stalled half retransmits.
    Retry { conn: u32, half: u8 },
    /// A lost acknowledgement is retransmitted.
    Acknowledge { conn: u32, half: u8 },
    /// A path with limited bandwidth has sent the bytes for which a writer waits.
    Writable { conn: u32, half: u8 },
    /// A SYN arrives or is retransmitted.
    Dial { dial: u32 },
    /// The response to a SYN arrives.
    Answer { dial: u32 },
}

/// The path from one machine to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) cut: bool,
    /// Whether a flapping link is currently down.
    pub(crate) flapped: bool,
    pub(crate) latency: Nanos,
    pub(crate) jitter: Nanos,
    /// The bandwidth in bytes per second.
    pub(crate) rate: Option<u64>,
    /// The percentage of lost segments.
    pub(crate) loss: u8,
}

impl Path {
    /// Returns whether the path currently drops all packets.
    pub(crate) fn is_cut(&self) -> bool {
        self.cut || self.flapped
    }
}

/// A flapping link.
#[derive(Clone, Debug)]
pub(crate) struct Flap {
    pub(crate) pairs: Vec<(usize, usize)>,
    pub(crate) up: Nanos,
    pub(crate) down: Nanos,
    pub(crate) until: Nanos,
    pub(crate) is_down: bool,
}

/// The state of the network.
#[derive(Debug, Default)]
pub(crate) struct Net {
    paths: Vec<Vec<Path>>,
    conns: Vec<Option<Box<Conn>>>,
    dials: Vec<Option<Dial>>,
    listening: BTreeMap<SocketAddr, Listening>,
    pub(crate) names: BTreeMap<String, Vec<IpAddr>>,
    pub(crate) flaps: Vec<Flap>,
    /// Emptied segment buffers, kept for reuse.
    spare: Vec<Vec<u8>>,
}

impl Net {
    /// Adds the paths of a new machine.
    pub(crate) fn grow(&mut self, machines: usize, settings: &Settings) {
        let normal = Path {
            cut: false,
            flapped: false,
            latency: crate::machine::nanos(settings.latency),
            jitter: crate::machine::nanos(settings.jitter),
            rate: settings.rate,
            loss: 0,
        };
        let itself = Path { latency: 0, jitter: crate::machine::nanos(settings.tick), rate: None, ..normal };
        self.paths.iter_mut().for_each(|row| row.resize(machines, normal));
        self.paths.resize(machines, vec![normal; machines]);
        let last = machines - 1;
        self.paths[last][last] = itself;
    }

    pub(crate) fn path(&self, from: usize, to: usize) -> &Path {
        &self.paths[from][to]
    }

    pub(crate) fn path_mut(&mut self, from: usize, to: usize) -> &mut Path {
        &mut self.paths[from][to]
    }

    fn conn(&mut self, conn: u32) -> Option<&mut Conn> {
        self.conns.get_mut(conn as usize)?.as_deref_mut()
    }

    /// Returns the number of open and closing connections.
    pub(crate) fn open_connections(&self) -> usize {
        self.conns.iter().flatten().count()
    }
}

impl State {
    /// Decides whether a packet that is sent now is delivered or lost.
    fn is_delivered(&mut self, from: usize, to: usize) -> bool {
        let path = *self.net.path(from, to);
        if path.is_cut() || self.machines[to].silent {
            return false;
        }
        path.loss == 0 || !self.rng.percent(u64::from(path.loss))
    }

    /// Returns a packet's transit time: the latency plus random jitter.
    fn transit_time(&mut self, from: usize, to: usize) -> Nanos {
        let path = *self.net.path(from, to);
        path.latency + if path.jitter == 0 { 0 } else { self.rng.below(path.jitter + 1) }
    }

    /// Handles a scheduled network event.
    pub(crate) fn on_net_event(&mut self, due: NetEvent) {
        match due {
            NetEvent::Arrive { conn, half } => self.arrive(conn, half),
            NetEvent::Retry { conn, half } => self.retry(conn, half),
            NetEvent::Acknowledge { conn, half } => self.acknowledge(conn, half),
            NetEvent::Writable { conn, half } => self.wake_writer(conn, half),
            NetEvent::Dial { dial } => self.advance_dial(dial),
            NetEvent::Answer { dial } => self.on_dial_response(dial),
        }
    }

    /// Toggles a flapping link and schedules its next transition.
    pub(crate) fn flap(&mut self, index: usize) {
        let Some(flap) = self.net.flaps.get_mut(index) else { return };
        let over = self.now >= flap.until;
        flap.is_down = !over && !flap.is_down;
        let down = flap.is_down;
        let pause = if flap.is_down { flap.down } else { flap.up };
        for (from, to) in flap.pairs.clone() {
            self.net.path_mut(from, to).flapped = down;
        }
        if !over {
            let at = (self.now + pause).min(self.net.flaps[index].until);
            self.put(at, Event::Flap(index));
        }
    }
}

/// Returns the retransmission timeout for an attempt, using exponential backoff.
fn backoff(attempt: u32) -> Nanos {
    INITIAL_RTO.checked_shl(attempt).unwrap_or(MAX_RTO).min(MAX_RTO)
}

#[cfg(test)]
mod tests {
    use super::{MAX_RETRANSMISSIONS, MAX_RTO, backoff};

    #[test]
    fn retransmission_backoff_matches_tcp() {
        assert_eq!([0, 1, 2].map(backoff), [200_000_000, 400_000_000, 800_000_000]);
        assert_eq!(backoff(40), MAX_RTO);
        let minutes = (0..MAX_RETRANSMISSIONS).map(backoff).sum::<u64>() / 60_000_000_000;
        assert!((13..=17).contains(&minutes), "{minutes}");
    }
}
