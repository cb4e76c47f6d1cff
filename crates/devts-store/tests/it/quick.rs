//! The quick tier: a selection of the modules of `main.rs`. See `docs/internals/testing.md`.

#![allow(dead_code, reason = "other modules use more of the helpers, and `main.rs` reports the unused ones")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod error_codes;
mod events;
mod files;
mod hosts;
mod layers;
mod leases;
mod logs;
mod machine;
mod order;
mod schedule;
mod sources;
mod store;
mod upgrades;
mod workload;
