//! The server.

pub(crate) mod apply;
pub(crate) mod consistency;
pub(crate) mod disk;
pub(crate) mod election;
pub(crate) mod machine;
pub(crate) mod membership;
pub(crate) mod shutdown;
pub(crate) mod snapshot;
