//! The events that the nodes of a store send each other.

use crate::store::storage::map::{Map, Outcome, Write};
use crate::store::storage::record::{DiskId, Entry, Position, Voters};
use devts::Event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Introduces a node's disk.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.hello")]
pub(crate) struct Hello {
    pub(crate) disk: DiskId,
    /// The first voters of its store. Empty if the disk belongs to none.
    pub(crate) founders: BTreeSet<DiskId>,
    /// The disks that could found a store with this one.
    pub(crate) blank: BTreeSet<DiskId>,
    /// How much its map has, if it sees a majority of its store.
    pub(crate) decides: Option<u64>,
    /// Whether the receiver introduces itself, too.
    #[serde(rename = "ask")]
    pub(crate) wants_answer: bool,
}

/// A message of the Raft protocol.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.raft")]
pub(crate) struct Packet {
    /// A hash of the store's first voters.
    #[serde(rename = "store")]
    pub(crate) store_id: u64,
    pub(crate) from: DiskId,
    pub(crate) term: u64,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// A candidate, whose log ends there, asks for a vote.
    Vote {
        last: Position,
    },
    Voted {
        granted: bool,
    },
    Append {
        after: Position,
        entries: Vec<Entry>,
        commit: u64,
        round: u64,
    },
    /// The sender's log ends there. `round` is the greatest that it had from the leader of this term.
    Appended {
        last: Position,
        round: u64,
    },
    /// The map after the entry at this position, for a node whose log ends before that of the leader begins.
    Snapshot {
        at: Position,
        voters: Voters,
        map: Map,
    },
}

/// Asks the leader to do something.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.ask", reply = Answer)]
pub(crate) enum Ask {
    Write(Write),
    /// For an index: a map with the entries until there has all that was acknowledged before.
    Read,
}

/// The same as [`Ask::Write`]. The caller also gets the [`Place`] of the write at once. Earlier releases do not know it.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.propose", reply = Answer)]
pub(crate) struct Propose {
    pub(crate) write: Write,
    /// A random number.
    pub(crate) id: u64,
}

/// The place of a write in the log. If the leader fails before it answers, the caller's node sees there what has become of the write.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.place")]
pub(crate) struct Place {
    pub(crate) id: u64,
    pub(crate) at: Position,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Wrote(Outcome),
    Read(u64),
    /// Nothing has happened, for this reason.
    Refused(Refused),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refused {
    /// Another node leads, or none, or this one does not know yet what is committed.
    NotLeader,
    /// The disk of the leader is full.
    StorageFull,
    /// The map would be too large.
    Full,
    /// Too many writes wait for a majority.
    Busy,
}

/// Asks a node whether it leads a majority, for a follower that gets no heartbeats of its leader. Earlier releases do not know it.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.leads", reply = bool)]
pub(crate) struct AskLeads;

/// Asks a voter whether its log is further than one that ends there, and it can lead. Earlier releases do not know it.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.further", reply = bool)]
pub(crate) struct AskFurther {
    pub(crate) last: Position,
}

/// Asks the own node to answer once its map contains the entry with this index.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.reach", reply = ())]
pub(crate) struct Reach(pub(crate) u64);
