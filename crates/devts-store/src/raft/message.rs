//! The events that the nodes of a store send each other.

use super::placement::Placement;
use crate::format::proposal::deserialize_entries;
use crate::storage::map::{Map, Write, WriteOutcome};
use crate::storage::record::{Configuration, DiskId, Entry, Position};
use devts::Event;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Announces a node's disk, and the store that the disk belongs to.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.hello", background)]
pub(crate) struct Hello {
    pub(crate) disk: DiskId,
    /// The initial voters of the sender's store, which identify that store. Empty if the disk belongs to
    /// none.
    pub(crate) founders: BTreeSet<DiskId>,
    /// The blank disks that the sender sees, and could bootstrap a store with.
    pub(crate) blank: BTreeSet<DiskId>,
    /// The sender's applied index, if it sees a quorum of its store.
    #[serde(rename = "decides")]
    pub(crate) serving_index: Option<u64>,
    /// Whether the receiver should respond with its own `Hello`.
    #[serde(rename = "ask")]
    pub(crate) wants_response: bool,
}

/// The [`Hello`] of a node that has a zone or never votes.
///
/// It carries both in one message, so no peer can know the disk and take it for an ordinary spare.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.introduction", codec = "cbor", reply = (), background)]
pub(crate) struct Introduction {
    pub(crate) hello: Hello,
    pub(crate) placement: Placement,
}

/// A message of the Raft protocol.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.raft", background)]
pub(crate) struct Packet {
    /// A hash of the store's initial voters.
    #[serde(rename = "store")]
    pub(crate) store_id: u64,
    pub(crate) from: DiskId,
    pub(crate) term: u64,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Asks for a vote. `last` is the candidate's last log position.
    #[serde(rename = "Vote")]
    RequestVote { last: Position },
    /// The response to `RequestVote`.
    #[serde(rename = "Voted")]
    RequestVoteResponse { granted: bool },
    /// Replicates entries, or is a heartbeat. The follower echoes `round` in its response.
    #[serde(rename = "Append")]
    AppendEntries {
        after: Position,
        #[serde(deserialize_with = "deserialize_entries")]
        entries: Vec<Entry>,
        commit: u64,
        round: u64,
    },
    /// The response to `AppendEntries`. `last` is the follower's last log position, and `round` the highest
    /// that it has received in this term.
    #[serde(rename = "Appended")]
    AppendEntriesResponse { last: Position, round: u64 },
    /// The map as of position `at`, for a follower that needs entries which the leader has discarded.
    #[serde(rename = "Snapshot")]
    InstallSnapshot { at: Position, voters: Configuration, map: Map },
}

/// A client request to the leader.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.ask", reply = ClientResponse, background)]
pub(crate) enum ClientRequest {
    Write(Write),
    /// Requests a read index. A replica that has applied that index has every write that was acknowledged
    /// before the request.
    Read,
}

/// Says that a disk was in this term when it sent the message, and so had elected no later leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Attestation {
    pub(crate) store_id: u64,
    pub(crate) disk: DiskId,
    pub(crate) term: u64,
}

/// Starts a round for reads. Unlike a heartbeat it does not concern the log, so its [`Echo`] waits for no
/// write.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.ping", background)]
pub(crate) struct Ping {
    pub(crate) leader: Attestation,
    pub(crate) round: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.echo", background)]
pub(crate) struct Echo {
    pub(crate) follower: Attestation,
    pub(crate) round: u64,
}

/// Tells a follower how far the log is committed. Unlike a heartbeat, it gets no response.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.notice", background)]
pub(crate) struct Notice {
    pub(crate) leader: Attestation,
    pub(crate) committed: u64,
    /// The end of the leader's durable log, if the receiver may commit whatever it has fsynced of that.
    pub(crate) durable: Option<u64>,
}

/// A [`ClientRequest::Read`] that needs no round if its sender and the leader are a quorum.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.read-index", reply = ClientResponse, background)]
pub(crate) struct AttestedRead {
    pub(crate) follower: Attestation,
}

/// A write that a node forwards to the leader, which sends the write's [`ProposalPosition`] immediately.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Propose {
    pub(crate) write: Write,
    /// A random id that matches the `ProposalPosition` to this write.
    pub(crate) id: u64,
}

/// A [`Propose`] that the receiver refuses in any other term. Without that fence, a deposed leader could be
/// elected again, and append a write that its sender has since retried elsewhere.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.propose-in-term", reply = ClientResponse, background)]
pub(crate) struct ProposeInTerm {
    pub(crate) propose: Propose,
    pub(crate) term: u64,
}

/// The log position of a proposed write. If the leader fails before it responds, the sender learns the
/// outcome by applying that position.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.place", background)]
pub(crate) struct ProposalPosition {
    pub(crate) id: u64,
    pub(crate) at: Position,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClientResponse {
    #[serde(rename = "Wrote")]
    Write(WriteOutcome),
    Read(u64),
    /// The request was refused and had no effect.
    Refused(Refusal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// This node is not the leader, or is a new leader that has not applied an entry of its own term yet.
    NotLeader,
    /// The leader's disk is full.
    StorageFull,
    /// The map would be too large.
    Full,
    /// Too many writes are waiting to be committed.
    Busy,
}

/// Queries whether a node still leads a quorum. A follower sends it when heartbeats stop, before it starts an
/// election.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.leads", reply = bool, background)]
pub(crate) struct LeadershipQuery;

/// Queries whether a voter leads a quorum, or follows a leader that still does.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.follows", reply = bool, background)]
pub(crate) struct FollowerQuery;

/// Queries whether a voter knows a better candidate than one whose log ends at `last`. The sender then
/// defers, because it is behind, or its own disk has lost data or is an old copy.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.further", reply = bool, background)]
pub(crate) struct NewerLogQuery {
    pub(crate) last: Position,
}
