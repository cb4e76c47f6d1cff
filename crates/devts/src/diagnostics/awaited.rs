//! The progress of the snapshot that this node waits for, and of its own disk, for statistics and timeouts.

use crate::sync::lock;
use devts_proto::NodeId;
use devts_proto::engine::StateRefusal;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

/// A snapshot on its way to this node: [`crate::Stats::snapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Arriving {
    /// The donor.
    pub from: NodeId,
    /// The bytes that have arrived.
    pub received: usize,
    /// All its bytes; 0 until the first have arrived.
    pub len: usize,
}

impl fmt::Display for Arriving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Arriving { from, received, len } = self;
        let mib = |bytes: usize| bytes as f64 / 1_048_576.0;
        match len {
            0 => write!(f, "nothing of the snapshot of node {from}"),
            _ => write!(f, "{:.1} of {:.1} MiB of the snapshot of node {from}", mib(*received), mib(*len)),
        }
    }
}

/// The kind of value whose shape is why a node could not give its state last. Empty if it could.
pub(crate) const NO_STATE: &str = "no state";
/// The kind of value whose shape is the rank of the gaps in a node's state.
pub(crate) const GAPS: &str = "state gaps";

/// The limit of members whose reasons are kept. An error with more would be too long to read.
const MAX_TOLD: usize = 16;

/// The progress of a snapshot. Times are on the runtime's clock.
#[derive(Debug, Default)]
pub(crate) struct Awaited(Mutex<State>, Mutex<Refusals>);

/// Why members gave no state.
#[derive(Debug, Default)]
struct Refusals {
    /// The reasons that they told, also to others.
    told: BTreeMap<NodeId, String>,
    /// Those that refused this node, since it last got a state.
    refused: BTreeMap<NodeId, StateRefusal>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    arriving: Option<Arriving>,
    /// When the request was sent, or the last part arrived.
    since: Duration,
    /// When the last part of any snapshot arrived, or events on the disk were repeated.
    moved: Option<Duration>,
}

impl Awaited {
    /// Records a request to a donor.
    pub(crate) fn begin(&self, from: NodeId, now: Duration) {
        let mut state = lock(&self.0);
        (state.arriving, state.since) = (Some(Arriving { from, received: 0, len: 0 }), now);
    }

    /// Records the arrival of a part.
    pub(crate) fn progress(&self, arriving: Arriving, now: Duration) {
        *lock(&self.0) = State { arriving: Some(arriving), since: now, moved: Some(now) };
    }

    /// Records that this node repeats the events on its disk.
    pub(crate) fn moves(&self, now: Duration) {
        lock(&self.0).moved = Some(now);
    }

    /// Records that this node waits for no snapshot.
    pub(crate) fn end(&self) {
        lock(&self.0).arriving = None;
    }

    /// A member tells why it could not give its state.
    pub(crate) fn told(&self, by: NodeId, why: String) {
        let told = &mut lock(&self.1).told;
        told.remove(&by);
        if !why.is_empty() && told.len() < MAX_TOLD {
            told.insert(by, why);
        }
    }

    /// A member has refused this node's request.
    pub(crate) fn refused(&self, by: NodeId, why: StateRefusal) {
        lock(&self.1).refused.insert(by, why);
    }

    /// A member has given its state.
    pub(crate) fn given(&self) {
        lock(&self.1).refused.clear();
    }

    /// Why members gave no state, if nothing of one arrives now.
    pub(crate) fn refusals(&self) -> Vec<String> {
        if self.get().is_some_and(|arriving| arriving.received > 0) {
            return Vec::new();
        }
        let refusals = lock(&self.1);
        let why = |(by, refusal): (&NodeId, &StateRefusal)| {
            let why = match refusal {
                StateRefusal::NotReady => match refusals.told.get(by) {
                    Some(why) => why,
                    None => "it has no whole state, or its handlers take too long",
                },
                StateRefusal::NotCovering => "it lacks events, and waits for a state itself",
                StateRefusal::NoState => "its program has no `snapshot`",
                _ => return None, // it is gone
            };
            Some(format!("node {by}: {why}"))
        };
        refusals.refused.iter().filter_map(why).collect()
    }

    /// The snapshot that this node waits for.
    pub(crate) fn get(&self) -> Option<Arriving> {
        lock(&self.0).arriving
    }

    /// When the request was sent, or the last part arrived.
    pub(crate) fn since(&self) -> Duration {
        lock(&self.0).since
    }

    /// When the last part of any snapshot arrived, or events on the disk were repeated.
    pub(crate) fn moved(&self) -> Option<Duration> {
        lock(&self.0).moved
    }
}
