//! Tracks the progress of an incoming snapshot or a journal replay, for statistics and timeouts.

use crate::sync::lock;
use devts_proto::NodeId;
use devts_proto::engine::StateRefusal;
use devts_proto::sorted::SortedMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

/// The progress of a snapshot that this node is receiving. See [`crate::stats::Stats::snapshot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Arriving {
    /// The node that is sending the snapshot.
    pub from: NodeId,
    /// The number of bytes received so far.
    pub received: usize,
    /// The total size in bytes, or 0 until the first part has arrived.
    pub len: usize,
}

impl fmt::Display for Arriving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Arriving { from, received, len } = self;
        let mib = |bytes: usize| bytes as f64 / 1_048_576.0;
        match len {
            0 => write!(f, "0 B of the snapshot of node {from}"),
            _ => write!(f, "{:.1} of {:.1} MiB of the snapshot of node {from}", mib(*received), mib(*len)),
        }
    }
}

/// The maximum number of members whose reasons for a failed snapshot are kept. More would make the join error
/// unreadable.
const MAX_ANNOUNCED: usize = 16;

/// The progress of a snapshot. Times are on the runtime's clock.
#[derive(Debug, Default)]
pub(crate) struct Awaited(Mutex<State>, Mutex<Refusals>);

/// Why members have not supplied a snapshot.
#[derive(Debug, Default)]
struct Refusals {
    /// Why members have failed to take a snapshot, as they have announced it. The snapshot may have been
    /// requested by another node.
    announced: SortedMap<NodeId, String>,
    /// The members that have refused this node since it last received a snapshot.
    refused: SortedMap<NodeId, StateRefusal>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    arriving: Option<Arriving>,
    /// The time at which the request was sent, or the last part of the snapshot arrived.
    since: Duration,
    /// The time at which a snapshot transfer or the journal replay last made progress.
    moved: Option<Duration>,
}

impl Awaited {
    /// Records a request to a donor.
    pub(crate) fn begin(&self, from: NodeId, now: Duration) {
        let mut state = lock(&self.0);
        (state.arriving, state.since) = (Some(Arriving { from, received: 0, len: 0 }), now);
    }

    /// Records that another part of the snapshot has arrived.
    pub(crate) fn progress(&self, arriving: Arriving, now: Duration) {
        *lock(&self.0) = State { arriving: Some(arriving), since: now, moved: Some(now) };
    }

    /// Records that a member is still encoding a snapshot. That is progress if this node is waiting for it.
    pub(crate) fn encoding(&self, by: NodeId, now: Duration) {
        let mut state = lock(&self.0);
        if state.arriving.is_some_and(|arriving| arriving.from == by && arriving.len == 0) {
            (state.since, state.moved) = (now, Some(now));
        }
    }

    /// Records progress of the journal replay, or of a snapshot that is applied in steps.
    pub(crate) fn note_replay(&self, now: Duration) {
        lock(&self.0).moved = Some(now);
    }

    /// Records that this node is no longer waiting for a snapshot.
    pub(crate) fn end(&self) {
        lock(&self.0).arriving = None;
    }

    /// Records why a member could not take a snapshot. `None` clears the entry.
    pub(crate) fn announced(&self, by: NodeId, why: Option<String>) {
        let announced = &mut lock(&self.1).announced;
        announced.remove(&by);
        if let Some(why) = why
            && announced.len() < MAX_ANNOUNCED
        {
            announced.insert(by, why);
        }
    }

    /// Records that a member has refused this node's request.
    pub(crate) fn refused(&self, by: NodeId, why: StateRefusal) {
        lock(&self.1).refused.insert(by, why);
    }

    /// Records that a snapshot has been received.
    pub(crate) fn received_snapshot(&self) {
        lock(&self.1).refused.clear();
    }

    /// Describes why each member has refused to send a snapshot. Returns an empty list while a snapshot is
    /// arriving.
    pub(crate) fn refusals(&self) -> Vec<String> {
        if self.get().is_some_and(|arriving| arriving.received > 0) {
            return Vec::new();
        }
        let refusals = lock(&self.1);
        let why = |(by, refusal): (&NodeId, &StateRefusal)| {
            let why = match refusal {
                StateRefusal::NotReady => match refusals.announced.get(by) {
                    Some(why) => why,
                    None => "its state is incomplete, or its handlers take too long",
                },
                StateRefusal::NotCovering => "it is missing events and is waiting for a snapshot itself",
                StateRefusal::NoState => "its node type has no `snapshot` hook",
                _ => return None, // the member is gone
            };
            Some(format!("node {by}: {why}"))
        };
        refusals.refused.iter().filter_map(why).collect()
    }

    /// Returns the progress of the pending snapshot.
    pub(crate) fn get(&self) -> Option<Arriving> {
        lock(&self.0).arriving
    }

    /// Returns the time at which the request was sent, or the last part of the snapshot arrived.
    pub(crate) fn since(&self) -> Duration {
        lock(&self.0).since
    }

    /// Returns the time at which a snapshot transfer or the journal replay last made progress.
    pub(crate) fn moved(&self) -> Option<Duration> {
        lock(&self.0).moved
    }
}
