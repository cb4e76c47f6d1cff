//! Rate limits that hold across all instances of a service. See [`RateLimiter`].
//!
//! Each key has one owner among the [hubs](crate::Hub), chosen by rendezvous hashing. The owner keeps the
//! key's token bucket in memory and decides each check with its own monotonic clock.

mod limiter;

pub use limiter::{Decision, RateLimiter};
