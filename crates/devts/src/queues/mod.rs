//! The bounded queues between callers, the driver and dispatch.

pub(crate) mod batch;
pub(crate) mod command;
pub(crate) mod endpoint;
pub(crate) mod interests;
pub(crate) mod mailbox;
pub(crate) mod messages;
pub(crate) mod outbox;
pub(crate) mod overload;
pub(crate) mod report;
pub(crate) mod skipped;
pub(crate) mod subscribers;
