//! The [`Hub`](node::Hub) node, with the state and the events of rate limits. Presence and topics are a
//! [part](devts::parts) of it.
//!
//! The public modules with those names are its clients, which run in the caller's task.

pub(crate) mod error;
pub(crate) mod node;
pub(crate) mod rate_limit;
pub(crate) mod shared;
