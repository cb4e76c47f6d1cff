//! Propagation of W3C trace context, as an application with OpenTelemetry sees it, in virtual time.
//!
//! The propagator is global, so these tests have a process of their own.

#![allow(clippy::disallowed_types, reason = "OpenTelemetry writes headers into a `HashMap`")]
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod harness;
mod nodes;
mod turns;
