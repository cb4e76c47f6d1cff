//! Hints: optional frames that a receiver skips if it does not know their type.
//!
//! The decoder returns a hint as [`Frame::Skipped`], after which [`Decoder::take_hint`] yields its content.
//!
//! [`Frame::Skipped`]: super::Frame::Skipped
//! [`Decoder::take_hint`]: super::Decoder::take_hint

use super::encode::put_frame;
use super::frame::HintTag;
use super::{lists, parts};
use crate::checksum::Checksum;
use crate::cluster_record::{ClusterId, Kind, put_kinds, read_kinds};
use crate::codec::{Reader, put_bytes, put_varint};
use crate::config::{MAX_INFO_SHAPE, MAX_NAME, MAX_SHAPE};
use crate::emitter::Emitter;
use crate::id::{Life, NodeId};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// The content of an optional frame.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the documentation of each variant describes its fields")]
pub enum Hint {
    /// The result of dialling the receiver at its advertised address. Sent only if the receiver requested it
    /// in its [`Hello`].
    ///
    /// [`Hello`]: super::Hello
    DialledBack { address: SocketAddr, result: DialBack },
    /// `len` zero bytes, which enlarge a write so that it needs a full-size packet.
    Padding { len: usize },
    /// The schema of a value that is not an event, such as the sender's snapshot. `of` names the value. All
    /// schemas are sent at the start of a link, ahead of any value.
    Shape {
        of: String,
        /// The schema, or an empty string if it is too long.
        shape: String,
    },
    /// The schema of a node's info. The membership claim with that info follows.
    Info {
        of: NodeId,
        /// The checksum of the info.
        info: u32,
        shape: String,
    },
    /// Sent by a node that relays the receiver's tunnel to `node`: the address from which `node` connected to
    /// the relay. `node` may be directly reachable at that address.
    SeenAt { node: NodeId, address: SocketAddr },
    /// How many seconds ago each process departed. The membership claims or positions of these processes
    /// follow in a `Welcome` or a snapshot. A long list is split into several frames.
    Ended(Vec<(Life, u64)>),
    /// Nodes that keep data on disk, for which events are retained until they restart. The list must fit into
    /// one frame.
    KeepData(Vec<NodeId>),
    /// The sender's positions in origins that departed more than `forget_after` ago, whose events it has
    /// dropped or has only heard of. The list must fit into one frame.
    Expired {
        /// Whether the sender has a state that contains these events.
        has_state: bool,
        positions: Vec<(Life, u64)>,
    },
    /// Whether the sender ignores the receiver's events, and needs only their position.
    Ignores(bool),
    /// Takes the place of the sender's own events up to `last`, for a receiver that ignores them.
    Skip { last: u64 },
    /// The last event of a terminated process, according to the next process of the same node. It precedes
    /// the first event types of that next process.
    Predecessor { origin: Life, last: u64 },
    /// Summaries of what origins have emitted, ahead of `Welcome` or `Expired`. The list must fit into one
    /// frame.
    #[doc(hidden)]
    Emitters(Vec<Emitter>),
    /// The id of the sender's cluster. It follows each [`Hello`](super::Hello), and each list of kinds.
    #[doc(hidden)]
    ClusterId(ClusterId),
    /// Entries of the sender's cluster record, which take effect with the next id. The list must fit into one
    /// frame.
    #[doc(hidden)]
    Kinds(Vec<Kind>),
}

/// The result of dialling a node at its advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum DialBack {
    /// The expected node responded.
    Reached = 0,
    /// The connection was refused.
    Refused = 1,
    /// The dial timed out.
    NoAnswer = 2,
    /// A different node responded.
    OtherNode = 3,
}

impl DialBack {
    fn from_number(number: u8) -> Option<DialBack> {
        let all = [DialBack::Reached, DialBack::Refused, DialBack::NoAnswer, DialBack::OtherNode];
        all.get(usize::from(number)).copied()
    }
}

impl Hint {
    /// Appends the hint to `out`.
    pub fn encode(&self, checksum: Checksum, out: &mut Vec<u8>) {
        match self {
            Hint::DialledBack { address, result } => put_frame(checksum, out, HintTag::DialledBack, |out| {
                parts::put_address(out, *address);
                out.push(*result as u8);
            }),
            Hint::Padding { len } => {
                put_frame(checksum, out, HintTag::Padding, |out| out.resize(out.len() + len, 0));
            }
            Hint::Shape { of, shape } => put_frame(checksum, out, HintTag::Shape, |out| {
                put_bytes(out, of.as_bytes());
                put_bytes(out, shape.as_bytes());
            }),
            Hint::Info { of, info, shape } => put_frame(checksum, out, HintTag::Info, |out| {
                out.extend_from_slice(&of.get().to_le_bytes());
                out.extend_from_slice(&info.to_le_bytes());
                put_bytes(out, shape.as_bytes());
            }),
            Hint::SeenAt { node, address } => put_frame(checksum, out, HintTag::SeenAt, |out| {
                out.extend_from_slice(&node.get().to_le_bytes());
                parts::put_address(out, *address);
            }),
            Hint::Ended(ages) => lists::encode_positions(checksum, out, HintTag::Ended, ages.iter().copied()),
            Hint::KeepData(nodes) => put_frame(checksum, out, HintTag::KeepData, |out| {
                put_varint(out, nodes.len() as u64);
                nodes.iter().for_each(|node| out.extend_from_slice(&node.get().to_le_bytes()));
            }),
            Hint::Expired { has_state, positions } => put_frame(checksum, out, HintTag::Expired, |out| {
                out.push(u8::from(*has_state));
                parts::put_positions(out, &mut positions.iter().copied(), positions.len());
            }),
            Hint::Ignores(ignores) => {
                put_frame(checksum, out, HintTag::Ignores, |out| out.push(u8::from(*ignores)));
            }
            Hint::Skip { last } => {
                put_frame(checksum, out, HintTag::Skip, |out| out.extend_from_slice(&last.to_le_bytes()));
            }
            Hint::Predecessor { origin, last } => {
                put_frame(checksum, out, HintTag::Predecessor, |out| {
                    parts::put_position(out, *origin, *last)
                });
            }
            Hint::Emitters(emitters) => {
                put_frame(checksum, out, HintTag::Emitters, |out| Emitter::put_list(out, emitters));
            }
            Hint::ClusterId(id) => put_frame(checksum, out, HintTag::ClusterId, |out| id.put(out)),
            Hint::Kinds(kinds) => put_frame(checksum, out, HintTag::Kinds, |out| put_kinds(out, kinds)),
        }
    }

    /// Decodes a hint of type `number`. Returns `None` if the type is unknown or the body is invalid.
    pub(super) fn decode(number: u8, body: &Bytes) -> Option<Hint> {
        let mut reader = Reader::new(body.clone());
        let text = |reader: &mut Reader, max| String::from_utf8(reader.bytes(max, "shape").ok()?.into()).ok();
        let hint = match HintTag::of(number)? {
            HintTag::DialledBack => {
                let address = parts::address(&mut reader).ok()?;
                Hint::DialledBack { address, result: DialBack::from_number(reader.u8().ok()?)? }
            }
            HintTag::Padding => return Some(Hint::Padding { len: body.len() }),
            HintTag::Shape => {
                Hint::Shape { of: text(&mut reader, MAX_NAME)?, shape: text(&mut reader, MAX_SHAPE)? }
            }
            HintTag::Info => {
                let of = reader.node().ok()?;
                let info = reader.u32().ok()?;
                Hint::Info { of, info, shape: text(&mut reader, MAX_INFO_SHAPE)? }
            }
            HintTag::SeenAt => {
                Hint::SeenAt { node: reader.node().ok()?, address: parts::address(&mut reader).ok()? }
            }
            HintTag::Ended => Hint::Ended(parts::positions(&mut reader, "age count").ok()?),
            HintTag::KeepData => Hint::KeepData(parts::nodes(&mut reader, "node count").ok()?),
            HintTag::Expired => {
                let has_state = parts::flags(&mut reader, 1, "has state").ok()? == 1;
                Hint::Expired { has_state, positions: parts::positions(&mut reader, "position count").ok()? }
            }
            HintTag::Ignores => Hint::Ignores(parts::flags(&mut reader, 1, "ignores").ok()? == 1),
            HintTag::Skip => Hint::Skip { last: reader.u64().ok()? },
            HintTag::Predecessor => {
                let (origin, last) = parts::position(&mut reader).ok()?;
                Hint::Predecessor { origin, last }
            }
            HintTag::Emitters => Hint::Emitters(Emitter::read_list(&mut reader).ok()?),
            HintTag::ClusterId => Hint::ClusterId(ClusterId::read(&mut reader).ok()?),
            HintTag::Kinds => Hint::Kinds(read_kinds(&mut reader).ok()?),
        };
        reader.end().ok().map(|()| hint)
    }
}
