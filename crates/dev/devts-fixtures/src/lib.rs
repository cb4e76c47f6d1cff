//! The fixtures that the tests of several crates share. What only one test file needs stays in that file.
//!
//! | feature | fixtures |
//! |---|---|
//! | `engine` | `local_node`, a protocol engine whose peers the test plays |
//! | `sim` | simulated worlds, clusters, links, disks and loads, and the capture of logs |
//! | `store` | `store`, with the ways to start a simulated store and the state machines for it |
//! | `traces` | `traces`, which records the spans that OpenTelemetry exports |
//!
//! A test with a fixed random seed can depend on every task, timer, random draw and encoded byte of a
//! fixture. After changing any of them, check that the planted mistakes in `.ci/mutations` are still found.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "this is test code, whose names mostly say enough")]

mod durations;
pub mod from_seeds;
#[cfg(feature = "engine")]
pub mod local_node;
#[cfg(feature = "sim")]
mod sim;
pub mod sources;
#[cfg(feature = "store")]
pub mod store;
#[cfg(feature = "traces")]
pub mod traces;

pub use durations::{HOUR, MILLISECOND, MINUTE, SECOND};
pub use from_seeds::from_seeds;
#[cfg(feature = "sim")]
pub use sim::*;
