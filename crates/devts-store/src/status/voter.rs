//! `Voter`: an entry in the list of a store's voters.

use devts::Member;
use std::net::SocketAddr;

/// A voter of a store, as one node knows it. See [`StoreHandle::voters`](crate::StoreHandle::voters).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Voter {
    /// The id of the voter's data directory, to which the vote belongs. Unlike a node id, it survives
    /// restarts. The log shows it in hexadecimal.
    pub disk: u64,
    /// The voter's node, or `None` if it is down or cut off. A node that hangs stays a member until the
    /// cluster [removes](devts::Builder::remove_after) it.
    pub member: Option<Member>,
    /// The voter's last cluster address, or `None` if this process has never seen it.
    pub address: Option<SocketAddr>,
}
