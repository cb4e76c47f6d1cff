//! Why a seed address led to no member.

use std::fmt;

/// See the module. `Display` has the words for logs and errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SeedFault {
    /// The name does not resolve, for this reason.
    Unresolved(String),
    /// Nobody accepts connections there.
    Refused,
    /// There is no connection.
    NoConnection,
    /// It is this node's own address.
    Itself,
    /// Somebody accepted the connection, and it ended for this reason.
    Ended(String),
}

impl fmt::Display for SeedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SeedFault::Unresolved(why) => write!(f, "does not resolve: {why}"),
            SeedFault::Refused => f.write_str("connection refused"),
            SeedFault::NoConnection => f.write_str("no connection"),
            SeedFault::Itself => f.write_str("this node itself"),
            SeedFault::Ended(why) => f.write_str(why),
        }
    }
}
