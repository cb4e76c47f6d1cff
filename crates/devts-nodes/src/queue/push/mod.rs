//! Pushing jobs, one at a time or in bulk, from an instance or from a node of another kind.

pub(super) mod bulk;
mod draft;
pub(super) mod fingerprint;
mod reserve;
mod sender;
pub(super) mod single;
pub(super) mod target;
