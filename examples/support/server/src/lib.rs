//! Bounds what the clients of a server can cost it. `README.md` lists the limits.
//!
//! When you copy an example, copy this package too. [`connections`] and [`budget`] suit any protocol, and
//! `web` is an HTTP server that uses both.

pub mod budget;
pub mod connections;
mod tally;
#[cfg(feature = "web")]
pub mod web;
