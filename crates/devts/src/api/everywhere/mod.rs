//! Waits until every member of this node's kind has applied an event.
//!
//! The emitter collects concurrent waits into a *round* ([`rounds`]), and sends each member one request for
//! all of them ([`query`]). `dispatch::confirmations` responds to it.

pub(crate) mod confirmation;
pub(crate) mod error;
pub(crate) mod future;
mod query;
mod rounds;
