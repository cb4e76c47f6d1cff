//! The events that commands announce, on their way to the subscribers of this node.
//!
//! A [`collector`] gathers them while the state machine runs. The [`announcer`] passes each command's events
//! on once, or reports that some are missing. The [`feeds`] buffer them. Nothing is stored or sent to another
//! node, because every node applies the same commands.

pub(crate) mod announcer;
pub(crate) mod collector;
mod debug_text;
pub(crate) mod feeds;

use std::sync::Arc;

/// The events of one command. See [`StoreHandle::subscribe`](crate::StoreHandle::subscribe).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Announced<E> {
    /// The [index](crate::At::index) of the command.
    pub index: u64,
    /// All of its events whose key has the subscriber's prefix, in the order in which it announced them.
    /// There is at least one.
    pub events: Arc<[E]>,
}
