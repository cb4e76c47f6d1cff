//! Defines the syntax tree of a parsed scenario.

use crate::fault::{Fault, MachineId, Nodes};
use std::fmt;
use std::time::Duration;

/// A parsed scenario. See the module documentation for the text format.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Story {
    /// The number of nodes at the start: n1, n2 and so on.
    pub nodes: usize,
    /// The total number of machines, including those of nodes that join later.
    pub machines: usize,
    /// The duration of the scenario.
    pub lasts: Duration,
    /// The number of random seeds.
    pub seeds: u64,
    /// Settings that differ from the defaults.
    pub settings: Vec<Setting>,
    /// The actions.
    pub steps: Vec<Line<Step>>,
    /// The expectations.
    pub expectations: Vec<Line<Expectation>>,
}

/// A parsed item together with its source line.
#[derive(Clone, Debug, PartialEq)]
pub struct Line<T> {
    /// The number of the line, from 1.
    pub number: usize,
    /// The text of the line, without the comment.
    pub text: String,
    /// The parsed content.
    pub is: T,
}

/// A set of nodes. `everybody` stands for all nodes that are running at the relevant time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// `n1,n3..n5`
    Named(Nodes),
    /// `everybody`, `anybody`, `everybody but n3`
    All {
        /// The excluded nodes.
        but: Nodes,
    },
}

impl Who {
    /// Returns `true` if the set can include `node`.
    pub fn holds(&self, node: MachineId) -> bool {
        match self {
            Who::Named(nodes) => nodes.contains(node),
            Who::All { but } => !but.contains(node),
        }
    }
}

/// A setting of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Setting {
    /// The size of each node's event history, in bytes.
    History(u64),
    /// The receive window: how many unhandled bytes a node accepts from a peer.
    Window(u64),
    /// The size in bytes of each node's state, which is transferred to joining nodes.
    State(u64),
    /// The latency of a packet.
    Latency(Duration),
    /// The resolution of virtual time.
    Tick(Duration),
    /// The maximum number of members.
    Members(u64),
    /// The maximum delay between attempts to reconnect to an unreachable member.
    Redial(Duration),
    /// How long a failed member is remembered.
    Forget(Duration),
}

/// An action that is performed once or repeatedly.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The time of the first action.
    pub from: Duration,
    /// For a repeated action, the interval and the exclusive end time.
    pub again: Option<(Duration, Duration)>,
    /// The action.
    pub action: Action,
}

/// An action in a scenario.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum Action {
    /// Injects or repairs faults.
    Faults(Vec<Fault>),
    /// Each node emits events.
    Emit { who: Who, much: Much },
    /// Each node sends events to each receiver.
    Send { who: Who, whom: Who, much: Much },
    /// Each node makes requests to each receiver.
    Ask { who: Who, whom: Who, much: Much, within: Duration },
    /// Blocks a handler, so that these nodes stop consuming messages.
    StopReading(Who),
    /// Releases the blocked handler.
    ReadOn(Who),
    /// Starts nodes.
    Join {
        who: Who,
        /// The seed addresses, if they differ from the default.
        through: Option<Vec<Seed>>,
        /// The node whose id the new nodes reuse, if any.
        as_node: Option<MachineId>,
    },
    /// Stops nodes gracefully.
    Leave(Who),
}

/// A seed address for a joining node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seed {
    /// The address of this machine, which may or may not be running a node.
    Node(MachineId),
    /// A name that does not resolve.
    Nobody,
}

/// The number and size of the messages that an action sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Much {
    /// The number of events.
    pub times: u64,
    /// The payload size of each event in bytes, excluding its sequence number.
    pub bytes: u64,
}

/// An expectation of a scenario.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum Expectation {
    /// A condition holds at the given time. An expected error or gap must have occurred by then.
    By { at: Duration, what: Condition },
    /// A condition never holds in a time range.
    Never { after: Duration, before: Duration, what: Condition },
    /// A limit for the number of view changes.
    AtMost {
        count: u64,
        /// The nodes to check. The limit applies to each node separately.
        who: Who,
        after: Duration,
        before: Duration,
        /// Whether the limit applies to each minute instead of the whole range.
        per_minute: bool,
    },
    /// All events were handled once and in order.
    Events {
        of: Who,
        by: Who,
        /// Whether gaps are allowed.
        or_told: bool,
    },
    /// All sends arrived.
    Sends {
        of: Who,
        /// Whether a send may be reported as undeliverable instead.
        or_told: bool,
    },
    /// All requests were answered.
    Requests {
        of: Who,
        /// Whether an error within the deadline is allowed instead.
        or_told: bool,
        /// The maximum response time.
        within: Option<Duration>,
    },
}

/// A condition that can be checked at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum Condition {
    /// The nodes `who` see the members `whom` in the state `how`.
    Sees { who: Who, whom: Who, how: Seen },
    /// The views of the nodes `who` contain only the members `whom`.
    SeesOnly { who: Who, whom: Who },
    /// The nodes `who` were notified of an error or a gap.
    Told {
        who: Who,
        what: Told,
        /// The peer that the notification must be about, if specified.
        of: Option<Who>,
    },
    /// The nodes `who` have stopped on their own.
    Stopped { who: Who },
}

/// The state of a member in a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The member's current process is in the view.
    Present,
    /// The member was removed from the view because it failed.
    Failed,
    /// The member was removed from the view because it left.
    Left,
    /// The member is not in the view, for any reason.
    Gone,
}

/// An error or gap that can be reported to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Told {
    /// Some events were lost.
    Gap,
    /// A request was rejected because too many were in flight.
    Busy,
    /// A request timed out.
    Timeout,
    /// A request failed because the peer failed or left.
    Down,
    /// A request failed because the peer restarted.
    Restarted,
    /// An accepted send could not be delivered.
    Undeliverable,
    /// An older process has the same node id.
    Duplicate,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Seen::Present => "present",
            Seen::Failed => "failed",
            Seen::Left => "left",
            Seen::Gone => "gone",
        })
    }
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Told::Gap => "gap",
            Told::Busy => "busy",
            Told::Timeout => "timeout",
            Told::Down => "down",
            Told::Restarted => "restarted",
            Told::Undeliverable => "undeliverable",
            Told::Duplicate => "duplicate",
        })
    }
}
