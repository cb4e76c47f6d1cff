//! The part of presence that runs in the hub's turns.

pub(crate) mod events;
pub(crate) mod index;
pub(crate) mod local;
pub(crate) mod replicas;
