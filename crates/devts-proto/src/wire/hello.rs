//! The `Hello` frame that starts a link. Its first bytes distinguish devts from other protocols.

use super::frame::Tag;
use super::{DecodeError, Frame, common_version, parts};
use crate::codec::{CodecError, Reader, put_bytes, put_life};
use crate::config::MAX_NAME;
use crate::id::{Life, NodeId};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// The first bytes of the body.
const MAGIC: &[u8; 6] = b"devts\0";
/// The offset of the body in the frame.
const BODY: usize = 5;
const JOINING: u8 = 1;
const READY: u8 = 2;

/// The bits of [`Hello::features`] that hold [`cluster_hash`].
const CLUSTER: u64 = !0xFFFF;

/// Hashes a cluster name into the upper 48 bits. The empty name hashes to zero.
pub fn cluster_hash(name: &str) -> u64 {
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325, fnv);
    // Setting one bit guarantees that a non-empty name never hashes to zero.
    if name.is_empty() { 0 } else { (hash & CLUSTER) | 0x1_0000 }
}

/// Bit of [`Hello::features`]: the sender can dial a peer back at its advertised address and report the
/// result.
pub const DIALS_BACK: u64 = 1;
/// Bit of [`Hello::features`]: the sender requests a dial-back.
pub const ASKS_FOR_DIAL_BACK: u64 = 2;
/// Bit of [`Hello::features`], set by the accepting node: its view contains no other process with the
/// dialling node's id.
pub const ID_IS_FREE: u64 = 4;
/// Bit of [`Hello::features`]: the sender is joining, and founds a cluster only with a majority of the
/// expected nodes.
pub const FOUNDS_BY_MAJORITY: u64 = 8;
/// Bit of [`Hello::features`]: the sender and the joiners that have contacted it form a majority.
pub const SEES_MAJORITY: u64 = 16;
/// Bit of [`Hello::features`]: the dialling node sets it to request a vote, and the accepting node sets it to
/// grant the vote.
pub const VOTE: u64 = 32;
/// Bit of [`Hello::features`]: all of the sender's links are encrypted. If both ends set it, frame checksums
/// are not verified and may be zero.
pub const ENCRYPTED: u64 = 128;
/// Bit of [`Hello::features`]: the sender has the default channel window. If both ends set it, channels may
/// overdraw their credit.
pub(crate) const OVERDRAFT: u64 = 512;
// The bit 1024 is not free: 0.1.6 sets it, although no node reads it.

/// Bit of [`Hello::features`]: the next frame has the id of the sender's cluster. 0.1.6 does not set it.
pub(crate) const CLUSTER_ID: u64 = 2048;

/// The handshake message of one end of a link.
///
/// The magic bytes and the version range have a fixed position, so that incompatible nodes can report why
/// they cannot connect. The rest keeps the layout of version 1 for as long as that version is supported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The oldest protocol version the sender speaks.
    pub min_version: u16,
    /// The newest protocol version the sender speaks.
    pub max_version: u16,
    /// Feature flags in the lower 16 bits, of which unknown ones are ignored. The upper 48 bits hold
    /// [`cluster_hash`].
    pub features: u64,
    /// The sending process.
    pub life: Life,
    /// The sender's incarnation number.
    pub incarnation: u32,
    /// The revision of the sender's membership record.
    pub revision: u32,
    /// The sender is not in a cluster yet and asks to join.
    pub joining: bool,
    /// The sender's state is complete, so it can be a donor.
    pub ready: bool,
    /// The node that the sender expects at the other end, or `None` if unknown, as when dialling a seed
    /// address.
    pub expects: Option<NodeId>,
    /// The dialler's sequence number for this dial. The acceptor sends zero.
    pub dial: u64,
    /// The sender's most recent link to this peer, identified by its dialling process and dial number.
    pub last_link: Option<(Life, u64)>,
    /// The highest boot number that the acceptor knows for the dialler's node. The dialler sends zero.
    pub highest_boot: u64,
    /// The sender's advertised address, without an IPv6 scope.
    pub address: SocketAddr,
    /// The sender's node kind, at most 255 bytes.
    pub kind: String,
}

impl Hello {
    /// Returns the [`cluster_hash`] of the sender's cluster.
    pub fn cluster(&self) -> u64 {
        self.features & CLUSTER
    }

    /// Appends the frame body to `out`.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        debug_assert!(self.kind.len() <= MAX_NAME, "kind exceeds MAX_NAME");
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.min_version.to_le_bytes());
        out.extend_from_slice(&self.max_version.to_le_bytes());
        out.extend_from_slice(&self.features.to_le_bytes());
        put_life(out, self.life);
        out.extend_from_slice(&self.incarnation.to_le_bytes());
        out.extend_from_slice(&self.revision.to_le_bytes());
        out.push(if self.joining { JOINING } else { 0 } | if self.ready { READY } else { 0 });
        parts::put_node(out, self.expects);
        parts::put_u64s(out, &[self.dial]);
        put_last_link(out, self.last_link);
        parts::put_u64s(out, &[self.highest_boot]);
        parts::put_address(out, self.address);
        put_bytes(out, self.kind.as_bytes());
    }
}

/// Decodes the frame body. The fields after the version range are read only if there is a common version.
pub(super) fn decode(body: Bytes) -> Result<Frame, DecodeError> {
    let mut r = Reader::new(body);
    let wrong = |error| DecodeError::Body { frame: Tag::Hello as u8, error };
    let (min, max) = versions(&mut r).map_err(wrong)?;
    if common_version(min, max).is_none() {
        return Err(DecodeError::Version { min, max });
    }
    let hello = rest(&mut r, min, max).map_err(wrong)?;
    r.end().map_err(wrong)?;
    Ok(Frame::Hello(hello.into()))
}

fn versions(r: &mut Reader) -> Result<(u16, u16), CodecError> {
    if r.take(MAGIC.len())? != MAGIC[..] {
        return Err(CodecError::Invalid("magic"));
    }
    let min = r.u16()?;
    let max = r.u16()?;
    if min <= max { Ok((min, max)) } else { Err(CodecError::Invalid("version range")) }
}

fn rest(r: &mut Reader, min_version: u16, max_version: u16) -> Result<Hello, CodecError> {
    let features = r.u64()?;
    let life = r.life()?;
    let incarnation = r.u32()?;
    let revision = r.u32()?;
    let flags = parts::flags(r, JOINING | READY, "hello flags")?;
    Ok(Hello {
        min_version,
        max_version,
        features,
        life,
        incarnation,
        revision,
        joining: flags & JOINING != 0,
        ready: flags & READY != 0,
        expects: parts::node(r)?,
        dial: r.u64()?,
        last_link: last_link(r)?,
        highest_boot: r.u64()?,
        address: parts::address(r)?,
        kind: r.string(MAX_NAME, "kind")?,
    })
}

/// Appends the dialling process and dial number, or 24 zero bytes for `None`.
fn put_last_link(out: &mut Vec<u8>, link: Option<(Life, u64)>) {
    match link {
        Some((dialer, dial)) => parts::put_position(out, dialer, dial),
        None => out.extend_from_slice(&[0; parts::POSITION]),
    }
}

fn last_link(r: &mut Reader) -> Result<Option<(Life, u64)>, CodecError> {
    match (parts::node(r)?, r.u64()?, r.u64()?) {
        (Some(node), boot, dial) => Ok(Some((Life { node, boot }, dial))),
        (None, 0, 0) => Ok(None),
        (None, ..) => Err(CodecError::Invalid("last link")),
    }
}

/// Returns whether the first bytes of a link cannot be the start of a `Hello` or `Refuse`.
///
/// Text protocols and TLS are recognised by their first four bytes, and anything else by the first unexpected
/// byte.
pub(super) fn is_foreign(start: &[u8]) -> bool {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let Some(length) = start.get(..4) else { return false };
    if length.iter().all(is_text) || (length.starts_with(&[0x16, 0x03]) && length[2] != 0) {
        return true;
    }
    match start.get(4).map(|number| Tag::of(*number)) {
        Some(Some(Tag::Hello)) => !start[BODY..].iter().zip(MAGIC).all(|(is, must)| is == must),
        Some(Some(Tag::Refuse)) | None => false,
        Some(_) => true,
    }
}
