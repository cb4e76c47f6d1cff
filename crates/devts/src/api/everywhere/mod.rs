//! Waits until every member of this node's kind has applied an event.
//!
//! The emitter collects concurrent waits into a *round* ([`rounds`]), and sends each member one request for
//! all of them ([`query`]). `dispatch::confirmations` responds to it. A member that was not waited for
//! catches up with [`missed`]. [`timing`] names a member that keeps delaying the rounds.

pub(crate) mod confirmation;
pub(crate) mod error;
pub(crate) mod future;
pub(crate) mod missed;
mod query;
mod rounds;
mod timing;
