//! The user-facing side of membership: views of the cluster, published info, and load balancing.

pub(crate) mod info;
pub(crate) mod kind;
pub(crate) mod member;
pub(crate) mod origins;
pub(crate) mod picks;
mod placement;
pub(crate) mod views;
