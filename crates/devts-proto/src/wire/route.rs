//! Source routing for tunnels. Each frame carries the whole path, the receiver's index on it, and the
//! tunnel's id.

use super::frame::Tag;
use crate::codec::{CodecError, Reader, put_varint};
use crate::id::{Life, NodeId};
use alloc::vec::Vec;
use bytes::Bytes;

/// The maximum number of nodes on a path, including both endpoints.
pub const LONGEST_WAY: usize = 16;
/// The minimum number of nodes on a path: two endpoints and one relay.
const MIN_PATH_LEN: usize = 3;
/// Flag in the index byte: the frame travels from the acceptor to the dialler.
const BACK: u8 = 0x80;

/// The path of a relayed frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The distinct nodes of the path, from the dialler to the acceptor.
    pub way: Vec<NodeId>,
    /// The index in `way` of the node that receives this frame.
    pub at: u8,
    /// Whether the frame travels towards the dialler.
    pub back: bool,
    /// The dialler's boot number.
    pub boot: u64,
    /// The dialler's number for this tunnel. Together with the dialling process, it identifies the tunnel.
    pub number: u64,
}

/// The content of a tunnel frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piped {
    /// A chunk of the tunnel's byte stream. The chunk at offset zero opens the tunnel.
    Bytes {
        /// The chunk's offset in the stream of this direction.
        offset: u64,
        /// The chunk's bytes, which are never empty.
        bytes: Bytes,
    },
    /// The tunnel is closed.
    End {
        /// The index of the relay that could not forward a frame, or `None` if an endpoint closed the tunnel.
        broken: Option<u8>,
    },
    /// Grants flow control credit.
    Credit {
        /// The cumulative number of bytes that the receiver may send.
        upto: u64,
    },
}

impl Route {
    /// Returns the process that opened the tunnel.
    pub fn dialler(&self) -> Life {
        Life { node: self.way[0], boot: self.boot }
    }

    /// Returns the node that receives this frame, or `None` if `at` is out of range.
    pub fn receiver(&self) -> Option<NodeId> {
        self.way.get(usize::from(self.at)).copied()
    }

    /// Returns the previous hop, which sends this frame.
    pub fn sender(&self) -> Option<NodeId> {
        self.way.get(self.adjacent_index(!self.back)?).copied()
    }

    /// Returns the route for the next hop, or `None` at the end of the path.
    pub fn next(&self) -> Option<Route> {
        let at = self.adjacent_index(self.back)? as u8;
        Some(Route { at, ..self.clone() })
    }

    /// Returns the route for a response from the receiver to the previous hop.
    pub fn reversed(&self) -> Option<Route> {
        let at = self.adjacent_index(!self.back)? as u8;
        Some(Route { at, back: !self.back, ..self.clone() })
    }

    /// Returns the index of the adjacent node in the given direction.
    fn adjacent_index(&self, back: bool) -> Option<usize> {
        let at = usize::from(self.at);
        let beside = if back { at.checked_sub(1)? } else { at + 1 };
        (beside < self.way.len()).then_some(beside)
    }

    fn put(&self, out: &mut Vec<u8>) {
        debug_assert!(self.is_valid(), "invalid tunnel path {:?}", self.way);
        put_varint(out, self.way.len() as u64);
        self.way.iter().for_each(|node| out.extend_from_slice(&node.get().to_le_bytes()));
        out.push(self.at | if self.back { BACK } else { 0 });
        out.extend_from_slice(&self.boot.to_le_bytes());
        put_varint(out, self.number);
    }

    fn read(r: &mut Reader) -> Result<Route, CodecError> {
        let count = r.count(LONGEST_WAY, 8, "path")?;
        let mut way = Vec::with_capacity(count);
        for _ in 0..count {
            way.push(r.node()?);
        }
        let index = r.u8()?;
        let at = index & !BACK;
        let back = index & BACK != 0;
        let route = Route { way, at, back, boot: r.u64()?, number: r.varint()? };
        if route.is_valid() { Ok(route) } else { Err(CodecError::Invalid("path")) }
    }

    /// Returns whether the path has a valid length and no repeated node, and contains the sender and
    /// receiver.
    fn is_valid(&self) -> bool {
        let twice = |(at, node)| self.way[..at].contains(node);
        (MIN_PATH_LEN..=LONGEST_WAY).contains(&self.way.len())
            && !self.way.iter().enumerate().any(twice)
            && self.receiver().is_some()
            && self.sender().is_some()
    }
}

impl Piped {
    pub(super) fn tag(&self) -> Tag {
        match self {
            Piped::Bytes { .. } => Tag::Pipe,
            Piped::End { .. } => Tag::PipeEnd,
            Piped::Credit { .. } => Tag::PipeCredit,
        }
    }

    pub(super) fn put(&self, route: &Route, out: &mut Vec<u8>) {
        route.put(out);
        match self {
            Piped::Bytes { offset, bytes } => {
                put_varint(out, *offset);
                out.extend_from_slice(bytes);
            }
            Piped::End { broken } => out.push(broken.map_or(0, |at| at + 1)),
            Piped::Credit { upto } => put_varint(out, *upto),
        }
    }

    /// Decodes the body of any of the three tunnel frame types.
    pub(super) fn read(tag: Tag, r: &mut Reader) -> Result<(Route, Piped), CodecError> {
        let route = Route::read(r)?;
        let piped = match tag {
            Tag::Pipe => Piped::piece(r)?,
            Tag::PipeEnd => Piped::end(r, route.way.len())?,
            _ => Piped::Credit { upto: r.varint()? },
        };
        Ok((route, piped))
    }

    fn piece(r: &mut Reader) -> Result<Piped, CodecError> {
        let offset = r.varint()?;
        let bytes = r.take(r.remaining())?;
        if bytes.is_empty() || offset.checked_add(bytes.len() as u64).is_none() {
            return Err(CodecError::Invalid("pipe offset"));
        }
        Ok(Piped::Bytes { offset, bytes })
    }

    /// Decodes `End`. Only a relay, not an endpoint, can be reported as having failed to forward.
    fn end(r: &mut Reader, length: usize) -> Result<Piped, CodecError> {
        let broken = r.u8()?.checked_sub(1);
        if broken.is_some_and(|at| at == 0 || usize::from(at) + 1 >= length) {
            return Err(CodecError::Invalid("broken place"));
        }
        Ok(Piped::End { broken })
    }
}
