//! The quick tests of `devts-store`. Its other integration tests are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../common/mod.rs"]
mod common;

mod check;
mod error_codes;
mod events;
mod files;
mod frozen_texts;
mod layers;
mod leases;
mod machine;
mod order;
mod schedule;
mod state_encoding;
mod store;
mod upgrades;

use common::{directories, lease_work};
