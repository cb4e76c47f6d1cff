//! The quick tests of `devts-cli`. Its other integration tests are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../common/mod.rs"]
mod common;

mod inspect;
mod keygen;
mod kv;
mod leases;
mod private_port;
mod queue;
mod stream;

use common::{cluster, stores};
