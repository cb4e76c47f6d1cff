//! Plain data types carried on the wire: membership records (*claims*), failure detector reports and event
//! headers.

use crate::id::Life;
use alloc::string::String;
use bytes::Bytes;
use core::net::SocketAddr;

/// The node kind of a *guest*, a member that only inspects the cluster.
///
/// A guest does not observe members, forward events, admit joiners or donate snapshots. Other members observe
/// it and send it events.
pub const GUEST: &str = "devts.guest";

/// A gossiped membership record of one process.
///
/// Among claims about the same node, the greatest `(boot, incarnation, revision)` wins. On a tie, a claim
/// with `left` set wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The process that the claim describes.
    pub life: Life,
    /// The incarnation number, as in SWIM. Only the process itself raises it, to refute an accusation.
    pub incarnation: u32,
    /// A counter that the process raises whenever its address, info or readiness changes.
    pub revision: u32,
    /// The node has left or is leaving.
    pub left: bool,
    /// The node's state is complete, so it can be a donor for nodes of its kind.
    pub ready: bool,
    /// The advertised address.
    pub address: SocketAddr,
    /// The node kind, at most 255 bytes.
    pub kind: String,
    /// Application-defined member info, at most 4 KiB.
    pub info: Bytes,
}

impl Claim {
    /// Returns whether the claim describes a [`GUEST`].
    pub fn is_guest(&self) -> bool {
        self.kind == GUEST
    }
}

/// An observer's assessment of its direct link to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Sight {
    /// Frames are arriving.
    Ok = 0,
    /// There was a link, but it is now silent or closed.
    Lost = 1,
    /// The observer has never reached the member since the member started, or since the member last refuted
    /// an accusation.
    Undialable = 2,
    /// The observer has removed the member from its view. This is reported to nodes that still list the
    /// member.
    Out = 3,
}

impl Sight {
    /// Converts a wire value to a `Sight`.
    pub fn from_number(number: u8) -> Option<Sight> {
        [Sight::Ok, Sight::Lost, Sight::Undialable, Sight::Out]
            .into_iter()
            .find(|sight| *sight as u8 == number)
    }
}

/// An observer's report about a member. For each observer and subject, only the report with the highest
/// number counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The reporting process.
    pub observer: Life,
    /// A per-observer sequence number, used to discard outdated reports.
    pub number: u64,
    /// The member that the report is about.
    pub subject: Life,
    /// The subject's incarnation number at the time of the report. A higher one refutes an accusation.
    pub incarnation: u32,
    /// What the observer saw.
    pub sight: Sight,
}

impl Report {
    /// Returns whether this report is newer than `other`, which must be from the same node.
    pub fn is_later_than(&self, other: &Report) -> bool {
        (self.observer.boot, self.number) > (other.observer.boot, other.number)
    }
}

/// An entry in an origin's type table. Events refer to their type by its index in that table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeEntry {
    /// The wire name, `[a-z0-9_.-]{1,64}`.
    pub name: String,
    /// The schema version.
    pub version: u16,
    /// The schema fingerprint: a hash of the field names and types.
    pub shape: u64,
    /// How bodies are encoded: 0 is postcard, 1 is CBOR.
    pub codec: u8,
}

/// A version vector: the highest contiguous sequence number of each origin.
pub type Vector = alloc::collections::BTreeMap<Life, u64>;

/// Length of an event header: the body length as `u32`, then the type index as `u16`, both little-endian.
pub const EVENT_HEADER: usize = 6;

/// Appends an event's header.
pub fn put_event_header(out: &mut alloc::vec::Vec<u8>, len: u32, ty: u16) {
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(&ty.to_le_bytes());
}

/// Parses the event header at the start of `bytes` into the body length and type index. Returns `None` if the
/// event is incomplete.
pub fn event_at(bytes: &[u8]) -> Option<(usize, u16)> {
    let header = bytes.get(..EVENT_HEADER)?;
    let len = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
    let ty = u16::from_le_bytes([header[4], header[5]]);
    if bytes.len() - EVENT_HEADER < len { None } else { Some((len, ty)) }
}

/// Marks where a *run*, a group of consecutive events that is sent as one frame, starts within an emitted
/// batch.
///
/// A run is at most [`crate::config::MAX_RUN`] bytes long, unless it consists of a single larger event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunMark {
    /// Offset of the run's first byte in the batch.
    pub start: usize,
    /// Number of events.
    pub count: u32,
}
