//! Describes failed connection attempts to seed addresses.

use std::fmt;

/// How the description of [`SeedFault::Unresolved`] starts.
pub(super) const UNRESOLVED: &str = "does not resolve";

/// A cause of a first start that never completes: no instance is listed until it is ready, and none becomes
/// ready until it has found the others.
pub(crate) const ONLY_READY_INSTANCES: &str = "If DNS lists only ready instances, make it list all of them, \
     as `publishNotReadyAddresses` does in Kubernetes";

/// The reason why no member was found at a seed address. `Display` formats it for logs and errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SeedFault {
    /// The host name does not resolve. Contains the resolver's error.
    Unresolved(String),
    /// The connection was refused.
    Refused,
    /// No connection could be established.
    NoConnection,
    /// The address is this node's own.
    Itself,
    /// The connection was accepted and then closed. Contains the reason.
    Ended(String),
    /// The node there belongs to another cluster. Contains the explanation.
    OtherCluster(String),
}

impl fmt::Display for SeedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SeedFault::Unresolved(why) => write!(f, "{UNRESOLVED}: {why}"),
            SeedFault::Refused => f.write_str("connection refused"),
            SeedFault::NoConnection => f.write_str("no connection"),
            SeedFault::Itself => f.write_str("this node itself"),
            SeedFault::Ended(why) | SeedFault::OtherCluster(why) => f.write_str(why),
        }
    }
}
