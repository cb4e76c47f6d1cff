//! The user-facing side of membership: views of the cluster, published info, and load balancing.

pub(crate) mod announcement;
pub(crate) mod info;
pub(crate) mod kind;
pub(crate) mod member;
pub(crate) mod origins;
pub(crate) mod picks;
pub(crate) mod placement;
pub(crate) mod status;
pub(crate) mod views;
