//! What nodes and callers use: the trait `Node`, its context and handle, and the verbs. They fill the [`queues`](crate::queues).

pub(crate) mod channel;
pub(crate) mod cluster;
pub(crate) mod context;
pub(crate) mod emit;
pub(crate) mod event_reader;
pub(crate) mod events;
pub(crate) mod feed;
pub(crate) mod handle;
pub(crate) mod node;
pub(crate) mod questions;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod returned;
pub(crate) mod run;
pub(crate) mod send;
pub(crate) mod shutdown;
pub(crate) mod unaccepted;
