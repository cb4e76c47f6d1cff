//! The frames of a link, and their encoding.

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

/// The number of lanes of a link: byte streams of calls that do not wait for one another.
pub const LANES: usize = 3;

/// From this number on, unknown frames are skipped. These are hints, which older nodes may miss.
pub(super) const IGNORABLE: u8 = 0xC0;

/// Defines the types of frames, so that the compiler names each place that lacks a new one.
macro_rules! types {
    ($(#[$doc:meta])* $tag:ident: $($name:ident = $number:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(super) enum $tag { $($name = $number),* }

        impl $tag {
            /// The type with this number.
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
}

/// One message of a link. Events and calls share the memory of the received bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The greeting, which is the first frame of each end.
    Hello(Box<Hello>),
    /// The connection is refused. Nothing follows.
    Refuse {
        /// The reason.
        reason: RefuseCode,
        /// The oldest protocol version the sender speaks.
        min_version: u16,
        /// The newest protocol version the sender speaks.
        max_version: u16,
        /// An explanation, at most 255 bytes. The encoder cuts a longer one.
        text: String,
        /// The address of the process that replaced the receiver, or of the member that admits it, if that is the reason.
        at: Option<SocketAddr>,
    },
    /// The state of the session between the two lives, so that it continues on this link.
    Resume {
        /// The receiver's incarnation that the sender removed from its view, if it did.
        down: Option<u32>,
        /// The number of the sender's current session with this peer.
        generation: u64,
        /// The receiver's session number, as far as the sender knows it; zero if unknown.
        peer_generation: u64,
        /// Bytes received so far on each lane.
        received: [u64; LANES],
    },
    /// A joiner is admitted.
    Welcome {
        /// For each origin, the last event that the joiner will not receive.
        baseline: Vec<(Life, u64)>,
        /// The members before it, the sponsor first.
        donors: Vec<NodeId>,
        /// Whether this is the last `Welcome`.
        last: bool,
    },
    /// Claims about members; at most [`crate::config::MAX_CLAIMS`] a frame.
    Members(Vec<Claim>),
    /// Members that failed at the sponsor and may return, so that the joiner keeps events for them too. At most
    /// [`crate::config::MAX_CLAIMS`] a frame.
    Remembered(Vec<Claim>),
    /// Reports of observers; at most [`crate::config::MAX_REPORTS`] a frame.
    Reports(Vec<Report>),
    /// A hash of the sender's view. A receiver with another hash answers with its claims and reports.
    Digest {
        /// Covers the lives in the view in ascending order, each with incarnation and revision.
        view: u64,
        /// The sender has sent its claims and reports too, so the receiver only sends its own.
        told: bool,
    },
    /// The part of an origin's type table that starts at index `first`.
    Types {
        /// The origin.
        origin: Life,
        /// The first entry's index.
        first: u16,
        /// The entries.
        entries: Vec<TypeEntry>,
    },
    /// The last event that the sender has without a hole, for each origin listed.
    Have(Vec<(Life, u64)>),
    /// Requests the events of `origin` from `from` on.
    Want {
        /// The origin.
        origin: Life,
        /// The first requested event.
        from: u64,
    },
    /// Consecutive events of one origin.
    Run {
        /// The origin.
        origin: Life,
        /// The sequence number of the first event; at least 1.
        first: u64,
        /// The number of events; at least 1.
        count: u32,
        /// The events with their headers ([`crate::claim::event_at`]).
        events: Bytes,
    },
    /// A part of an event that is longer than a run.
    Fragment {
        /// The origin.
        origin: Life,
        /// Its sequence number.
        seq: u64,
        /// The length of the event with its header.
        total: u32,
        /// The offset of this part.
        offset: u32,
        /// The part; never empty.
        bytes: Bytes,
    },
    /// The sender has no events of `origin` before `next`.
    Gap {
        /// The origin.
        origin: Life,
        /// The first event that the sender may have.
        next: u64,
    },
    /// The sender lacks the events of `origin` from `from` on, and nobody is sending them to it.
    Lacks {
        /// The origin.
        origin: Life,
        /// The first missing event.
        from: u64,
        /// This answers the same frame of the receiver, so only events need to follow.
        told: bool,
    },
    /// Progress of the members that get the receiver's events of `origin` through the sender. Goes before the sender's own `Have`.
    Behind {
        /// The origin.
        origin: Life,
        /// The last event that all of them have; the greatest number if there are none.
        upto: u64,
        /// The number of these members.
        members: u32,
        /// The number of links from the sender to the farthest one.
        depth: u8,
    },
    /// All members that count have the events of `origin` up to `upto`.
    Stable {
        /// The origin.
        origin: Life,
        /// The last of these events.
        upto: u64,
    },
    /// How many bytes the receiver may send in all, counted from the start of the session.
    Credit {
        /// Bytes of events.
        events: u64,
        /// Bytes of calls.
        calls: u64,
        /// Bytes of the bulk lane.
        bulk: u64,
    },
    /// Bytes of one lane.
    Data {
        /// The lane, below [`LANES`].
        lane: u8,
        /// The offset of these bytes in the lane.
        offset: u64,
        /// The bytes.
        bytes: Bytes,
    },
    /// Acknowledges the bytes received on each lane.
    Ack {
        /// Bytes received, for each lane.
        received: [u64; LANES],
    },
    /// The sender is alive and expects heartbeats and acknowledgements at the normal interval.
    Heartbeat,
    /// The sender is alive and needs only relaxed heartbeats.
    Alive,
    /// The sender leaves the cluster.
    Leave,
    /// A part of a tunnel, which each node on the path forwards to the next.
    Pipe {
        /// The whole path, and the receiver's place on it.
        route: Route,
        /// The content.
        what: Piped,
    },
    /// A frame of this type was skipped, since it is in the range of hints. Only ever received.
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
    /// A newer life of the same node is in the cluster.
    Superseded = 4,
    /// There is a better link between the two nodes.
    Duplicate = 5,
    /// The sender is leaving the cluster.
    Leaving = 6,
    /// Flap damping: the dialler failed repeatedly, and has not been reachable for long enough since.
    Unsteady = 7,
    /// The dialler expected another node, which used this address before.
    NotThatNode = 8,
    /// The dialler would replace the sender, which therefore cannot admit it. Another member does.
    Elsewhere = 9,
    /// The certificate of the node is bound to other node ids than its own.
    IdMismatch = 10,
    /// The sender does not admit the node, because of its admission rule or for a reason that only a later release knows. The text has the reason.
    /// Nodes without [`KNOWS_NOT_ADMITTED`](super::KNOWS_NOT_ADMITTED) get `ClusterFull`.
    NotAdmitted = 11,
}

impl RefuseCode {
    /// All reasons.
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

    /// The reason with this number, if there is one.
    pub fn from_number(number: u8) -> Option<RefuseCode> {
        Self::ALL.into_iter().find(|code| *code as u8 == number)
    }
}

impl Frame {
    /// Appends the frame to `out`. A long list is split into several frames. Nothing is appended for [`Frame::Skipped`].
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
                    put_bytes(out, cut(text, MAX_NAME).as_bytes());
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

    /// The frame's type byte.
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

/// The longest start of `text` with at most `max` bytes that ends between characters.
fn cut(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}
