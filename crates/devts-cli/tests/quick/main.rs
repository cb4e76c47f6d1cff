//! The integration tests of `devts-cli` that are in the quick tier. The others are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../common/mod.rs"]
mod common;

mod inspect;
mod keygen;
mod kv;
mod leases;
mod queue;
mod stream;

use common::{cluster, stores};
