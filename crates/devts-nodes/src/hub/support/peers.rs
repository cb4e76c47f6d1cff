//! Identifies the hubs among the members.

/// The kind of the [`Hub`](crate::Hub) node.
pub(crate) const KIND: &str = "hub";
