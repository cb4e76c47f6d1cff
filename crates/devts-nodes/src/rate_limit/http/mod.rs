//! Rate limits for HTTP servers: a `tower` layer, and the address of a client behind reverse proxies.

pub(super) mod address;
pub(super) mod layer;
mod network;
pub(super) mod proxies;
mod suspicion;
