//! The user-facing API: the `Node` trait, its context and handle, and the messaging operations. These submit
//! work to the node's tasks through the [`queues`](crate::queues).

pub(crate) mod channel;
pub(crate) mod cluster;
pub(crate) mod context;
pub(crate) mod emit;
pub(crate) mod event_reader;
pub(crate) mod events;
pub(crate) mod everywhere;
pub(crate) mod feed;
pub(crate) mod founding;
pub(crate) mod handle;
pub(crate) mod macros;
mod members;
pub(crate) mod node;
pub(crate) mod outcome;
pub(crate) mod precompiled;
pub(crate) mod queries;
pub(crate) mod readiness;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod returned;
pub(crate) mod send;
pub(crate) mod setting;
pub(crate) mod shutdown;
pub(crate) mod state_hooks;
pub(crate) mod state_type;
pub(crate) mod state_versions;
mod stats;
mod status;
pub(crate) mod task;
pub(crate) mod timeout;
pub(crate) mod turn;
pub(crate) mod unaccepted;
