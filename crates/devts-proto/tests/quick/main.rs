//! The quick tests of `devts-proto`. Its other integration tests are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../common/mod.rs"]
mod common;

mod admission;
mod cluster;
mod founding;
mod guests;
mod history;
mod hostile;
mod layers;
mod malformed_frames;
mod relays;
mod session;
mod wire_format;

use common::{wire_samples, world};
use devts_fixtures::local_node;
