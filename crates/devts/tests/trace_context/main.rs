//! Tests W3C trace context propagation from the perspective of an OpenTelemetry application. Runs in virtual
//! time.
//!
//! The propagator is global, so these tests are a separate binary.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod turns;
