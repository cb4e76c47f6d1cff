//! Rate limits that hold across all instances of a service. See [`RateLimiter`], and for HTTP servers
//! `RateLimitLayer`, which needs the feature `axum` or `tower`.
//!
//! Each key has one owner among the [hubs](crate::Hub), chosen by rendezvous hashing. The owner keeps the
//! key's token bucket in memory and decides each check with its own monotonic clock. When a hub joins or
//! stops, the buckets move with their keys.

#[cfg(feature = "tower")]
mod http;
mod limiter;

#[cfg(feature = "tower")]
#[cfg_attr(docsrs, doc(cfg(feature = "tower")))]
pub use self::http::{
    address::ClientAddress,
    layer::{RateLimit, RateLimitLayer, WhenUnavailable},
    proxies::{InvalidProxy, TrustedProxies},
};
pub use limiter::{Decision, RateLimiter};
