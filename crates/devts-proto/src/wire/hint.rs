//! Hints: frames that older nodes skip. The decoder gives one as [`Frame::Skipped`], and then by [`Decoder::take_hint`]. No promise may
//! depend on a hint alone.
//!
//! [`Frame::Skipped`]: super::Frame::Skipped
//! [`Decoder::take_hint`]: super::Decoder::take_hint

use super::encode::put_frame;
use super::frame::HintTag;
use super::{lists, parts};
use crate::checksum::Checksum;
use crate::codec::{Reader, put_bytes, put_varint};
use crate::config::{MAX_INFO_SHAPE, MAX_NAME, MAX_SHAPE};
use crate::id::{Life, NodeId};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the text of a variant names its fields")]
pub enum Hint {
    /// The sender has dialled the receiver at its advertised address. Sent only to a node that asked for it in its [`Hello`].
    ///
    /// [`Hello`]: super::Hello
    DialledBack { address: SocketAddr, result: DialBack },
    /// So many zeros, which mean nothing. They make a write so long that it needs a large packet.
    Padding { len: usize },
    /// How the sender encodes a kind of value that has no type entry. Each link begins with all of them, so the receiver gets them
    /// before the first value.
    Shape {
        of: String,
        /// Its shape, or nothing if that is too long.
        shape: String,
    },
    /// How a node encodes its info. The node's claim follows, with that info.
    Info {
        of: NodeId,
        /// The checksum of the info.
        info: u32,
        shape: String,
    },
    /// The receiver has a tunnel to this node through the sender. The node may also listen here, from where it has dialled the sender.
    SeenAt { node: NodeId, address: SocketAddr },
    /// For how many seconds lives have been over. Their claims or positions follow, in a welcome or a snapshot. It takes as many frames as necessary.
    Ended(Vec<(Life, u64)>),
    /// These nodes keep data on disk, so they get the events that they have missed after their next start. At most as many as fit a frame.
    KeepData(Vec<NodeId>),
    /// The sender's positions of origins that it no longer announces. It has dropped their events. At most as many as fit a frame.
    Expired {
        /// Whether the sender has a state, which contains these events.
        has_state: bool,
        positions: Vec<(Life, u64)>,
    },
}

/// The result of dialling a node at its advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum DialBack {
    /// The node answered.
    Reached = 0,
    /// The connection was refused.
    Refused = 1,
    /// There was no answer.
    NoAnswer = 2,
    /// Another node answered.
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
        }
    }

    /// The hint in a frame of this type; `None` if this node cannot read it.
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
                let (of, info) = (reader.node().ok()?, reader.u32().ok()?);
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
        };
        reader.end().ok().map(|()| hint)
    }
}
