//! Identifiers of nodes, processes, links, requests and channels.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::num::{NonZeroU64, ParseIntError};
use core::str::FromStr;

/// A non-zero 64-bit node id, which is random unless the user sets one and does not depend on the address.
///
/// It is displayed as 16 hexadecimal digits. Serde uses that string in human-readable formats such as JSON,
/// and a `u64` in binary formats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u64);

impl NodeId {
    /// Creates an id. Returns `None` for zero, which means "no node" on the wire.
    pub const fn new(number: u64) -> Option<NodeId> {
        if number == 0 { None } else { Some(NodeId(number)) }
    }

    /// Returns the id as a non-zero number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Parses the hexadecimal digits that `Display` writes. Leading zeros are optional, and zero is refused.
///
/// ```
/// # use devts_proto::NodeId;
/// assert_eq!("00000000000000ff".parse().ok(), NodeId::new(255));
/// assert!("0".parse::<NodeId>().is_err() && "n1".parse::<NodeId>().is_err());
/// ```
impl FromStr for NodeId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<NodeId, ParseIntError> {
        match u64::from_str_radix(text, 16)? {
            // The standard library has no other way to create its error for a zero.
            0 => Err("0".parse::<NonZeroU64>().expect_err("zero is refused")),
            number => Ok(NodeId(number)),
        }
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The prefix of the certificate URI names that bind a certificate to a node id. The id follows as 16
/// hexadecimal digits.
#[doc(hidden)]
pub const NODE_URN: &str = "urn:devts:node:";

/// Returns the node ids that a certificate with these names is bound to, with `None` for each malformed id.
/// The result is empty for an unbound certificate.
#[doc(hidden)]
pub fn bound_ids(names: &[String]) -> Vec<Option<NodeId>> {
    let id = |name: &String| {
        let (prefix, digits) = name.split_at_checked(NODE_URN.len())?;
        let is_whole = digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = || u64::from_str_radix(digits, 16).ok().filter(|_| is_whole);
        prefix.eq_ignore_ascii_case(NODE_URN).then(|| number().and_then(NodeId::new))
    };
    names.iter().filter_map(id).collect()
}

/// Returns one of the 65 536 additional node ids that a certificate bound to `bound` is valid for.
///
/// They let the nodes and guests of one machine share its certificate. All but 16 bits of the ids
/// are pseudo-random, so they practically never include the id of another certificate. The function is
/// invertible, so this holds only if the certificate authority, and not the applicant, chooses `bound`.
///
/// Peers and data directories depend on this function, so it must never change.
#[doc(hidden)]
pub fn derived_id(bound: NodeId, slot: u16) -> NodeId {
    // The finaliser of SplitMix64.
    let mut hash = bound.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    hash ^= hash >> 31;
    // The slot comes first, so that the ids differ in the leading digits that logs show. Bit 47 keeps them
    // away from zero, and from the small ids that people assign.
    NodeId((u64::from(slot) << 48) | (1 << 47) | (hash & 0xFFFF_FFFF_FFFF))
}

/// Returns whether a certificate bound to `bound` is valid for `node`.
#[doc(hidden)]
pub fn covers(bound: NodeId, node: NodeId) -> bool {
    node == bound || node == derived_id(bound, (node.0 >> 48) as u16)
}

/// Identifies one process of a node, from its start to its exit.
///
/// A restarted node keeps its id and gets a higher boot number. Each process is a separate *origin* of
/// events, with its own sequence numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Life {
    /// The node id.
    pub node: NodeId,
    /// The boot number: the start time in milliseconds times 1 000, plus three random digits.
    ///
    /// The random digits separate containers that start in the same millisecond with the same node id. If the
    /// seeds know the same or a higher number for this node, the process uses that number plus one.
    pub boot: u64,
}

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.boot)
    }
}

impl fmt::Debug for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Identifies a link. The engine assigns it when it requests a dial or accepts a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Identifies a request of this node. Ids increase, and are unique per peer within a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Identifies a bidirectional channel between two nodes.
///
/// The id is even at the node that opened the channel and odd at its peer, so both can open channels without
/// coordination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChannelId(pub u64);

#[cfg(feature = "serde")]
mod encoding;
