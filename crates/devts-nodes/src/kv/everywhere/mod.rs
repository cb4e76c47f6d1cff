//! The confirmations behind [`Writing::everywhere`](crate::Writing::everywhere).
//!
//! The writer collects concurrent writes into a *round*, and sends each member one request for all of them
//! (`rounds`). A request can overtake the events that it asks about, so the member holds its response until
//! it has applied them (`pending`).

pub(crate) mod events;
pub(crate) mod pending;
mod query;
pub(crate) mod rounds;
