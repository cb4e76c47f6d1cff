//! The integration tests of `devts-store` that are in the quick tier. The others are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../common/mod.rs"]
mod common;

mod error_codes;
mod events;
mod files;
mod layers;
mod leases;
mod machine;
mod order;
mod schedule;
mod store;
mod upgrades;

use common::{directories, hosts, lease_work, logs, sources, stores, trail, workload};
