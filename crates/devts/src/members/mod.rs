//! The user-facing side of membership: views of the cluster, published info, and load balancing.

pub(crate) mod info;
pub(crate) mod member;
pub(crate) mod picks;
pub(crate) mod views;
