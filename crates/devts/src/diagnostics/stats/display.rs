//! Formats `Stats` as tables.

use super::{CustomCounter, Gauge, PeerStats, Queue, Stats, Tree, Unit, Way};
use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

/// The maximum number of peers in the table. Those with the largest lag are shown.
const SHOWN: usize = 20;

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.names.of(self.node);
        write!(f, "{:<18} {:>5}", format!("queues of {name}"), "count")?;
        write!(f, " {:>9} {:>9} {:>9} {:>8} {:>8}", "held", "fullest", "bound", "refused", "dropped")?;
        self.queues.iter().try_for_each(|queue| write_queue(f, queue))?;
        if let Some(arriving) = &self.snapshot {
            write!(f, "\n\nhandlers are waiting: received {arriving}")?;
        }
        if !self.gauges.is_empty() {
            write!(f, "\n\ngauges of {name}")?;
        }
        for Gauge { name, text, value } in &self.gauges {
            write!(f, "\n{name:<32} {value:>9}  {text}")?;
        }
        if !self.custom_counters.is_empty() {
            write!(f, "\n\ncounters of {name}")?;
        }
        for CustomCounter { name, text, value } in &self.custom_counters {
            write!(f, "\n{name:<32} {value:>9}  {text}")?;
        }
        if !self.peers.is_empty() {
            write!(f, "\n\n{:<18} {:>9} {:>9}", format!("peers of {name}"), "behind", "in bytes")?;
            write!(f, " {:>9} {:>9} {:>9}  link", "calls", "unhandled", "silent")?;
        }
        let mut peers: Vec<&PeerStats> = self.peers.iter().collect();
        peers.sort_by_key(|peer| Reverse((peer.lag.map(|lag| lag.bytes), peer.calls)));
        peers.iter().take(SHOWN).try_for_each(|peer| self.write_peer(f, peer))?;
        if peers.len() > SHOWN {
            write!(f, "\nand {} more with no greater lag", peers.len() - SHOWN)?;
        }
        self.write_feeds(f)?;
        let Tree { nodes, depth, .. } = self.tree;
        if depth > 1 {
            write!(f, "\nown events go to {nodes} nodes over at most {depth} links")
        } else {
            Ok(())
        }
    }
}

impl Stats {
    fn write_peer(&self, f: &mut fmt::Formatter<'_>, peer: &PeerStats) -> fmt::Result {
        let lag = |lag: fn(super::Lag) -> String| peer.lag.map_or("-".into(), lag);
        let events = lag(|lag| lag.events.to_string());
        let lag_bytes = lag(|lag| bytes(lag.bytes));
        let mark = if self.guests.contains(&peer.node) { " (guest)" } else { "" };
        write!(f, "\n{:<18} {events:>9} {lag_bytes:>9}", format!("{}{mark}", self.names.of(peer.node)))?;
        write!(f, " {:>9} {:>9}", bytes(peer.calls as u64), bytes(peer.unhandled as u64))?;
        write!(f, " {:>9}", peer.silent.map_or("-".into(), seconds))?;
        match &peer.way {
            Way::Stream => f.write_str("  stream")?,
            Way::Through(nodes) => write!(f, "  through {}", self.names.list(nodes))?,
            _ => f.write_str("  none")?,
        }
        match (peer.is_member, peer.is_suspected) {
            (false, _) => f.write_str(", down")?,
            (true, true) => f.write_str(", suspected")?,
            (true, false) => {}
        }
        if peer.snapshot > 0 {
            write!(f, ", {} of a snapshot outstanding", bytes(peer.snapshot as u64))?;
        }
        if let Some(since) = peer.holds_back {
            write!(f, ", holds emitters back for {}", seconds(since))?;
        }
        if peer.is_slow {
            f.write_str(", slow: excluded")?;
        }
        match (peer.events_resent, peer.bytes_resent) {
            (0, 0) => Ok(()),
            (events, calls) => write!(f, ", resent {events} events and {} of calls", bytes(calls)),
        }
    }

    fn write_feeds(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direct = self.feeds.iter().filter(|feed| feed.by == feed.origin).count();
        match (direct, self.feeds.len() - direct) {
            (0, 0) => Ok(()),
            (direct, 0) => write!(f, "\n\nnodes whose events arrive directly: {direct}"),
            (direct, others) => {
                write!(f, "\n\nnodes whose events arrive directly: {direct}, through neighbours: {others}")
            }
        }
    }
}

fn write_queue(f: &mut fmt::Formatter<'_>, queue: &Queue) -> fmt::Result {
    let amount = |amount: usize| match queue.unit {
        Unit::Bytes => bytes(amount as u64),
        _ => amount.to_string(),
    };
    let bound = queue.bound.map_or("-".into(), amount);
    write!(f, "\n{:<18} {:>5} {:>9}", queue.name, queue.count, amount(queue.held))?;
    write!(f, " {:>9} {bound:>9} {:>8} {:>8}", amount(queue.fullest), queue.refused, queue.dropped)
}

fn seconds(time: Duration) -> String {
    format!("{:.3} s", time.as_secs_f64())
}

/// Formats a size in B, KiB or MiB.
pub(crate) fn bytes(count: u64) -> String {
    match count {
        0..1024 => format!("{count} B"),
        1024..0x10_0000 => format!("{:.1} KiB", count as f64 / 1024.0),
        _ => format!("{:.1} MiB", count as f64 / 1_048_576.0),
    }
}
