//! The frame types and their encoding.

use super::encode::{self, put_frame};
use super::hello::Hello;
use super::route::{Piped, Route};
use super::{lists, parts};
use crate::checksum::Checksum;
use crate::claim::{Claim, Report, TypeEntry};
use crate::codec::put_bytes;
use crate::config::MAX_NAME;
use crate::id::{Life, NodeId};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// The number of lanes: independent byte streams that a session multiplexes on a link.
pub const LANES: usize = 3;

/// The lowest type number of a hint, an optional frame. Unknown frames with this type number or a higher one
/// are skipped.
pub(super) const IGNORABLE: u8 = 0xC0;

/// Defines an enum of frame types with conversions from and to their wire values.
macro_rules! types {
    ($(#[$doc:meta])* $tag:ident: $($name:ident = $number:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(super) enum $tag { $($name = $number),* }

        impl $tag {
            /// Converts a wire value to a frame type.
            pub(super) fn of(number: u8) -> Option<$tag> {
                match number {
                    $($number => Some($tag::$name),)*
                    _ => None,
                }
            }
        }

        impl From<$tag> for u8 {
            fn from(tag: $tag) -> u8 {
                tag as u8
            }
        }
    };
}

types! {
    /// The type byte of a frame. Numbers of retired frames are never reused.
    Tag:
    Hello = 1,
    Refuse = 2,
    Resume = 3,
    Welcome = 4,
    Members = 5,
    Types = 6,
    Have = 7,
    Want = 8,
    Run = 9,
    Fragment = 10,
    Gap = 11,
    Stable = 12,
    Credit = 13,
    Data = 14,
    Ack = 15,
    Heartbeat = 16,
    Leave = 17,
    Remembered = 18,
    Pipe = 19,
    PipeEnd = 20,
    PipeCredit = 21,
    Reports = 22,
    Digest = 23,
    Lacks = 24,
    Behind = 25,
    Alive = 26,
}

types! {
    /// The type byte of a hint.
    HintTag:
    DialledBack = 0xC1,
    Padding = 0xC2,
    Shape = 0xC3,
    Info = 0xC4,
    SeenAt = 0xC5,
    Ended = 0xC6,
    KeepData = 0xC9,
    Expired = 0xCA,
    Ignores = 0xCB,
    Skip = 0xCC,
    Predecessor = 0xCD,
    Emitters = 0xCE,
    ClusterId = 0xCF,
    Kinds = 0xD0,
}

/// One protocol message on a link. Event and call payloads share the memory of the received bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The handshake, which is the first frame that each end sends.
    Hello(Box<Hello>),
    /// Refuses the connection. No further frames follow.
    Refuse {
        /// Why the connection is refused.
        reason: RefuseCode,
        /// The oldest protocol version the sender speaks.
        min_version: u16,
        /// The newest protocol version the sender speaks.
        max_version: u16,
        /// A human-readable explanation, which the encoder truncates to 255 bytes.
        text: String,
        /// For `Superseded`, the address of the newer process. For `Elsewhere`, the address of a member that
        /// can admit the receiver.
        at: Option<SocketAddr>,
    },
    /// The sender's session state, used to resume the session on this link.
    Resume {
        /// The incarnation number at which the sender removed the receiver from its view, if it did.
        down: Option<u32>,
        /// The sender's session generation.
        generation: u64,
        /// The receiver's session generation as known to the sender, or zero if unknown.
        peer_generation: u64,
        /// Bytes received so far on each lane.
        received: [u64; LANES],
    },
    /// Admits a joiner.
    Welcome {
        /// For each origin, the last event that the joiner will not receive.
        baseline: Vec<(Life, u64)>,
        /// The existing members, starting with the sender.
        donors: Vec<NodeId>,
        /// Whether this is the last `Welcome`.
        last: bool,
    },
    /// Membership claims, at most [`crate::config::MAX_CLAIMS`] per frame.
    Members(Vec<Claim>),
    /// Former members that may return, so that the receiver retains events for them too. At most
    /// [`crate::config::MAX_CLAIMS`] per frame.
    Remembered(Vec<Claim>),
    /// Observer reports, at most [`crate::config::MAX_REPORTS`] per frame.
    Reports(Vec<Report>),
    /// A hash of the sender's view. A receiver whose hash differs responds with its membership claims and
    /// failure detector reports.
    Digest {
        /// The hash of all processes in the view in ascending order, with their incarnation numbers and
        /// revisions.
        view: u64,
        /// The sender has just sent its own claims and reports, so the receiver need not reply with a digest.
        told: bool,
    },
    /// The part of an origin's type table that starts at index `first`.
    Types {
        /// The process that the type table belongs to.
        origin: Life,
        /// The first entry's index.
        first: u16,
        /// The entries, in index order.
        entries: Vec<TypeEntry>,
    },
    /// The sender's highest contiguous sequence number for each listed origin.
    Have(Vec<(Life, u64)>),
    /// Requests the events of `origin` starting at `from`.
    Want {
        /// The process that emitted the events.
        origin: Life,
        /// The first requested sequence number, or `u64::MAX` to unsubscribe.
        from: u64,
    },
    /// Consecutive events of one origin.
    Run {
        /// The process that emitted the events.
        origin: Life,
        /// The sequence number of the first event; at least 1.
        first: u64,
        /// The number of events; at least 1.
        count: u32,
        /// The events with their headers ([`crate::claim::event_at`]).
        events: Bytes,
    },
    /// A fragment of an event that is too large to be sent whole.
    Fragment {
        /// The process that emitted the event.
        origin: Life,
        /// The event's sequence number.
        seq: u64,
        /// The length of the whole event, including its header.
        total: u32,
        /// The offset of this fragment within the event.
        offset: u32,
        /// The fragment's bytes, which are never empty.
        bytes: Bytes,
    },
    /// The sender no longer retains the events of `origin` before `next`.
    Gap {
        /// The process that emitted the events.
        origin: Life,
        /// The first event that the sender may have.
        next: u64,
    },
    /// The sender is missing the events of `origin` starting at `from`, and has no source for them.
    Lacks {
        /// The process that emitted the events.
        origin: Life,
        /// The first missing event.
        from: u64,
        /// Whether this is a response to the receiver's own `Lacks`, and so must not be answered with
        /// another.
        told: bool,
    },
    /// Reports the progress of the sender's subtree to its parent in the broadcast tree. Precedes the
    /// sender's own `Have`.
    Behind {
        /// The root of the broadcast tree.
        origin: Life,
        /// The lowest position in the subtree, or `u64::MAX` if it is empty.
        upto: u64,
        /// The number of members in the subtree.
        members: u32,
        /// The number of hops from the sender to the farthest member of the subtree.
        depth: u8,
    },
    /// All members have the events of `origin` up to `upto`, so they can be dropped.
    Stable {
        /// The process that emitted the events.
        origin: Life,
        /// The last stable sequence number.
        upto: u64,
    },
    /// Flow control limits: the cumulative number of bytes that the receiver may send.
    Credit {
        /// Bytes of events.
        events: u64,
        /// Bytes of calls.
        calls: u64,
        /// Bytes of the bulk lane.
        bulk: u64,
    },
    /// A part of one lane's byte stream.
    Data {
        /// The lane, below [`LANES`].
        lane: u8,
        /// The offset of these bytes in the lane.
        offset: u64,
        /// The payload.
        bytes: Bytes,
    },
    /// Acknowledges the bytes received on each lane.
    Ack {
        /// Bytes received, for each lane.
        received: [u64; LANES],
    },
    /// The sender is alive and expects heartbeats and acknowledgements at the normal interval.
    Heartbeat,
    /// The sender is alive and accepts heartbeats at the relaxed (longer) interval.
    Alive,
    /// The sender is leaving the cluster.
    Leave,
    /// A tunnel frame, which each node on the path forwards to the next.
    Pipe {
        /// The whole path, and the receiver's index on it.
        route: Route,
        /// The tunnel's data or control message.
        what: Piped,
    },
    /// A frame in the range of hints, with its type number. Only produced by the decoder.
    Skipped(u8),
}

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum RefuseCode {
    /// The nodes have no protocol version in common.
    Version = 1,
    /// The cluster has reached its limit of members.
    ClusterFull = 2,
    /// The node has dialled itself.
    SelfConnect = 3,
    /// A newer process of the same node is in the cluster.
    Superseded = 4,
    /// There is a better link between the two nodes.
    Duplicate = 5,
    /// The sender is leaving the cluster.
    Leaving = 6,
    /// Flap damping: the dialler has failed repeatedly and has not been reachable for long enough.
    Unsteady = 7,
    /// The dialler expected another node at this address, or belongs to another cluster.
    NotThatNode = 8,
    /// The dialler has the sender's node id and would replace the sender, so another member must admit the
    /// dialler.
    Elsewhere = 9,
    /// The node's certificate is bound to a different node id.
    IdMismatch = 10,
    /// The sender's admission rule rejected the node, or the reason is unknown to this version. The text has
    /// the details.
    NotAdmitted = 11,
}

impl RefuseCode {
    /// All refusal codes.
    pub const ALL: [RefuseCode; 11] = [
        RefuseCode::Version,
        RefuseCode::ClusterFull,
        RefuseCode::SelfConnect,
        RefuseCode::Superseded,
        RefuseCode::Duplicate,
        RefuseCode::Leaving,
        RefuseCode::Unsteady,
        RefuseCode::NotThatNode,
        RefuseCode::Elsewhere,
        RefuseCode::IdMismatch,
        RefuseCode::NotAdmitted,
    ];

    /// Converts a wire value to a refusal code.
    pub fn from_number(number: u8) -> Option<RefuseCode> {
        Self::ALL.into_iter().find(|code| *code as u8 == number)
    }
}

impl Frame {
    /// Appends the frame to `out`. A long list is split into several frames. Nothing is appended for
    /// [`Frame::Skipped`].
    pub fn encode(&self, checksum: Checksum, out: &mut Vec<u8>) {
        match self {
            Frame::Welcome { baseline, donors, last } => {
                lists::put_welcome(checksum, out, baseline.iter().copied(), donors, *last);
            }
            Frame::Members(claims) => lists::encode_claims(checksum, out, Tag::Members, claims),
            Frame::Remembered(claims) => lists::encode_claims(checksum, out, Tag::Remembered, claims),
            Frame::Reports(reports) => lists::encode_reports(checksum, out, reports),
            Frame::Types { origin, first, entries } => {
                lists::encode_types(checksum, out, *origin, *first, entries);
            }
            Frame::Have(entries) => lists::encode_have(checksum, out, entries.iter().copied()),
            Frame::Run { origin, first, count, events } => {
                encode::encode_run(checksum, out, *origin, *first, *count, events);
            }
            Frame::Fragment { origin, seq, total, offset, bytes } => {
                encode::encode_fragment(checksum, out, *origin, *seq, *total, *offset, bytes);
            }
            Frame::Data { lane, offset, bytes } => encode::encode_data(checksum, out, *lane, *offset, bytes),
            Frame::Skipped(_) => {}
            Frame::Hello(hello) => put_frame(checksum, out, Tag::Hello, |out| hello.put(out)),
            Frame::Pipe { route, what } => put_frame(checksum, out, what.tag(), |out| what.put(route, out)),
            Frame::Refuse { reason, min_version, max_version, text, at } => {
                put_frame(checksum, out, Tag::Refuse, |out| {
                    out.push(*reason as u8);
                    out.extend_from_slice(&min_version.to_le_bytes());
                    out.extend_from_slice(&max_version.to_le_bytes());
                    put_bytes(out, truncate(text, MAX_NAME).as_bytes());
                    parts::put_optional_address(out, *at);
                });
            }
            Frame::Resume { down, generation, peer_generation, received } => {
                put_frame(checksum, out, Tag::Resume, |out| {
                    parts::put_option(out, *down);
                    parts::put_u64s(out, &[*generation, *peer_generation]);
                    parts::put_u64s(out, received);
                });
            }
            Frame::Want { origin, from } => put_position(checksum, out, Tag::Want, *origin, *from),
            Frame::Gap { origin, next } => put_position(checksum, out, Tag::Gap, *origin, *next),
            Frame::Stable { origin, upto } => put_position(checksum, out, Tag::Stable, *origin, *upto),
            Frame::Credit { events, calls, bulk } => {
                put_frame(checksum, out, Tag::Credit, |out| parts::put_u64s(out, &[*events, *calls, *bulk]));
            }
            Frame::Ack { received } => {
                put_frame(checksum, out, Tag::Ack, |out| parts::put_u64s(out, received));
            }
            Frame::Digest { view, told } => put_frame(checksum, out, Tag::Digest, |out| {
                parts::put_u64s(out, &[*view]);
                out.push(u8::from(*told));
            }),
            Frame::Lacks { origin, from, told } => put_frame(checksum, out, Tag::Lacks, |out| {
                parts::put_position(out, *origin, *from);
                out.push(u8::from(*told));
            }),
            Frame::Behind { origin, upto, members, depth } => put_frame(checksum, out, Tag::Behind, |out| {
                parts::put_position(out, *origin, *upto);
                out.extend_from_slice(&members.to_le_bytes());
                out.push(*depth);
            }),
            Frame::Heartbeat => put_frame(checksum, out, Tag::Heartbeat, |_| {}),
            Frame::Alive => put_frame(checksum, out, Tag::Alive, |_| {}),
            Frame::Leave => put_frame(checksum, out, Tag::Leave, |_| {}),
        }
    }

    /// Returns the frame's type byte.
    pub fn tag(&self) -> u8 {
        let tag = match self {
            Frame::Hello(_) => Tag::Hello,
            Frame::Refuse { .. } => Tag::Refuse,
            Frame::Resume { .. } => Tag::Resume,
            Frame::Welcome { .. } => Tag::Welcome,
            Frame::Members(_) => Tag::Members,
            Frame::Remembered(_) => Tag::Remembered,
            Frame::Reports(_) => Tag::Reports,
            Frame::Digest { .. } => Tag::Digest,
            Frame::Types { .. } => Tag::Types,
            Frame::Have(_) => Tag::Have,
            Frame::Want { .. } => Tag::Want,
            Frame::Run { .. } => Tag::Run,
            Frame::Fragment { .. } => Tag::Fragment,
            Frame::Gap { .. } => Tag::Gap,
            Frame::Lacks { .. } => Tag::Lacks,
            Frame::Behind { .. } => Tag::Behind,
            Frame::Stable { .. } => Tag::Stable,
            Frame::Credit { .. } => Tag::Credit,
            Frame::Data { .. } => Tag::Data,
            Frame::Ack { .. } => Tag::Ack,
            Frame::Heartbeat => Tag::Heartbeat,
            Frame::Alive => Tag::Alive,
            Frame::Leave => Tag::Leave,
            Frame::Pipe { what, .. } => what.tag(),
            Frame::Skipped(number) => return *number,
        };
        tag as u8
    }
}

fn put_position(checksum: Checksum, out: &mut Vec<u8>, tag: Tag, origin: Life, position: u64) {
    put_frame(checksum, out, tag, |out| parts::put_position(out, origin, position));
}

/// Truncates `text` to at most `max` bytes at a character boundary.
fn truncate(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}
