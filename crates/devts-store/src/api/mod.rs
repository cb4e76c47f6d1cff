//! The public types that are generic over the state machine.
//!
//! Generic code is compiled again in every crate that uses it, so these types only erase the machine's type
//! and delegate. Logic belongs in the layers below, which are compiled once.

// rustdoc lists the methods of `StoreHandle` in the order of these modules.
pub(crate) mod handle;

mod context;
mod disk_handle;
mod events;
mod handlers;
mod leadership;
pub(crate) mod lease;
pub(crate) mod lease_builder;
mod map;
pub(crate) mod node;
pub(crate) mod put;
#[cfg(feature = "cron")]
pub(crate) mod schedule;
mod status;
#[cfg(test)]
mod tests;
mod this_node;
pub(super) mod timers;
