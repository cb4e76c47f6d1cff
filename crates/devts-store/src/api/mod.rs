//! The public types that are generic over the state machine.
//!
//! Generic code is compiled again in every crate that uses it, so these types only erase the machine's type
//! and delegate. Logic belongs in the layers below, which are compiled once.

mod context;
mod disk_handle;
mod events;
pub(crate) mod handle;
mod handlers;
mod leadership;
pub(crate) mod lease;
pub(crate) mod lease_builder;
pub(crate) mod node;
pub(crate) mod put;
pub(crate) mod schedule;
mod status;
#[cfg(test)]
mod tests;
pub(super) mod timers;
