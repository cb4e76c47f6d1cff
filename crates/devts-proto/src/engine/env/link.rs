//! The state of one link to a peer, direct or relayed: its handshake, the control frames that wait, and the positions of events on it.

use super::forward_queue::ForwardQueue;
use super::receivers::Subtree;
use crate::checksum::Checksum;
use crate::claim::Vector;
use crate::engine::Output;
use crate::history::Cursor;
use crate::id::{Life, LinkId, NodeId};
use crate::member::RELAXED_FACTOR;
use crate::table::Table;
use crate::time::Instant;
use crate::wire::{Decoder, Frame, Hint};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// Why a link was dialled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialPurpose {
    /// The seed with this index.
    Seed(usize),
    /// A member, or a failed one.
    Member(NodeId),
    /// The process that replaced this one, at this address.
    NewerDuplicate(SocketAddr),
    /// To find a process that has this node's id already: asks a seed for its address, or dials it there.
    Duplicate { at: Option<SocketAddr>, tries: u8 },
    /// To check the advertised address of this node. `tries` counts the dials.
    DialBack { node: NodeId, tries: u8 },
    /// To ask a joiner for its vote.
    Vote,
    /// A member that has a tunnel, at an address that the relaying member has seen.
    SeenAt(NodeId),
}

/// The phase of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The driver is dialling.
    Dialling,
    /// The stream is open, and the peer has not identified itself.
    Handshake,
    /// The peer has identified itself, and its claim is still missing.
    Identified(Life),
    /// In use.
    Active(Life),
}

/// Reports are suppressed while this much waits for the peer. A live stream takes that in a moment. For a stalled one, all reports of a
/// large cluster would pile up.
const SUPPRESS_REPORTS_ABOVE: usize = 16 * 1024;

/// The least length of a stream's first write: more than a packet of Ethernet holds.
const FIRST_WRITE: usize = 1500;

/// Identifies a link at both ends: the dialler's life, and its number of the dial.
pub(crate) type ConnectionId = (Life, u64);

/// See the module.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) id: LinkId,
    /// What its end means for this node, until that is known. `None` if the other end dialled.
    pub(crate) purpose: Option<DialPurpose>,
    /// This end dialled.
    pub(crate) dialled: bool,
    /// The address of the other end, if the driver has named it: the one that was dialled, or the one that has dialled.
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) phase: Phase,
    pub(crate) since: Instant,
    pub(crate) connection: Option<ConnectionId>,
    /// The link that the peer had lost when it dialled this one.
    pub(crate) replaces: Option<ConnectionId>,
    /// The link that the acceptor used when it answered this one.
    pub(crate) accepted_beside: Option<ConnectionId>,
    /// It is relayed by other members.
    pub(crate) relayed: bool,
    /// A better link has replaced it. Frames still arrive here until the peer switches.
    pub(crate) draining: bool,
    /// The views of both ends have not been compared yet.
    pub(crate) needs_view_check: bool,
    /// The peer's view differed, and could not be corrected because too much waited for the peer.
    pub(crate) owes_view_check: bool,
    /// The peer is joining, and this node is its sponsor.
    pub(crate) joining: bool,
    /// The peer is a guest, so nobody waits for it.
    pub(crate) is_guest: bool,
    /// This node greeted the peer as a joiner.
    pub(crate) greeted_as_joiner: bool,
    /// The features in the peer's hello.
    pub(crate) features: u64,
    /// The names in the peer's certificate, if it has proved one.
    pub(crate) names: Vec<String>,
    pub(crate) decoder: Decoder,
    pub(crate) control: Vec<u8>,
    /// Since when reports have been suppressed.
    suppressed_since: Option<Instant>,
    /// Frames of tunnels that are forwarded to this peer.
    pub(crate) forward_queue: ForwardQueue,
    pub(crate) write_requested: bool,
    /// There may be calls, events or state to write.
    pub(crate) has_payload: bool,
    /// The last write left something over.
    pub(crate) filled_last_write: bool,
    pub(crate) last_sent: Instant,
    /// Something was written.
    has_written: bool,
    /// This end needs only relaxed heartbeats.
    pub(crate) relaxed: bool,
    /// The last announcement of that to the peer.
    pub(crate) announced_relaxed: bool,
    /// The peer needs only relaxed heartbeats.
    pub(crate) peer_is_relaxed: bool,
    pub(crate) flow: EventPeer,
    pub(crate) acks: OwedAcks,
    /// The last event of each origin for which a caller needs an acknowledgement. The request follows the event.
    pub(crate) ack_requests: BTreeMap<Life, u64>,
    checksum: Checksum,
    /// Both ends have only encrypted links, so that events and calls need no checksum.
    pub(crate) encrypted: bool,
}

/// The events on this link: the peer's positions, this node's cursors, and the credit in both directions.
#[derive(Debug, Default)]
pub(crate) struct EventPeer {
    /// This node has sent its positions.
    pub(crate) synced: bool,
    /// It has sent those of expired origins.
    pub(crate) told_expired: bool,
    /// The peer's positions of expired origins whose events this node has missed.
    pub(crate) missed: Vec<(Life, u64)>,
    pub(crate) positions: Vector,
    /// How many of these origins this node did not know when the peer named them.
    pub(crate) unknown: usize,
    pub(crate) cursors: Table<Life, Cursor>,
    /// For each origin, the receivers below the peer.
    pub(crate) subtrees: BTreeMap<Life, Subtree>,
    /// The origins for which the peer is excluded, because it or a receiver below it lags.
    pub(crate) excluded: BTreeSet<Life>,
    /// Origins that the peer has pruned.
    pub(crate) pruned_by_peer: BTreeSet<Life>,
    /// Origins that this node has pruned at the peer.
    pub(crate) pruned_by_us: BTreeSet<Life>,
    /// The event to which the peer was last asked to go back, after a run arrived out of order.
    pub(crate) rewound_to: BTreeMap<Life, u64>,
    pub(crate) types_sent: Table<Life, u16>,
    /// When requested events last failed to arrive.
    pub(crate) unanswered_at: Instant,
    /// The origin whose events are written first if not all fit.
    pub(crate) next_origin: Option<Life>,
    pub(crate) sent: u64,
    pub(crate) limit: u64,
    pub(crate) received: u64,
    pub(crate) granted: u64,
}

/// What an acknowledgement covers. Each kind may wait for a different time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckKind {
    /// Calls: their sender may wait for a receipt or for room.
    Calls,
    /// Events: nobody waits, since a blocked emitter asks. Most travel with the next frame.
    Events,
}

impl AckKind {
    pub(crate) const ALL: [AckKind; 2] = [AckKind::Calls, AckKind::Events];

    /// The longest delay of an acknowledgement: less than a heartbeat, and one timer for many.
    fn max_delay(self) -> Duration {
        Duration::from_millis(if self == AckKind::Calls { 25 } else { 250 })
    }
}

/// Other frames carry an acknowledgement this often. One with each reply would take as long as the reply.
const GATHER: Duration = Duration::from_millis(5);

/// Acknowledgements that are due and wait for more to acknowledge, or for another frame.
#[derive(Debug, Default)]
pub(crate) struct OwedAcks {
    /// Since when, for each kind.
    pub(crate) since: [Option<Instant>; 2],
    pub(crate) bytes: usize,
    /// When the last acknowledgement was written.
    pub(crate) written: Instant,
    /// The origins of the events. Mostly one: the peer itself.
    pub(crate) origins: Vec<Life>,
}

impl OwedAcks {
    /// Marks events of this origin for acknowledgement.
    pub(crate) fn add_origin(&mut self, origin: Life) {
        if !self.origins.contains(&origin) {
            self.origins.push(origin);
        }
    }

    /// Whether any acknowledgement is due.
    pub(crate) fn any(&self) -> bool {
        self.since.iter().any(Option::is_some)
    }

    /// Whether they are sent with the next frame.
    pub(crate) fn may_travel(&self, now: Instant) -> bool {
        self.any() && now >= self.written + GATHER
    }

    /// When those of this kind are sent on their own.
    pub(crate) fn due(&self, what: AckKind) -> Instant {
        self.since[what as usize].map_or(Instant::NEVER, |since| since + what.max_delay())
    }
}

impl Link {
    /// Removes everything about an origin that ended long ago.
    pub(crate) fn forget_origin(&mut self, origin: Life) {
        let flow = &mut self.flow;
        flow.positions.remove(&origin);
        flow.cursors.remove(&origin);
        flow.subtrees.remove(&origin);
        flow.excluded.remove(&origin);
        flow.pruned_by_peer.remove(&origin);
        flow.pruned_by_us.remove(&origin);
        flow.rewound_to.remove(&origin);
        flow.types_sent.remove(&origin);
        self.ack_requests.remove(&origin);
    }

    pub(crate) fn new(
        id: LinkId,
        purpose: Option<DialPurpose>,
        phase: Phase,
        now: Instant,
        checksum: Checksum,
    ) -> Link {
        Link {
            id,
            purpose,
            dialled: purpose.is_some(),
            remote: None,
            phase,
            since: now,
            connection: None,
            replaces: None,
            accepted_beside: None,
            relayed: false,
            draining: false,
            needs_view_check: false,
            owes_view_check: false,
            joining: false,
            is_guest: false,
            greeted_as_joiner: false,
            features: 0,
            names: Vec::new(),
            decoder: Decoder::new(checksum),
            control: Vec::new(),
            suppressed_since: None,
            forward_queue: ForwardQueue::default(),
            write_requested: false,
            has_payload: false,
            filled_last_write: false,
            last_sent: now,
            has_written: false,
            relaxed: false,
            announced_relaxed: false,
            peer_is_relaxed: false,
            flow: EventPeer::default(),
            acks: OwedAcks::default(),
            ack_requests: BTreeMap::new(),
            checksum,
            encrypted: false,
        }
    }

    /// The checksum of frames with events and calls.
    pub(crate) fn payload_checksum(&self) -> Checksum {
        if self.encrypted { |_, _| 0 } else { self.checksum }
    }

    /// Requests a write, unless one is requested already.
    pub(crate) fn request_write(&mut self, out: &mut VecDeque<Output>) {
        if !core::mem::replace(&mut self.write_requested, true) {
            out.push_back(Output::Write(self.id));
        }
    }

    /// Adds a frame to the next write, which the caller requests.
    pub(crate) fn push(&mut self, frame: &Frame) {
        frame.encode(self.checksum, &mut self.control);
    }

    /// As `push`.
    pub(crate) fn push_hint(&mut self, hint: &Hint) {
        hint.encode(self.checksum, &mut self.control);
    }

    /// Makes the first write of a stream so long that it needs a large packet. Where only small ones pass, as in a tunnel with a smaller
    /// MTU, heartbeats would arrive and events would not: such a path ends no handshake, and is treated as cut.
    pub(crate) fn fill_first_packet(&mut self, out: &mut Vec<u8>, start: usize) {
        let written = out.len() - start;
        if !self.relayed && written > 0 && !core::mem::replace(&mut self.has_written, true) {
            Hint::Padding { len: FIRST_WRITE.saturating_sub(written) }.encode(self.checksum, out);
        }
    }

    /// Suppresses reports that arrived at `at` or later while much waits for the peer. Returns whether they can be sent. Of suppressed ones those
    /// that still stand follow later, which are fewer.
    pub(crate) fn admit_reports(&mut self, at: Instant) -> bool {
        if self.suppressed_since.is_some() || self.control.len() >= SUPPRESS_REPORTS_ABOVE {
            self.suppressed_since = Some(self.suppressed_since.map_or(at, |since| since.min(at)));
        }
        self.suppressed_since.is_none()
    }

    /// Ends the suppression of reports, and returns since when it lasted.
    pub(crate) fn end_suppression(&mut self) -> Option<Instant> {
        self.suppressed_since.take()
    }

    /// Ends the requests for acknowledgements whose last event this write contains. Returns whether there were any, so that the peer is asked.
    pub(crate) fn take_ack_request(&mut self) -> bool {
        let before = self.ack_requests.len();
        let waits = |origin: &Life, last: u64| {
            self.flow.cursors.get(origin).is_some_and(|cursor| cursor.next <= last)
        };
        self.ack_requests.retain(|origin, last| waits(origin, *last));
        self.ack_requests.len() < before
    }

    /// When the next heartbeat is due on this link, if `heartbeat` is the normal interval. It is normal while the peer needs it, and to announce a
    /// change.
    pub(crate) fn next_heartbeat(&self, heartbeat: Duration) -> Instant {
        let is_relaxed = self.peer_is_relaxed && self.announced_relaxed == self.relaxed;
        self.last_sent.plus(if is_relaxed { RELAXED_FACTOR } else { 1 }, heartbeat)
    }

    /// Adds a heartbeat to the next write, which the caller requests.
    pub(crate) fn add_heartbeat(&mut self, now: Instant) {
        self.last_sent = now;
        self.announced_relaxed = self.relaxed;
        self.push(if self.relaxed { &Frame::Alive } else { &Frame::Heartbeat });
    }

    /// Whether it is in use.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active(_))
    }

    /// The peer, if the link is active.
    pub(crate) fn active_peer(&self) -> Option<Life> {
        if let Phase::Active(life) = self.phase { Some(life) } else { None }
    }

    /// The link with its peer, if it is active.
    pub(crate) fn with_peer(&mut self) -> Option<(&mut Link, Life)> {
        self.active_peer().map(|life| (self, life))
    }

    /// The peer, once it has identified itself.
    pub(crate) fn peer(&self) -> Option<Life> {
        match self.phase {
            Phase::Identified(life) | Phase::Active(life) => Some(life),
            Phase::Dialling | Phase::Handshake => None,
        }
    }

    /// Records that this many received bytes need an acknowledgement.
    pub(crate) fn owe_ack(&mut self, now: Instant, what: AckKind, bytes: usize) {
        self.acks.since[what as usize].get_or_insert(now);
        self.acks.bytes += bytes;
    }
}
