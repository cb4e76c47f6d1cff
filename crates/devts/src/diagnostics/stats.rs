//! Statistics about a node: its queue lengths, the lag of its peers, and its counters.
//!
//! Get them from [`crate::Cluster::stats`].

pub use crate::diagnostics::awaited::Arriving;
pub use devts_proto::engine::{Counters, Feed, Lag, PeerStats, Queue, Tree, Unit, Way};
#[cfg(feature = "metrics")]
#[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
pub use histogram::enable_histograms;
pub use labeled::LabeledGauge;

use crate::diagnostics::names::Names;
use crate::sync::lock;
use devts_proto::NodeId;
use devts_proto::engine::DialFailure;
use std::borrow::Cow;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A point-in-time view of a node's queues, peers and counters. `Display` prints them as tables, with the
/// slowest peers first.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The node that the statistics describe.
    pub node: NodeId,
    /// All queues, by kind, in the order in which messages pass through them.
    pub queues: Vec<Queue>,
    /// The nodes that this node has exchanged messages with. In a large cluster, this is a small subset of
    /// the members.
    pub peers: Vec<PeerStats>,
    /// For each member, the neighbour through which its events arrive.
    pub feeds: Vec<Feed>,
    /// How this node's own events reach the other members.
    pub tree: Tree,
    /// The snapshot that this node is waiting for, if any. Handlers are paused until it has arrived.
    pub snapshot: Option<Arriving>,
    /// The counters since the start of the node.
    pub counted: NodeCounters,
    /// The gauges that the node has set with [`crate::Cluster::set_gauge`], sorted by name.
    pub gauges: Vec<Gauge>,
    /// The gauges that the node has set with [`crate::Cluster::set_labeled_gauge`], sorted by name. `Display`
    /// omits them.
    pub labeled_gauges: Vec<LabeledGauge>,
    /// The counters that the node has incremented with [`crate::Cluster::increment_counter`], sorted by name.
    pub custom_counters: Vec<CustomCounter>,
    /// The known guests. `Display` marks them.
    pub(crate) guests: Vec<NodeId>,
    names: Names,
}

impl Stats {
    pub(crate) fn new(
        node: NodeId,
        queues: Vec<Queue>,
        peers: Vec<PeerStats>,
        (feeds, tree): (Vec<Feed>, Tree),
        counted: NodeCounters,
    ) -> Stats {
        let between = peers.iter().flat_map(|peer| match &peer.way {
            Way::Through(nodes) => nodes.as_slice(),
            _ => &[],
        });
        let names = Names::among(peers.iter().map(|peer| peer.node).chain(between.copied()).chain([node]));
        Stats {
            node,
            queues,
            peers,
            feeds,
            tree,
            snapshot: None,
            counted,
            gauges: Vec::new(),
            labeled_gauges: Vec::new(),
            custom_counters: Vec::new(),
            guests: Vec::new(),
            names,
        }
    }

    /// Returns the queue with this name, such as `history` or `session`.
    pub fn queue(&self, name: &str) -> Option<&Queue> {
        self.queues.iter().find(|queue| queue.name == name)
    }

    /// Returns the statistics of one peer.
    pub fn peer(&self, node: NodeId) -> Option<&PeerStats> {
        self.peers.iter().find(|peer| peer.node == node)
    }
}

/// A custom metric that a node has set with [`crate::Cluster::set_gauge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gauge {
    /// The metric name.
    pub name: &'static str,
    /// The description of the metric.
    pub text: &'static str,
    /// The most recent value.
    pub value: u64,
}

/// A custom metric that a node has incremented with [`crate::Cluster::increment_counter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CustomCounter {
    /// The metric name.
    pub name: &'static str,
    /// The description of the metric.
    pub text: &'static str,
    /// The sum of all increments since the node started.
    pub value: u64,
}

/// An error returned by [`crate::Cluster::stats`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatsError {
    /// This node is stopping or has stopped.
    Stopped,
}

impl fmt::Display for StatsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StatsError::Stopped => f.write_str(crate::error::STOPPED),
        }
    }
}

impl std::error::Error for StatsError {}

/// The cumulative counters of a node since it started. See [`crate::Cluster::counted`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeCounters {
    /// The counters of the engine: links, events, calls and membership.
    pub engine: Counters,
    /// Events that could not be decoded.
    pub undecodable: u64,
    /// Events without a handler.
    pub unknown: u64,
    /// Lost events that were reported to the `gap` hook.
    pub missed: u64,
    /// Handlers that returned an error.
    pub failed: u64,
    /// Handlers, hooks and closures that panicked.
    pub panicked: u64,
    /// Requests that were not handled because they timed out or were cancelled while queued.
    pub expired: u64,
    /// Connections that were closed immediately because of a limit.
    pub connections_refused: u64,
    /// How often a handler, hook or closure got [`crate::errors::ChannelError::Full`].
    pub channels_full: u64,
    /// Completed dials of seed addresses and members. A name with several addresses counts once.
    pub dials: u64,
    /// Dials that failed to connect.
    pub dials_failed: u64,
    /// Connections that were rejected because the peer had a different cluster key, no valid certificate, or
    /// mismatched security settings.
    pub untrusted: u64,
    /// Handlers, hooks and closures that were logged as slow.
    pub slow_turns: u64,
    /// Requests that were refused with `Busy` because the handlers, or the way to a peer, were overloaded.
    pub overloaded: u64,
    /// Requests of a successful [`request_quorum`](crate::Cluster::request_quorum) that their node has
    /// refused, or has not answered in time.
    pub quorum_misses: u64,
}

impl NodeCounters {
    /// Counts a completed dial, unless there was no address to dial.
    pub(crate) fn dialled<T>(&mut self, result: &Result<T, DialFailure>) {
        self.dials += u64::from(!matches!(result, Err(DialFailure::Known | DialFailure::Unresolved)));
        self.dials_failed +=
            u64::from(matches!(result, Err(DialFailure::Refused | DialFailure::Unreachable)));
    }

    /// Returns all counters with their names.
    pub(crate) fn named(&self) -> Vec<(&'static str, u64)> {
        macro_rules! named {
            ($($of:expr => $($name:ident)*;)*) => { vec![$($((stringify!($name), $of.$name)),*),*] };
        }
        let mut all = named! {
            self.engine => links_up misbehaved handshake_timeouts refused frames_skipped events_emitted events_delivered events_known runs_early
                events_missed events_evicted calls_sent calls_delivered calls_undeliverable requests_busy channels_refused replies_ignored
                states_refused deadlocks slow pipes pipes_broken frames_relayed bytes_relayed frames_dropped reports_told reports_heard
                suspected refuted failed rejoined digests_differed;
            self => undecodable unknown missed panicked expired connections_refused channels_full dials dials_failed untrusted slow_turns overloaded
                quorum_misses;
        };
        all.push(("turns_failed", self.failed)); // the engine's `failed` counts members
        all
    }
}

/// Lets the driver's watchdog see which handler dispatch is running. Dispatch only counts the executions
/// (*turns*) and does not time them. The watchdog detects a slow one by a count that does not change.
#[derive(Debug, Default)]
pub(crate) struct TurnCounter {
    turns: AtomicU64,
    /// The name of the running handler, set once for consecutive events of one type.
    name: Mutex<Option<Cow<'static, str>>>,
    /// How many warnings about a slow handler have been logged.
    warned: AtomicU64,
}

impl TurnCounter {
    /// Counts one execution of a handler, hook or closure. Only dispatch writes the counter, so no atomic
    /// increment is needed.
    #[inline]
    pub(crate) fn beat(&self) {
        self.turns.store(self.turns.load(Relaxed).wrapping_add(1), Relaxed);
    }

    /// Returns a number that identifies the running execution.
    pub(crate) fn current(&self) -> u64 {
        self.turns.load(Relaxed)
    }

    pub(crate) fn set(&self, name: Option<Cow<'static, str>>) {
        *lock(&self.name) = name;
    }

    /// Sets the name, and returns the previous one.
    pub(crate) fn replace(&self, name: &'static str) -> Option<Cow<'static, str>> {
        lock(&self.name).replace(name.into())
    }

    /// Records a warning about the running handler.
    pub(crate) fn warn(&self) {
        self.warned.fetch_add(1, Relaxed);
    }

    /// Returns how many such warnings have been logged.
    pub(crate) fn warnings(&self) -> u64 {
        self.warned.load(Relaxed)
    }

    /// Returns the execution count and the name of the running handler, hook or closure, or `None` if none is
    /// running.
    pub(crate) fn read(&self) -> Option<(u64, Cow<'static, str>)> {
        let name = lock(&self.name).clone()?;
        Some((self.turns.load(Relaxed), name))
    }
}

mod display;
pub(crate) mod histogram;
mod labeled;
pub(crate) use display::bytes;

#[cfg(test)]
mod tests;
