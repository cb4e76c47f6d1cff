//! The [`Hub`](node::Hub) node, which runs rate limits, presence and topics, and its handle.

pub(crate) mod handle;
pub(crate) mod node;
pub(crate) mod support;
