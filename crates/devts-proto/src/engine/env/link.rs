//! Per-link state: the handshake, queued control frames, and event cursors. A link is either direct or a
//! tunnel.

use super::forward_queue::ForwardQueue;
use super::receivers::Subtree;
use crate::checksum::Checksum;
use crate::claim::Vector;
use crate::cluster_record::{ClusterId, Kind};
use crate::engine::Output;
use crate::history::Cursor;
use crate::id::{Life, LinkId, NodeId};
use crate::member::RELAXED_FACTOR;
use crate::sorted::{SortedMap, SortedSet};
use crate::table::Table;
use crate::time::Instant;
use crate::wire::{Decoder, Frame, Hello, Hint};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// Why a link was dialled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialPurpose {
    /// To reach the seed address with this index.
    Seed(usize),
    /// To reach a current or failed member.
    Member(NodeId),
    /// To notify the newer process that has taken over this node's id.
    NewerDuplicate(SocketAddr),
    /// To find another process with this node's id. If `at` is `None`, a seed is asked for the address of
    /// that process. Otherwise the process is probed at that address.
    Duplicate { at: Option<SocketAddr>, tries: u8 },
    /// To verify a peer's advertised address. `tries` counts the attempts.
    DialBack { node: NodeId, tries: u8 },
    /// To request a joiner's vote when founding a cluster.
    Vote,
    /// To replace a tunnel with a direct link, using the address that the relay observed.
    SeenAt(NodeId),
}

/// The lifecycle phase of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The driver is dialling.
    Dialling,
    /// The stream is open, but the peer's `Hello` has not arrived.
    Handshake,
    /// The peer's `Hello` has arrived, but its membership claim has not.
    Identified(Life),
    /// The handshake is complete.
    Active(Life),
}

/// Number of queued control bytes above which failure detector reports are held back. A healthy stream drains
/// this many bytes quickly, while a stalled one would accumulate all reports of a large cluster.
const SUPPRESS_REPORTS_ABOVE: usize = 16 * 1024;

/// Minimum size of a stream's first write, which exceeds the payload of an Ethernet packet.
const MIN_FIRST_WRITE: usize = 1500;

/// Identifies a link at both ends, by the dialling process and its dial number.
pub(crate) type ConnectionId = (Life, u64);

/// The state of one link to a peer.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) id: LinkId,
    /// Why the link was dialled. `None` if the link was accepted, or if it has served its purpose and nothing
    /// needs to happen when it closes.
    pub(crate) purpose: Option<DialPurpose>,
    /// Whether this node dialled the link.
    pub(crate) dialled: bool,
    /// The remote address, if the driver has reported it.
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) phase: Phase,
    pub(crate) since: Instant,
    pub(crate) connection: Option<ConnectionId>,
    /// The previous link that the dialler had lost when it dialled this one.
    pub(crate) replaces: Option<ConnectionId>,
    /// The most recent link that the accepting node had to the dialling node when it accepted this link.
    pub(crate) acceptor_last_link: Option<ConnectionId>,
    /// Whether the link is a tunnel through other members.
    pub(crate) relayed: bool,
    /// A better link has replaced this one. Frames keep arriving here until the peer switches over.
    pub(crate) draining: bool,
    /// The views of the two ends have not been compared yet.
    pub(crate) needs_view_check: bool,
    /// The peer's view differed, but the link was too congested to send corrections.
    pub(crate) view_check_deferred: bool,
    /// The peer is joining the cluster through this node.
    pub(crate) joining: bool,
    /// The peer is a guest, so emitters do not wait for it.
    pub(crate) is_guest: bool,
    /// This node was still joining when it sent its `Hello`.
    pub(crate) sent_hello_as_joiner: bool,
    /// The feature bits in the peer's `Hello`.
    pub(crate) features: u64,
    /// The peer's `Hello`, while the id of its cluster has yet to arrive.
    pub(crate) hello: Option<Box<Hello>>,
    /// The last cluster id that the peer has sent. `None` for a peer of 0.1.6.
    pub(crate) cluster: Option<ClusterId>,
    /// Entries of the peer's cluster record that have not been merged yet.
    pub(crate) kinds: Vec<Kind>,
    /// The names in the peer's verified certificate, if any.
    pub(crate) certificate_names: Vec<String>,
    pub(crate) decoder: Decoder,
    /// Encoded control frames, which are written before any payload.
    pub(crate) control: Vec<u8>,
    /// The arrival time of the oldest suppressed report, while reports are suppressed.
    suppressed_since: Option<Instant>,
    /// The number of changes of relayed announcements up to which the peer has been sent them.
    pub(crate) relayed_changes: u64,
    /// Tunnel frames waiting to be forwarded to this peer.
    pub(crate) forward_queue: ForwardQueue,
    pub(crate) write_requested: bool,
    /// There may be calls, events or snapshot data to write.
    pub(crate) has_payload: bool,
    /// The last write filled the buffer, so more data may be pending.
    pub(crate) filled_last_write: bool,
    pub(crate) last_sent: Instant,
    /// The first write, which carries the padding, is done.
    has_written: bool,
    /// This node accepts heartbeats from the peer at the relaxed (longer) interval.
    pub(crate) relaxed: bool,
    /// The value of `relaxed` that was last sent to the peer.
    pub(crate) announced_relaxed: bool,
    /// The peer accepts heartbeats from this node at the relaxed interval.
    pub(crate) peer_is_relaxed: bool,
    pub(crate) flow: EventFlow,
    pub(crate) acks: PendingAcks,
    /// For each origin, the event after which to request an immediate acknowledgement.
    pub(crate) ack_requests: SortedMap<Life, u64>,
    checksum: Checksum,
    /// Both ends use only encrypted links, so events and calls need no checksum.
    pub(crate) encrypted: bool,
}

/// The event state of one link: the peer's positions, this node's cursors, and the credit in both directions.
#[derive(Debug, Default)]
pub(crate) struct EventFlow {
    /// This node has sent its positions on the link.
    pub(crate) synced: bool,
    /// The peer has reported its position in this node's events on the link.
    pub(crate) has_peer_position: bool,
    /// This node has sent its positions for the origins that departed more than `forget_after` ago.
    pub(crate) sent_expired: bool,
    /// Origins that departed more than `forget_after` ago and whose events this node has missed, each with
    /// the peer's position.
    pub(crate) missed: Vec<(Life, u64)>,
    /// The peer ignores this node's events.
    pub(crate) is_ignorer: bool,
    pub(crate) positions: Vector,
    /// How many origins in `positions` were unknown to this node when the peer listed them.
    pub(crate) unknown: usize,
    pub(crate) cursors: Table<Life, Cursor>,
    /// For each origin, a summary of the receivers below the peer in the broadcast tree.
    pub(crate) subtrees: SortedMap<Life, Subtree>,
    /// The origins whose emitters no longer wait for the peer, because the peer or its subtree lags.
    pub(crate) excluded: SortedSet<Life>,
    /// The origins that the peer has asked this node not to forward.
    pub(crate) pruned_by_peer: SortedSet<Life>,
    /// The origins that this node has asked the peer not to forward.
    pub(crate) pruned_by_us: SortedSet<Life>,
    /// For each origin, the sequence number from which this node last asked the peer to resend after
    /// receiving events out of order.
    pub(crate) rewound_to: SortedMap<Life, u64>,
    pub(crate) types_sent: Table<Life, u16>,
    /// When a repair request on this link last timed out.
    pub(crate) request_timed_out_at: Instant,
    /// The next origin in the round-robin order of writes.
    pub(crate) next_origin: Option<Life>,
    /// Cumulative event bytes sent. Never exceeds `limit`, the credit that the peer has granted.
    pub(crate) sent: u64,
    pub(crate) limit: u64,
    /// Cumulative event bytes received. Must not exceed `granted`, the credit given to the peer.
    pub(crate) received: u64,
    pub(crate) granted: u64,
}

/// What an acknowledgement covers, which determines how long it may be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckKind {
    /// Calls. Their sender may be waiting for a delivery receipt or for buffer capacity.
    Calls,
    /// Events. These are not urgent, since a blocked emitter requests acknowledgements explicitly.
    Events,
}

impl AckKind {
    pub(crate) const ALL: [AckKind; 2] = [AckKind::Calls, AckKind::Events];

    /// Returns the maximum delay of an acknowledgement. The delay is shorter than the heartbeat interval, but
    /// long enough to batch many acknowledgements.
    fn max_delay(self) -> Duration {
        Duration::from_millis(if self == AckKind::Calls { 25 } else { 250 })
    }
}

/// Minimum interval between piggybacked acknowledgements. Attaching one to every reply would cost as much as
/// the reply.
const PIGGYBACK_INTERVAL: Duration = Duration::from_millis(5);

/// Delayed acknowledgements, waiting to be batched or piggybacked on another frame.
#[derive(Debug, Default)]
pub(crate) struct PendingAcks {
    /// When the oldest unacknowledged data arrived, indexed by [`AckKind`].
    pub(crate) since: [Option<Instant>; 2],
    pub(crate) bytes: usize,
    /// When the last acknowledgement was written.
    pub(crate) written: Instant,
    /// The origins with unacknowledged events. Usually only the peer itself.
    pub(crate) origins: Vec<Life>,
}

impl PendingAcks {
    /// Marks events of this origin for acknowledgement.
    pub(crate) fn add_origin(&mut self, origin: Life) {
        if !self.origins.contains(&origin) {
            self.origins.push(origin);
        }
    }

    /// Returns whether any acknowledgement is pending.
    pub(crate) fn any(&self) -> bool {
        self.since.iter().any(Option::is_some)
    }

    /// Returns whether the acknowledgements may be piggybacked on a write at `now`.
    pub(crate) fn may_piggyback(&self, now: Instant) -> bool {
        self.any() && now >= self.written + PIGGYBACK_INTERVAL
    }

    /// Returns the time at which acknowledgements of this kind must be sent even without other frames.
    pub(crate) fn due(&self, kind: AckKind) -> Instant {
        self.since[kind as usize].map_or(Instant::NEVER, |since| since + kind.max_delay())
    }
}

impl Link {
    /// Removes all state for an origin that departed long ago.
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
            acceptor_last_link: None,
            relayed: false,
            draining: false,
            needs_view_check: false,
            view_check_deferred: false,
            joining: false,
            is_guest: false,
            sent_hello_as_joiner: false,
            features: 0,
            hello: None,
            cluster: None,
            kinds: Vec::new(),
            certificate_names: Vec::new(),
            decoder: Decoder::new(checksum),
            control: Vec::new(),
            suppressed_since: None,
            relayed_changes: 0,
            forward_queue: ForwardQueue::default(),
            write_requested: false,
            has_payload: false,
            filled_last_write: false,
            last_sent: now,
            has_written: false,
            relaxed: false,
            announced_relaxed: false,
            peer_is_relaxed: false,
            flow: EventFlow::default(),
            acks: PendingAcks::default(),
            ack_requests: SortedMap::new(),
            checksum,
            encrypted: false,
        }
    }

    /// Returns the checksum function for event and call frames.
    pub(crate) fn payload_checksum(&self) -> Checksum {
        if self.encrypted { |_, _| 0 } else { self.checksum }
    }

    /// Asks the driver for a write, unless a request is already pending.
    pub(crate) fn request_write(&mut self, out: &mut VecDeque<Output>) {
        if !core::mem::replace(&mut self.write_requested, true) {
            out.push_back(Output::Write(self.id));
        }
    }

    /// Queues a control frame. The caller must request a write.
    pub(crate) fn push(&mut self, frame: &Frame) {
        frame.encode(self.checksum, &mut self.control);
    }

    /// Queues a hint. The caller must request a write.
    pub(crate) fn push_hint(&mut self, hint: &Hint) {
        hint.encode(self.checksum, &mut self.control);
    }

    /// Pads the first write of a stream so that it needs a full-size packet.
    ///
    /// On a path that drops large packets (an MTU black hole), heartbeats would arrive but events would not.
    /// With padding the handshake fails instead, and the path is treated as down.
    pub(crate) fn pad_first_write(&mut self, out: &mut Vec<u8>, start: usize) {
        let written = out.len() - start;
        if !self.relayed && written > 0 && !core::mem::replace(&mut self.has_written, true) {
            Hint::Padding { len: MIN_FIRST_WRITE.saturating_sub(written) }.encode(self.checksum, out);
        }
    }

    /// Returns whether reports that arrived at `at` can be sent, or must be suppressed because the link is
    /// congested.
    ///
    /// When the congestion ends, only those suppressed reports that are still current are sent.
    pub(crate) fn admit_reports(&mut self, at: Instant) -> bool {
        if self.suppressed_since.is_some() || self.control.len() >= SUPPRESS_REPORTS_ABOVE {
            self.suppressed_since = Some(self.suppressed_since.map_or(at, |since| since.min(at)));
        }
        self.suppressed_since.is_none()
    }

    /// Stops suppressing reports, and returns the arrival time of the oldest suppressed one.
    pub(crate) fn end_suppression(&mut self) -> Option<Instant> {
        self.suppressed_since.take()
    }

    /// Removes the pending acknowledgement requests whose events have all been written. Returns `true` if
    /// there were any, in which case the caller asks the peer for an acknowledgement.
    pub(crate) fn take_ack_request(&mut self) -> bool {
        let before = self.ack_requests.len();
        let waits = |origin: &Life, last: u64| {
            self.flow.cursors.get(origin).is_some_and(|cursor| cursor.next <= last)
        };
        self.ack_requests.retain(|origin, last| waits(origin, *last));
        self.ack_requests.len() < before
    }

    /// Returns the time at which the next heartbeat is due, given the normal interval `heartbeat`.
    ///
    /// The longer, relaxed interval applies only if the peer allows it and this node has already announced
    /// its own current choice of interval.
    pub(crate) fn next_heartbeat(&self, heartbeat: Duration) -> Instant {
        let is_relaxed = self.peer_is_relaxed && self.announced_relaxed == self.relaxed;
        self.last_sent.plus(if is_relaxed { RELAXED_FACTOR } else { 1 }, heartbeat)
    }

    /// Queues a heartbeat. The caller must request a write.
    pub(crate) fn add_heartbeat(&mut self, now: Instant) {
        self.last_sent = now;
        self.announced_relaxed = self.relaxed;
        self.push(if self.relaxed { &Frame::Alive } else { &Frame::Heartbeat });
    }

    /// Returns whether the handshake is complete.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active(_))
    }

    /// Returns the peer if the link is active.
    pub(crate) fn active_peer(&self) -> Option<Life> {
        if let Phase::Active(life) = self.phase { Some(life) } else { None }
    }

    /// Returns the link together with its peer if the link is active.
    pub(crate) fn with_peer(&mut self) -> Option<(&mut Link, Life)> {
        self.active_peer().map(|life| (self, life))
    }

    /// Returns the peer once its `Hello` has arrived.
    pub(crate) fn peer(&self) -> Option<Life> {
        match self.phase {
            Phase::Identified(life) | Phase::Active(life) => Some(life),
            Phase::Dialling | Phase::Handshake => None,
        }
    }

    /// Records that `bytes` received bytes need to be acknowledged.
    pub(crate) fn schedule_ack(&mut self, now: Instant, kind: AckKind, bytes: usize) {
        self.acks.since[kind as usize].get_or_insert(now);
        self.acks.bytes += bytes;
    }
}
